//! The peers of the benchmarks: actor libraries and etcd, under the load that `gritmesh-bench` puts on Gritmesh.
//!
//! **Problem.** A figure is meaningful only in comparison with another figure of the same run on the same
//! machine.
//!
//! **Design.** Each measurement has its own process, so that it does not affect a later one. It prints lines
//! of `name=value unit`, which `gritmesh-bench` reads. The load, the allocator and the profile are the same
//! as in `gritmesh-bench`.
//!
//! **Deliberately absent.** Starting servers: `gritmesh-bench` starts etcd and passes its addresses.

mod etcd;
#[path = "../../src/figures.rs"]
#[expect(dead_code, reason = "the peers only print figures")]
mod figures;
mod kameo_peer;
mod load;
mod ractor_peer;

use anyhow::{Result, bail};
// Mimalloc replaces `malloc`, as it does for Gritmesh.
use mimalloc as _;

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let runtime = load::runtime()?;
    match arguments.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        ["kameo"] => runtime.block_on(kameo_peer::measure()),
        ["ractor"] => runtime.block_on(ractor_peer::measure()),
        ["etcd", endpoints] => runtime.block_on(etcd::measure(endpoints)),
        _ => bail!("usage: gritmesh-bench-peers kameo | ractor | etcd HOST:PORT,..."),
    }
}

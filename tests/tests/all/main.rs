//! The tests of the workspace as a whole, in one binary: linking once is cheaper than linking per topic.
//!
//! * `tidy`: rules about the source that no compiler checks
//! * `docs`: the commands in the documents exist and work
//! * `browser`: the page that shows a simulated run, in Chromium
//! * `conformance`: the contract of a network, over sockets and in the simulator
//! * `real`: real processes, with signals, ports and files

mod browser;
mod conformance;
mod docs;
mod process;
mod real;
mod tidy;
mod tree;

//! A node restarts more often than its scrubber waits for a round, and more often than a round takes.
//!
//! The scrubber must still complete a round, show its progress, keep its rate, and read each piece once.

use std::time::Duration;

use gritmesh_core::NodeOptions;
use gritmesh_runtime::Rng;

use super::bounds::{choices, finish};
use super::repair_cluster::{draw_pieces, metric, seconds, store, usage};
use crate::cluster::Sim;

const PIECES: usize = 20;
const PIECE_BYTES: usize = 1_000;
/// The scrubber reads two pieces in a second.
const RATE: u64 = 2 * PIECE_BYTES as u64;
/// A round needs about ten lives of the node, with the wait before it.
const LIVES: usize = 60;

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut options = NodeOptions { shards: 1, scrub_bytes_per_second: Some(RATE), ..NodeOptions::default() };
    let limits = &mut options.limits.scrub;
    (limits.round_every, limits.look_every) = (seconds(6 + rng.below(4)), Duration::from_millis(500));
    (limits.store_every, limits.repair_time, limits.pieces) = (seconds(1), seconds(1), 1);
    let mut sim = Sim::new(seed).nodes(1).large_objects().node_options(options).start();
    let pieces = draw_pieces(&mut rng, PIECES, PIECE_BYTES);
    store(&mut sim, 0, &pieces);
    let mut is_shown = false;
    for _ in 0..LIVES {
        // A write of a piece is synced, so the progress that was stored before it survives the crash.
        store(&mut sim, 0, &pieces[..1]);
        sim.restart(0);
        let begun = sim.now();
        assert!(sim.run_until(seconds(30), Sim::is_ready), "the node does not start");
        sim.advance(Duration::from_millis(2_500 + rng.below(1_000)));
        let (read, lived) = (metric(&sim, 0, "gritmesh_scrubbed_bytes_total"), sim.now() - begun);
        assert!(read <= RATE * (lived.as_secs() + 2), "the scrubber reads {read} bytes in {lived:?}");
        let status = usage(&mut sim, 0).scrub;
        is_shown |= status.checked_bytes.is_some_and(|bytes| bytes > 0);
        if status.completed_unix_ms.is_some() {
            assert!(is_shown, "the node never shows how much a round has checked");
            // Another upload claims all pieces.
            store(&mut sim, 0, &pieces);
            let [first, second] = [(); 2].map(|()| read_at_end_of_round(&mut sim));
            let read = (second - first) as usize / PIECE_BYTES;
            assert!(read.abs_diff(PIECES) <= 4, "a round reads {read} of {PIECES} pieces");
            check_long_pause(&mut sim, &mut rng);
            return finish(&sim);
        }
    }
    Err(format!(
        "the scrubber completes no round in {LIVES} lives of its node: {:?}",
        usage(&mut sim, 0).scrub
    ))
}

/// The scrubber pauses for as long as its rate demands, also after a piece that is worth many seconds.
fn check_long_pause(sim: &mut Sim, rng: &mut Rng) {
    let large = RATE * (5 + rng.below(5));
    store(sim, 0, &draw_pieces(rng, 1, large as usize));
    let scrubbed = |sim: &Sim| metric(sim, 0, "gritmesh_scrubbed_bytes_total");
    let (mut total, mut last, mut earliest) = (scrubbed(sim), 0, sim.now());
    for _ in 0..120 {
        let begun = sim.now();
        sim.advance(seconds(1));
        let read = scrubbed(sim) - total;
        if read == 0 {
            continue;
        }
        assert!(sim.now() >= earliest, "the scrubber pauses too briefly after {last} bytes");
        if last >= large {
            return;
        }
        // A tenth is left for rounding and for the drift of the node's clock.
        earliest = begun + Duration::from_millis(read * 900 / RATE);
        (total, last) = (total + read, read);
    }
    panic!("the scrubber does not get past a piece of {large} bytes");
}

/// Waits until a round has ended. Returns the bytes that the scrubber has read since the node started.
fn read_at_end_of_round(sim: &mut Sim) -> u64 {
    let ended = |sim: &Sim| metric(sim, 0, "gritmesh_last_scrub_time_seconds");
    let before = ended(sim);
    for _ in 0..60 {
        sim.advance(seconds(1));
        if ended(sim) != before {
            return metric(sim, 0, "gritmesh_scrubbed_bytes_total");
        }
    }
    panic!("the scrubber completes no further round")
}

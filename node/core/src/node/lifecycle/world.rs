//! Compares [`Lifecycle`] with a model.

use futures::FutureExt;
use gritmesh_runtime::Rng;
use gritmesh_testkit::{Checked, require};

use super::Lifecycle;

/// A drain stays forced and ended until it is cancelled, and then nobody waits for it. All other stages are final.
pub(crate) fn check_lifecycle(rng: &mut Rng) -> Checked {
    let (life, mut waiters, mut events) = (Lifecycle::new(), Vec::new(), Vec::new());
    let [mut drains, mut forced, mut ended, mut settled] = [false; 4];
    for _ in 0..30 {
        let event = rng.below(13);
        events.push(event);
        match event {
            0 => life.announce_stop(),
            1 => life.leave(),
            2 => life.left(),
            3 | 4 => {
                life.drained();
                ended = drains;
            }
            5 | 6 => {
                life.cancel_drain();
                [drains, forced, ended] = [false; 3];
            }
            7 => settled = true,
            _ => {
                waiters.push(life.begin_drain(event == 8));
                (drains, forced) = (true, forced || event == 8);
            }
        }
        let rules = [
            life.is_stop_announced() == events.contains(&0),
            life.is_leaving() == events.contains(&1),
            life.wait_until_left().now_or_never().is_some() == events.contains(&2),
            life.has_settled(|| event == 7) == settled,
            life.is_draining() == drains,
            life.has_drained() == ended,
            life.may_cancel_drain() == (drains && !forced),
            waiters.iter().all(|waiter| waiter.is_set() == (ended || !drains)),
            !life.must_stop(),
        ];
        require(!rules.contains(&false), || format!("the rules of a lifecycle after {events:?}: {rules:?}"))?;
        waiters.retain(|_| drains);
    }
    if rng.chance(0.5) {
        life.fail("a reason".to_owned());
    } else {
        life.break_down();
    }
    let stops = life.must_stop() && life.fatal().now_or_never().is_some();
    require(stops, || "a node goes on after a fatal error".to_owned())
}

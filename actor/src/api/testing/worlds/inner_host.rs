//! The parts that the hosts of the worlds share. Each of them wraps a [`TestHost`] in its field `inner`.

use std::task::Poll;
use std::time::Duration;

use crate::api::testing::host::TestHost;

/// Writes the methods of `Host` that no world changes.
macro_rules! delegate_to_inner {
    () => {
        fn clock(&self) -> &dyn gritmesh_runtime::Clock {
            self.inner.clock()
        }

        fn directory(&self) -> &$crate::activation::directory::Directory {
            self.inner.directory()
        }

        fn random(&self) -> u64 {
            self.inner.random()
        }

        fn coarse_seconds(&self) -> u32 {
            self.inner.coarse_seconds()
        }

        fn default_deadline(&self) -> std::time::Duration {
            self.inner.default_deadline()
        }

        fn deactivated(&self, _: &gritmesh_runtime::ActorAddress) {}
    };
}
pub(super) use delegate_to_inner;

impl TestHost {
    /// Lets exactly this much time pass, and then polls all tasks `rounds` times.
    pub(super) fn pass(&self, duration: Duration, rounds: u32) {
        self.advance(duration);
        let mut rounds = 0..rounds;
        self.run(|cx| {
            cx.waker().wake_by_ref();
            if rounds.next().is_some() { Poll::Pending } else { Poll::Ready(()) }
        });
    }
}

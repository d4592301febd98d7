//! Permits for unauthenticated connections. A new connection always gets a permit. If all permits are taken,
//! an old connection loses its permit.

use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::eviction_queue::EvictionQueue;

#[derive(Debug)]
pub(crate) struct Permits {
    max: usize,
    /// The permits in use, each with a channel sender. Dropping the sender revokes the permit.
    taken: Mutex<EvictionQueue<oneshot::Sender<()>>>,
}

impl Permits {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { max, taken: Mutex::default() })
    }

    /// Takes a permit. If all permits are taken, an old connection loses its permit.
    pub(crate) fn acquire(self: &Arc<Self>, from: IpAddr) -> Permit {
        let (sender, revoked) = oneshot::channel();
        let mut taken = self.taken.lock();
        let number = taken.insert(from, sender);
        while taken.len() > self.max {
            drop(taken.evict());
        }
        Permit { permits: Arc::clone(self), from, number, revoked }
    }
}

/// The permit of one unauthenticated connection. Dropping this value releases the permit.
#[derive(Debug)]
pub(crate) struct Permit {
    permits: Arc<Permits>,
    from: IpAddr,
    number: u64,
    revoked: oneshot::Receiver<()>,
}

impl Permit {
    /// Waits until the permit is revoked. The future may be dropped at any time.
    pub(crate) async fn revoked(&mut self) {
        // Resolves when the sender is dropped. Nothing is ever sent.
        let _ = (&mut self.revoked).await;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.permits.taken.lock().remove(self.from, self.number);
    }
}

/// Waits until the permit is revoked. If there is no permit, waits forever.
pub(crate) async fn revoked(permit: Option<Permit>) {
    match permit {
        Some(mut permit) => permit.revoked().await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn is_revoked(permit: &mut Permit) -> bool {
        permit.revoked().now_or_never().is_some()
    }

    #[test]
    fn a_new_connection_revokes_the_oldest_permit() {
        let permits = Permits::new(2);
        let enter = || permits.acquire([127, 0, 0, 1].into());
        let mut taken = [enter(), enter(), enter()];
        assert_eq!(taken.each_mut().map(is_revoked), [true, false, false]);
        let [first, second, mut third] = taken;
        drop((first, second));
        let mut fourth = enter();
        assert!(!is_revoked(&mut third) && !is_revoked(&mut fourth), "released permits are free");
    }
}

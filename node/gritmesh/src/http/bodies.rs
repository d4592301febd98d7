//! Receives the bodies of requests, and limits the number and the size of incomplete bodies.
//!
//! **Problem.** A request whose body does not arrive costs its sender nothing, but it holds resources of the node.
//! If it held one of the permits for running requests, a thousand such requests would block all clients.
//!
//! **Design.** A request gets a permit only when its body is complete. Until then the body counts as
//! *awaited*. Awaited bodies are limited in number and bytes, in total and for each address. If a limit is
//! exceeded, the oldest body is evicted, and its request gets 408. If one address exceeds its limit, only
//! bodies from this address are evicted. So slow senders mostly evict each other, and a request that is sent
//! without delay is always served. A body that arrives together with the head of its request never counts as
//! awaited.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::net::IpAddr;
use std::task::Poll;
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes, HttpBody};
use futures::StreamExt;
use gritmesh_transport::subnet;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout};

use super::problem::{HttpCode, Problem, bad_request};

/// Maximum size of a request body. The arguments must fit into one frame between nodes, together with the
/// header of the call.
pub(crate) const BODY_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Timeout for the body of a request.
const BODY_TIME_MAX: Duration = Duration::from_secs(30);

/// Maximum buffer size to allocate in advance, from the size that a request announces for its body. For a larger body,
/// the buffer grows only as the bytes arrive.
const BODY_BYTES_TRUSTED: usize = 64 * 1024;

/// How many times a body may be polled without new data before it counts as awaited.
const POLLS_MAX: u32 = 2;

/// Maximum size and time for reading the rest of a refused body. The node reads the rest so that the sender
/// can receive the refusal.
const DISCARDED_BYTES_MAX: usize = 64 * 1024 * 1024;
const DISCARD_TIME_MAX: Duration = Duration::from_secs(5);

/// Limits on the bodies that are still arriving. One address may use a quarter of each limit, which is more than one
/// client needs. It is enough for a proxy with many clients, too, if the proxy receives each body completely before it
/// forwards the request.
const LIMITS: AwaitedLimits = AwaitedLimits {
    bodies: Limit { total: 1024, per_address: 256 },
    bytes: Limit { total: 256 * 1024 * 1024, per_address: 64 * 1024 * 1024 },
};

#[derive(Clone, Copy, Debug)]
struct AwaitedLimits {
    bodies: Limit,
    bytes: Limit,
}

impl AwaitedLimits {
    /// Lowers the limits if necessary, so that awaited bodies occupy at most half of the allowed connections.
    fn among(self, connections_max: usize) -> Self {
        let Limit { total, per_address } = self.bodies;
        let total = total.min(connections_max / 2).max(1);
        Self { bodies: Limit { total, per_address: per_address.min(total.div_ceil(4)) }, ..self }
    }
}

#[derive(Clone, Copy, Debug)]
struct Limit {
    total: usize,
    per_address: usize,
}

/// The awaited bodies of one node.
#[derive(Debug)]
pub(super) struct Bodies(Mutex<Awaited>);

impl Bodies {
    pub(super) fn new(connections_max: usize) -> Self {
        Self(Mutex::new(Awaited::new(LIMITS.among(connections_max))))
    }

    /// Receives a whole body.
    pub(super) async fn receive(&self, from: IpAddr, body: Body) -> Result<Bytes, Problem> {
        // If the announced size is too large, the body is refused before it is read.
        let announced = body.size_hint().lower();
        let mut partial = PartialBody { rest: body.into_data_stream(), read: Vec::new() };
        if announced > BODY_BYTES_MAX as u64 {
            return Err(partial.refuse());
        }
        partial.read.reserve((announced as usize).min(BODY_BYTES_TRUSTED));
        while let Some(chunk) = partial.poll_available().await {
            match chunk {
                Some(chunk) => partial = partial.take(chunk)?,
                None => return Ok(partial.read.into()),
            }
        }
        self.wait_for(from, partial).await
    }

    async fn wait_for(&self, from: IpAddr, mut partial: PartialBody) -> Result<Bytes, Problem> {
        let (registration, mut evicted) = self.register(from, partial.read.len());
        let deadline = Instant::now() + BODY_TIME_MAX;
        loop {
            let chunk = tokio::select! {
                biased;
                _ = &mut evicted => {
                    let detail = "too many requests had incomplete bodies, and this one was the oldest";
                    return Err(Problem::new(HttpCode::RequestTimeout, detail));
                }
                chunk = partial.rest.next() => chunk,
                () = sleep_until(deadline) => {
                    let detail = format!("the body did not arrive within {} s", BODY_TIME_MAX.as_secs());
                    return Err(Problem::new(HttpCode::RequestTimeout, detail));
                }
            };
            let Some(chunk) = chunk else { return Ok(partial.read.into()) };
            partial = partial.take(chunk)?;
            registration.grow(partial.read.len());
        }
    }

    /// Registers an awaited body. The returned receiver resolves when the body is evicted.
    fn register(&self, from: IpAddr, bytes: usize) -> (Registration<'_>, oneshot::Receiver<()>) {
        let (on_eviction, evicted) = oneshot::channel();
        let number = self.0.lock().insert(subnet(from), bytes, on_eviction);
        (Registration { bodies: self, number }, evicted)
    }
}

/// The registration of an awaited body. It ends when this value is dropped.
struct Registration<'a> {
    bodies: &'a Bodies,
    number: u64,
}

impl Registration<'_> {
    fn grow(&self, bytes: usize) {
        self.bodies.0.lock().grow(self.number, bytes);
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.bodies.0.lock().remove(self.number);
    }
}

/// All awaited bodies, the oldest first.
#[derive(Debug)]
struct Awaited {
    limits: AwaitedLimits,
    next: u64,
    bodies: BTreeMap<u64, AwaitedBody>,
}

#[derive(Debug)]
struct AwaitedBody {
    from: IpAddr,
    bytes: usize,
    /// Signals the eviction: dropping this sender wakes the request. No value is ever sent.
    _on_eviction: oneshot::Sender<()>,
}

impl Awaited {
    const fn new(limits: AwaitedLimits) -> Self {
        Self { limits, next: 0, bodies: BTreeMap::new() }
    }

    fn insert(&mut self, from: IpAddr, bytes: usize, on_eviction: oneshot::Sender<()>) -> u64 {
        let number = self.next;
        self.next += 1;
        self.bodies.insert(number, AwaitedBody { from, bytes, _on_eviction: on_eviction });
        self.evict(from);
        number
    }

    fn grow(&mut self, number: u64, bytes: usize) {
        let Some(entry) = self.bodies.get_mut(&number) else { return };
        entry.bytes = bytes;
        let from = entry.from;
        self.evict(from);
    }

    fn remove(&mut self, number: u64) {
        self.bodies.remove(&number);
    }

    /// Evicts the oldest bodies until the limits hold. If the address `from` exceeds its limit, bodies from this
    /// address are evicted first.
    fn evict(&mut self, from: IpAddr) {
        let AwaitedLimits { bodies, bytes } = self.limits;
        while self.exceeds(|entry| entry.from == from, bodies.per_address, bytes.per_address)
            || self.exceeds(|_| true, bodies.total, bytes.total)
        {
            let of_this = self.exceeds(|entry| entry.from == from, bodies.per_address, bytes.per_address);
            let oldest = self.bodies.iter().find(|(_, entry)| !of_this || entry.from == from);
            let Some(number) = oldest.map(|(number, _)| *number) else { return };
            self.bodies.remove(&number);
        }
    }

    fn exceeds(&self, counts: impl Fn(&AwaitedBody) -> bool, bodies_max: usize, bytes_max: usize) -> bool {
        let of = self.bodies.values().filter(|entry| counts(entry));
        let (bodies, bytes) = of.fold((0, 0), |(bodies, bytes), entry| (bodies + 1, bytes + entry.bytes));
        bodies > bodies_max || bytes > bytes_max
    }
}

/// A body that is partly received.
struct PartialBody {
    rest: BodyDataStream,
    read: Vec<u8>,
}

type Chunk = Result<Bytes, axum::Error>;

impl PartialBody {
    /// Returns the next chunk if it has already arrived. The connection reads its socket only when it is
    /// polled, so this function polls a few times.
    async fn poll_available(&mut self) -> Option<Option<Chunk>> {
        let mut polls = 0;
        poll_fn(|cx| match self.rest.poll_next_unpin(cx) {
            Poll::Ready(chunk) => Poll::Ready(Some(chunk)),
            Poll::Pending if polls == POLLS_MAX => Poll::Ready(None),
            Poll::Pending => {
                polls += 1;
                cx.waker().wake_by_ref();
                Poll::Pending
            }
        })
        .await
    }

    fn take(mut self, chunk: Chunk) -> Result<Self, Problem> {
        let chunk = chunk.map_err(|error| bad_request(format!("the body cannot be read: {error}")))?;
        if self.read.len() + chunk.len() > BODY_BYTES_MAX {
            return Err(self.refuse());
        }
        self.read.extend_from_slice(&chunk);
        Ok(self)
    }

    fn refuse(self) -> Problem {
        discard(self.rest);
        let detail = format!("the body may have at most {BODY_BYTES_MAX} bytes");
        Problem::new(HttpCode::PayloadTooLarge, detail).with("limit_bytes", BODY_BYTES_MAX)
    }
}

/// Continues to read a refused body in the background. Closing a connection with unread data resets it, and a
/// client that is still sending would lose the refusal.
pub(super) fn discard(mut rest: BodyDataStream) {
    let mut left = DISCARDED_BYTES_MAX;
    let discarding = async move {
        while let Some(Ok(chunk)) = rest.next().await
            && chunk.len() <= left
        {
            left -= chunk.len();
        }
    };
    // After this time, the connection is closed even if the client is still sending.
    drop(tokio::spawn(timeout(DISCARD_TIME_MAX, discarding)));
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: AwaitedLimits = AwaitedLimits {
        bodies: Limit { total: 4, per_address: 2 },
        bytes: Limit { total: 400, per_address: 200 },
    };

    struct Scenario {
        awaited: Awaited,
        evictions: Vec<oneshot::Receiver<()>>,
    }

    impl Scenario {
        fn new() -> Self {
            Self { awaited: Awaited::new(LIMITS), evictions: Vec::new() }
        }

        fn enter(&mut self, from: &str, bytes: usize) -> u64 {
            let (on_eviction, evicted) = oneshot::channel();
            self.evictions.push(evicted);
            self.awaited.insert(subnet(from.parse().unwrap()), bytes, on_eviction)
        }

        /// Returns the indexes of the evicted bodies.
        fn lost(&mut self) -> Vec<usize> {
            let lost = |receiver: &mut oneshot::Receiver<()>| {
                receiver.try_recv() == Err(oneshot::error::TryRecvError::Closed)
            };
            let evictions = self.evictions.iter_mut().enumerate();
            evictions.filter_map(|(number, receiver)| lost(receiver).then_some(number)).collect()
        }
    }

    #[test]
    fn an_address_at_its_limit_evicts_its_own_oldest_body() {
        let mut scenario = Scenario::new();
        scenario.enter("10.0.0.2", 0);
        for _ in 0..3 {
            scenario.enter("127.0.0.1", 0);
        }
        assert_eq!(scenario.lost(), [1], "the older body of another address stays");
        scenario.enter("::ffff:127.0.0.1", 0);
        assert_eq!(scenario.lost(), [1, 2], "the same address in another form");
    }

    #[test]
    fn the_oldest_body_is_evicted_at_the_total_limit() {
        let mut scenario = Scenario::new();
        for last in 1..=6 {
            scenario.enter(&format!("10.0.0.{last}"), 0);
        }
        assert_eq!(scenario.lost(), [0, 1]);
        scenario.awaited.remove(3);
        scenario.enter("10.0.0.9", 0);
        assert_eq!(scenario.lost(), [0, 1, 3], "a completed body no longer counts");
    }

    #[test]
    fn awaited_bodies_use_at_most_half_of_the_connections() {
        let bodies = |connections_max| {
            let Limit { total, per_address } = super::LIMITS.among(connections_max).bodies;
            (total, per_address)
        };
        assert_eq!(bodies(16_384), (1024, 256));
        assert_eq!(bodies(432), (216, 54));
        assert_eq!(bodies(1), (1, 1));
    }

    #[test]
    fn the_bytes_of_awaited_bodies_are_limited() {
        let mut scenario = Scenario::new();
        let first = scenario.enter("10.0.0.1", 100);
        let second = scenario.enter("10.0.0.1", 100);
        scenario.awaited.grow(second, 101);
        assert_eq!(scenario.lost(), [0]);
        scenario.awaited.grow(first, 1000);
        for last in 2..=3 {
            scenario.enter(&format!("10.0.0.{last}"), 150);
        }
        assert_eq!(scenario.lost(), [0, 1], "{} bytes were awaited", 101 + 2 * 150);
    }

    #[test]
    fn addresses_of_one_ipv6_subnet_count_as_one() {
        let mut scenario = Scenario::new();
        for last in 1..=3 {
            scenario.enter(&format!("fd00:1:2:3::{last}"), 0);
        }
        scenario.enter("fd00:1:2:4::1", 0);
        assert_eq!(scenario.lost(), [0]);
    }
}

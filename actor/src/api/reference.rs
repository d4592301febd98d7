//! References to actors.

use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Instant};

use crate::activation::behaviour::Job;
use crate::activation::host::Host;
use crate::activation::{Activation, Entered};
use crate::call::chain::{CHAIN_LINKS_MAX, Chain};
use crate::call::header::Header;
use crate::call::invocation_source::{InvocationSource, KEY_BYTES_MAX};
use crate::durable::state::StateCell;
use crate::durable::turn_context::TurnContext;

/// A typed reference to an actor on any node. Cheap to clone, and always valid: it names an actor, but does
/// not keep it in memory.
///
/// A reference caches the activation that it last used in this process. So calls through one reused reference
/// are faster than calls through a new reference each time.
pub struct ActorRef<A> {
    host: Arc<dyn Host>,
    address: ActorAddress,
    chain: Chain,
    /// The deadline of the handler that uses this reference. Calls through the reference end by this time.
    until: Option<Instant>,
    /// The turn of the durable handler that made the reference. Messages and calls through the reference are
    /// part of that turn.
    turn: Option<Arc<TurnContext>>,
    cache: ActivationCache<A>,
}

/// The activation that a reference last used in this process, so that the next call needs no lookup.
///
/// A cache lookup writes no memory that callers share, because each such write would move a cache line
/// between their cores. A reference that is used for only one call caches nothing.
struct ActivationCache<A> {
    called: AtomicBool,
    activation: OnceLock<ArcSwap<Activation<StateCell<A>>>>,
}

/// The activation that a call uses. It comes from the reference's cache or from the directory.
pub(crate) enum Entry<A> {
    Cached(Guard<Arc<Activation<StateCell<A>>>>),
    LookedUp(Arc<Activation<StateCell<A>>>),
}

impl<A> Deref for Entry<A> {
    type Target = Arc<Activation<StateCell<A>>>;

    fn deref(&self) -> &Arc<Activation<StateCell<A>>> {
        match self {
            Self::Cached(activation) => activation,
            Self::LookedUp(activation) => activation,
        }
    }
}

impl<A> ActivationCache<A> {
    const fn empty() -> Self {
        Self { called: AtomicBool::new(false), activation: OnceLock::new() }
    }

    fn get(&self) -> Option<Guard<Arc<Activation<StateCell<A>>>>> {
        self.activation.get().map(ArcSwap::load)
    }

    /// Caches the activation. The first call through a reference caches nothing, because it may be the only call.
    fn insert(&self, activation: &Arc<Activation<StateCell<A>>>) {
        if !self.called.load(Relaxed) {
            return self.called.store(true, Relaxed);
        }
        match self.activation.get() {
            Some(known) => known.store(Arc::clone(activation)),
            None => drop(self.activation.set(ArcSwap::new(Arc::clone(activation)))),
        }
    }
}

impl<A> Clone for ActivationCache<A> {
    fn clone(&self) -> Self {
        let clone = Self::empty();
        if let Some(known) = self.get() {
            clone.called.store(true, Relaxed);
            // The clone is not shared yet, so `set` always succeeds.
            drop(clone.activation.set(ArcSwap::new(Arc::clone(&known))));
        }
        clone
    }
}

impl<A: Send + 'static> ActorRef<A> {
    /// A reference to the actor at `address`. `chain` contains the actors that wait while the caller runs.
    pub fn new(host: Arc<dyn Host>, address: ActorAddress, chain: Chain) -> Self {
        let token = address.token();
        let (address, cache) = (address.with_token(token), ActivationCache::empty());
        Self { host, address, chain, until: None, turn: None, cache }
    }

    /// Binds the reference to a handler. Calls through it end by `deadline`. If the handler is durable, they
    /// are part of its turn.
    pub(crate) fn in_handler(mut self, deadline: Option<Instant>, turn: Option<Arc<TurnContext>>) -> Self {
        self.until = deadline;
        self.turn = turn;
        self
    }

    pub(crate) const fn turn(&self) -> Option<&Arc<TurnContext>> {
        self.turn.as_ref()
    }

    /// The address of the actor.
    pub const fn address(&self) -> &ActorAddress {
        &self.address
    }

    pub(crate) const fn host(&self) -> &Arc<dyn Host> {
        &self.host
    }

    pub(crate) const fn chain(&self) -> &Chain {
        &self.chain
    }

    /// Whether a call may run on the caller's stack.
    pub(crate) fn runs_inline(&self) -> bool {
        self.chain.len() < self.host.limits().inline_links
    }

    /// The deadline of a call that is made now. If a handler makes the call, this deadline is not later than
    /// the deadline of the handler's own caller.
    ///
    /// # Errors
    /// If the deadline of the handler's own caller has passed.
    #[inline]
    pub(crate) fn call_deadline(&self, after: Option<Duration>) -> Result<Instant, Failure> {
        let now = self.host.clock().now();
        let deadline = now + after.unwrap_or_else(|| self.host.default_deadline());
        match self.until {
            Some(until) if until <= now => {
                let detail = "the deadline of the handler's own caller has passed";
                Err(Failure::new(FailureCode::NotDelivered, detail))
            }
            Some(until) => Ok(until.min(deadline)),
            None => Ok(deadline),
        }
    }

    /// Checks whether a call can be made now, and returns its deadline.
    #[inline]
    pub(crate) fn check_call(
        &self,
        key: Option<&[u8]>,
        after: Option<Duration>,
        is_durable_query: bool,
    ) -> Result<Instant, Failure> {
        check_key(key)?;
        self.check_chain(is_durable_query)?;
        self.call_deadline(after)
    }

    /// The deadline of a message that is sent now.
    pub(crate) fn deadline(&self, after: Option<Duration>) -> Instant {
        self.host.clock().now() + after.unwrap_or_else(|| self.host.default_deadline())
    }

    pub(crate) fn header(
        &self,
        method: Cow<'static, str>,
        deadline: Instant,
        one_way: bool,
        key: Option<Arc<[u8]>>,
    ) -> Header {
        let header = Header::new(self.address.clone(), method, deadline);
        let header = header.with_origin(InvocationSource::of_key(key));
        match one_way {
            // No actor waits for a message, so the chain only names the sender. The receiving handler can read who the
            // sender is.
            true => header.one_way(true).with_chain(Chain::sent_by(self.chain.caller())),
            false => header.with_chain(self.chain.clone()),
        }
    }

    /// Refuses a call that would wait for itself, or whose call chain is too long. A query of a durable actor
    /// (`is_durable_query`) never waits for itself, because it runs even while the actor's handler waits.
    pub(crate) fn check_chain(&self, is_durable_query: bool) -> Result<(), Failure> {
        if self.chain.is_empty() {
            return Ok(());
        }
        if !is_durable_query && let Some(cycle) = self.chain.cycle_to(&self.address) {
            return Err(Failure::new(FailureCode::Deadlock, cycle));
        }
        if self.chain.is_full() {
            let detail = format!("{CHAIN_LINKS_MAX} actors already wait for each other in this call");
            return Err(Failure::new(FailureCode::Overloaded, detail));
        }
        Ok(())
    }

    /// Enters the actor's activation in this process. If the actor is idle, takes its state, so that the
    /// caller can run the call itself. If the actor is busy, queues the job that `make` returns. `None` if
    /// this process has no activation of the actor.
    ///
    /// If `waits_for_queue` is true, this thread first spins while another thread empties the actor's queue. The call
    /// may then find the actor idle, and run without allocating a `Job`. Only an awaited call to a volatile actor gains
    /// from this: all other calls and messages need a `Job` even if the actor is idle.
    #[inline]
    pub(crate) fn enter(
        &self,
        waits_for_queue: bool,
        make: &mut dyn FnMut() -> Box<dyn Job<StateCell<A>>>,
    ) -> Option<(Entry<A>, Entered<StateCell<A>>)> {
        let mut enter = |activation: &Activation<StateCell<A>>| {
            if waits_for_queue {
                activation.wait_for_queue();
            }
            activation.enter(make)
        };
        if let Some(known) = self.cache.get() {
            match enter(&known) {
                Entered::Closed => {}
                entered => return Some((Entry::Cached(known), entered)),
            }
        }
        let activation = self.host.directory().get(&self.address)?;
        let activation = activation.as_any().downcast::<Activation<StateCell<A>>>().ok()?;
        self.cache.insert(&activation);
        let entered = enter(&activation);
        Some((Entry::LookedUp(activation), entered))
    }
}

/// Refuses an idempotency key that is too long.
#[inline]
pub(crate) fn check_key(key: Option<&[u8]>) -> Result<(), Failure> {
    match key.map_or(0, <[u8]>::len) {
        0..=KEY_BYTES_MAX => Ok(()),
        long => {
            let detail = format!("an idempotency key has {long} bytes, more than {KEY_BYTES_MAX}");
            Err(Failure::new(FailureCode::BadArguments, detail))
        }
    }
}

impl<A> Clone for ActorRef<A> {
    fn clone(&self) -> Self {
        Self {
            host: Arc::clone(&self.host),
            address: self.address.clone(),
            chain: self.chain.clone(),
            until: self.until,
            turn: self.turn.clone(),
            cache: self.cache.clone(),
        }
    }
}

impl<A> fmt::Debug for ActorRef<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ActorRef({})", self.address)
    }
}

impl<A> PartialEq for ActorRef<A> {
    fn eq(&self, other: &Self) -> bool {
        self.address == other.address
    }
}

impl<A> Eq for ActorRef<A> {}

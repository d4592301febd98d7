//! The call chain: the actors that wait for a call. It detects deadlocks, and says who made the call.

use std::fmt;
use std::sync::Arc;

use gritmesh_runtime::ActorAddress;

use crate::call::caller::Caller;

/// Maximum number of actors in a call chain. A longer chain is almost certainly an endless recursion in which
/// each actor calls a new one.
pub(crate) const CHAIN_LINKS_MAX: usize = 64;

/// The actors that wait, each for the next, while a call runs. If no actor waits, the chain is empty and only
/// says who made the call.
///
/// A call to an actor in its own chain would wait for itself forever, so it is refused at once, even if the
/// chain spans several nodes. Queries of durable actors are allowed, because they run while a handler waits.
/// Two *different* chains that wait for each other are not detected. They end by their deadlines.
#[derive(Clone)]
pub struct Chain {
    last: Option<Arc<Link>>,
    /// Who made the call, if no actor waits for it.
    sender: Caller,
}

struct Link {
    address: ActorAddress,
    before: Chain,
    length: usize,
}

impl Chain {
    /// The empty chain of a call from application code that runs in a node's process.
    pub const EMPTY: Self = Self { last: None, sender: Caller::Node };

    /// The chain of a call or a message for which no actor waits.
    pub const fn sent_by(sender: Caller) -> Self {
        Self { last: None, sender }
    }

    /// This chain, with `address` as the last waiting actor.
    #[must_use]
    pub fn then(&self, address: ActorAddress) -> Self {
        let length = self.len() + 1;
        let last = Arc::new(Link { address, before: self.clone(), length });
        Self { last: Some(last), sender: Caller::Node }
    }

    /// Who made the call. This is the last waiting actor or, if no actor waits, the sender.
    pub fn caller(&self) -> Caller {
        match &self.last {
            Some(link) => Caller::Actor(link.address.clone()),
            None => self.sender.clone(),
        }
    }

    /// Who made the call, if the chain has no waiting actors. `None` otherwise.
    pub const fn sender(&self) -> Option<&Caller> {
        match self.last {
            Some(_) => None,
            None => Some(&self.sender),
        }
    }

    /// Whether the call came over HTTP or from the command line.
    pub const fn is_from_outside(&self) -> bool {
        matches!(self.sender(), Some(Caller::Outside | Caller::Principal(_)))
    }

    /// The number of waiting actors.
    pub fn len(&self) -> usize {
        self.last.as_ref().map_or(0, |link| link.length)
    }

    /// Whether no actor waits for the call.
    pub const fn is_empty(&self) -> bool {
        self.last.is_none()
    }

    /// The waiting actors in call order, beginning with the first caller.
    pub fn to_vec(&self) -> Vec<ActorAddress> {
        let mut links: Vec<ActorAddress> = self.newest_first().cloned().collect();
        links.reverse();
        links
    }

    /// Whether this actor waits for the call.
    pub(crate) fn contains(&self, actor: &ActorAddress) -> bool {
        self.newest_first().any(|address| address == actor)
    }

    /// The cycle that a call to `target` would close, as `a -> b -> a`.
    pub fn cycle_to(&self, target: &ActorAddress) -> Option<String> {
        if !self.contains(target) {
            return None;
        }
        let mut text = String::new();
        for address in self.to_vec().iter().skip_while(|address| *address != target) {
            text.push_str(&format!("{address} -> "));
        }
        Some(format!("{text}{target}"))
    }

    /// Whether the chain has its maximum length, so that its last actor can make no further call.
    pub fn is_full(&self) -> bool {
        self.len() >= CHAIN_LINKS_MAX
    }

    fn newest_first(&self) -> impl Iterator<Item = &ActorAddress> {
        let mut next = self.last.as_deref();
        std::iter::from_fn(move || {
            let link = next?;
            next = link.before.last.as_deref();
            Some(&link.address)
        })
    }
}

/// Builds a chain from the waiting actors, beginning with the first caller. Ignores actors beyond the maximum
/// length, because the list may come from a faulty node.
impl FromIterator<ActorAddress> for Chain {
    fn from_iter<I: IntoIterator<Item = ActorAddress>>(addresses: I) -> Self {
        addresses.into_iter().take(CHAIN_LINKS_MAX).fold(Self::EMPTY, |chain, address| chain.then(address))
    }
}

impl fmt::Debug for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.to_vec()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(id: &str) -> ActorAddress {
        ActorAddress::new("t", id).unwrap()
    }

    #[test]
    fn finds_the_cycle_and_only_the_cycle() {
        let chain: Chain = ["a", "b", "c"].into_iter().map(address).collect();
        assert_eq!(chain.cycle_to(&address("b")).as_deref(), Some("t/b -> t/c -> t/b"));
        assert_eq!(chain.cycle_to(&address("d")), None);
        assert_eq!(Chain::EMPTY.cycle_to(&address("a")), None);
        assert_eq!(chain.len(), 3);
    }

    #[test]
    fn the_last_waiting_actor_is_the_caller() {
        assert_eq!(Chain::EMPTY.caller(), Caller::Node);
        let outside = Chain::sent_by(Caller::Outside);
        assert_eq!((outside.caller(), outside.is_from_outside()), (Caller::Outside, true));
        let ann = Chain::sent_by(Caller::of_client("ann".parse().ok()));
        assert!(ann.is_from_outside() && ann.caller() != Caller::Outside, "the client is known");
        let chain = outside.then(address("a")).then(address("b"));
        assert_eq!((chain.caller(), chain.sender()), (Caller::Actor(address("b")), None));
        assert!(!chain.is_from_outside(), "an actor has made this call");
    }

    #[test]
    fn a_chain_has_a_maximum_length() {
        let chain: Chain = std::iter::repeat_n(address("a"), 1_000_000).collect();
        assert!(chain.is_full());
        assert_eq!(chain.len(), CHAIN_LINKS_MAX);
    }
}

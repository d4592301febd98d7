//! Seed addresses: an operator gives them to this node, so that it finds its cluster. This node dials each of
//! them until it is connected. It looks up a host name again from time to time.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use gritmesh_runtime::{Instant, Rng};

/// The longest pause between two lookups of a host name while there are no other members. It must be shorter than
/// `Options::found_after`: the name's addresses must stay the same for that time before this node founds a cluster.
const NAME_RETRY_MAX: Duration = Duration::from_secs(1);

/// Maximum number of addresses that this node dials for one host name. A large cluster may have more nodes, but a node
/// needs to reach only some of them to join.
const ADDRESSES_MAX: usize = 1024;

/// A seed address, with the result of the last dial and the pause until the next one.
#[derive(Debug)]
struct Seed {
    text: String,
    kind: Kind,
    state: SeedState,
    pause: Duration,
    /// The sum of the pauses between the checks since the last dial.
    since_dial: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SeedState {
    /// The address belongs to this node, so it is never dialled.
    Own,
    /// There was no dial yet, or the last one failed and must be repeated.
    Due,
    /// The last dial has not failed so far.
    Dialled,
    /// The last dial only repeated an old one. If it fails, the name may be retired, so there is no quick retry.
    Refreshed,
    /// The last dial reached this node itself. It is repeated like a failed one, unless it was a refresh.
    LedBack { is_due: bool },
}

#[derive(Debug)]
enum Kind {
    Address(SocketAddr),
    Name(Name),
}

/// The addresses of a DNS name.
#[derive(Debug, Default)]
pub(super) struct Name {
    /// When each address was last seen.
    resolved: BTreeMap<SocketAddr, Instant>,
    /// Since when the addresses have been the same.
    since: Instant,
    /// Whether a later lookup has left the addresses unchanged. A lookup may take longer than the addresses must stay
    /// the same, so the time alone proves nothing.
    is_confirmed: bool,
}

impl Name {
    pub(super) fn update(&mut self, now: Instant, found: &[SocketAddr], settle: Duration) {
        let before: BTreeSet<SocketAddr> = self.resolved.keys().copied().collect();
        for address in found {
            if self.resolved.len() < ADDRESSES_MAX || self.resolved.contains_key(address) {
                self.resolved.insert(*address, now);
            }
        }
        // The addresses of this lookup stay even if `settle` is zero.
        self.resolved.retain(|_, at| *at == now || now - *at < settle);
        self.is_confirmed = before.iter().eq(self.resolved.keys());
        if !self.is_confirmed {
            self.since = now;
        }
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = SocketAddr> + '_ {
        self.resolved.keys().copied()
    }

    /// Returns the addresses whose nodes must answer before this node may found a cluster, and the time from which
    /// their answers count. `None` if this node may not found a cluster. `own` contains this node's addresses.
    pub(super) fn others(
        &self,
        now: Instant,
        own: &BTreeSet<SocketAddr>,
        settle: Duration,
        expect: usize,
    ) -> Option<(Vec<SocketAddr>, Instant)> {
        let lowest = self.resolved.keys().next()?;
        let settled = now - self.since >= settle && self.resolved.len() >= expect.max(1);
        (settled && self.is_confirmed && own.contains(lowest))
            .then(|| (self.addresses().filter(|address| !own.contains(address)).collect(), self.since))
    }
}

#[derive(Debug)]
pub(super) struct Seeds {
    list: Vec<Seed>,
    retry: (Duration, Duration),
    /// The pause between two lookups of a host name while there are other members. They may be only one side of a
    /// partition. If both sides have forgotten each other or have restarted, only the name leads to the other side.
    refresh: Duration,
    own: BTreeSet<SocketAddr>,
}

/// The connections and members, which decide whether a seed address must be dialled.
pub(super) struct Connectivity<'a> {
    pub(super) connected: &'a dyn Fn(SocketAddr) -> bool,
    pub(super) has_members: bool,
}

impl Seeds {
    pub(super) fn new(
        texts: &[String],
        own: &[String],
        retry: (Duration, Duration),
        refresh: Duration,
    ) -> Self {
        let seed = |text: &String| {
            let kind = text.parse().map_or_else(|_| Kind::Name(Name::default()), Kind::Address);
            // A host name may also resolve to other nodes. So a seed address counts as this node's own only if it is an
            // IP address or `localhost`.
            let is_single_node = matches!(kind, Kind::Address(_)) || text.starts_with("localhost:");
            let state = if is_single_node && own.contains(text) { SeedState::Own } else { SeedState::Due };
            Seed { text: text.clone(), kind, state, pause: retry.0, since_dial: Duration::ZERO }
        };
        let own = own.iter().filter_map(|text| text.parse().ok()).collect();
        Self { list: texts.iter().map(seed).collect(), retry, refresh, own }
    }

    pub(super) const fn len(&self) -> usize {
        self.list.len()
    }

    /// Whether this node founds the cluster: it has no seed addresses, or the first seed address is its own.
    /// If the first seed address is a host name other than `localhost`, the result is false, because
    /// `found_by_name` decides then.
    pub(super) fn may_found(&self) -> bool {
        self.list.first().is_none_or(|first| first.state == SeedState::Own)
    }

    /// Returns the first seed address together with this node's own addresses. `None` unless that seed is a host name.
    pub(super) fn first_name(&self) -> Option<(&Name, &BTreeSet<SocketAddr>)> {
        match self.list.first() {
            Some(Seed { kind: Kind::Name(name), state, .. }) if *state != SeedState::Own => {
                Some((name, &self.own))
            }
            _ => None,
        }
    }

    /// Stores the addresses of a name, and returns those to dial.
    pub(super) fn handle_resolved(
        &mut self,
        now: Instant,
        text: &str,
        found: &[SocketAddr],
        settle: Duration,
    ) -> Vec<SocketAddr> {
        let seed = self.list.iter_mut().find(|seed| seed.text == text);
        let Some(Seed { kind: Kind::Name(name), .. }) = seed else { return Vec::new() };
        name.update(now, found, settle);
        name.addresses().filter(|address| !self.own.contains(address)).collect()
    }

    /// Whether `holds` is true for every seed address except this node's own. The result is false if one of these
    /// addresses is a host name.
    pub(super) fn all_others(&self, mut holds: impl FnMut(SocketAddr) -> bool) -> bool {
        self.list.iter().filter(|seed| seed.state != SeedState::Own).all(|seed| match seed.kind {
            Kind::Address(address) => holds(address),
            Kind::Name(_) => false,
        })
    }

    /// Whether `holds` is true for a majority of the seed nodes. This node always counts towards the majority, but only
    /// once, however many seeds lead to it. A host name counts if `holds` is true for any of its addresses.
    pub(super) fn majority(&self, mut holds: impl FnMut(SocketAddr) -> bool) -> bool {
        let is_own =
            |name: &Name| !name.resolved.is_empty() && name.addresses().all(|at| self.own.contains(&at));
        let is_other = |seed: &&Seed| {
            !matches!(seed.state, SeedState::Own | SeedState::LedBack { .. })
                && !matches!(&seed.kind, Kind::Name(name) if is_own(name))
        };
        let others = || {
            let mut seen = BTreeSet::new();
            self.list.iter().filter(move |seed| seen.insert(seed.text.clone())).filter(is_other)
        };
        let agreeing = others().filter(|seed| match &seed.kind {
            Kind::Address(address) => holds(*address),
            Kind::Name(name) => name.addresses().any(&mut holds),
        });
        2 * (1 + agreeing.count()) > 1 + others().count()
    }

    /// The addresses of the seeds that lead to no address in `taken`. A name of many nodes is vacant only if all its
    /// addresses are, because any of these nodes keeps the others from founding a cluster.
    pub(super) fn vacant(&self, taken: &BTreeSet<SocketAddr>) -> BTreeSet<SocketAddr> {
        let mut vacant = BTreeSet::new();
        for seed in self.list.iter().filter(|seed| seed.state != SeedState::Own) {
            let addresses: BTreeSet<SocketAddr> = match &seed.kind {
                Kind::Address(address) => BTreeSet::from([*address]),
                Kind::Name(name) => name.addresses().collect(),
            };
            if addresses.is_disjoint(taken) {
                vacant.extend(addresses);
            }
        }
        vacant
    }

    /// Marks an address as this node's own.
    pub(super) fn mark_own(&mut self, address: &str) {
        self.own.extend(address.parse::<SocketAddr>());
        self.find(address)
            .filter(|seed| matches!(seed.kind, Kind::Address(_)))
            .for_each(|seed| seed.state = SeedState::Own);
    }

    /// Marks the last dial of a seed address as failed.
    pub(super) fn mark_failed(&mut self, address: &str) {
        self.find(address)
            .filter(|seed| seed.state == SeedState::Dialled)
            .for_each(|seed| seed.state = SeedState::Due);
    }

    /// Marks a seed address whose last dial reached this node itself.
    pub(super) fn mark_led_back(&mut self, address: &str) {
        for seed in self.find(address) {
            match seed.state {
                SeedState::Due | SeedState::Dialled => seed.state = SeedState::LedBack { is_due: true },
                SeedState::Refreshed => seed.state = SeedState::LedBack { is_due: false },
                SeedState::Own | SeedState::LedBack { .. } => {}
            }
        }
    }

    fn find(&mut self, address: &str) -> impl Iterator<Item = &mut Seed> {
        self.list.iter_mut().filter(move |seed| seed.text == address)
    }

    /// Checks one seed address. Returns the address to dial now, if any, and the time until the next check.
    /// `None` if no further check is needed. A name is dialled repeatedly until there are other members, and after
    /// that rarely.
    pub(super) fn next_dial(
        &mut self,
        index: usize,
        rng: &mut Rng,
        connectivity: &Connectivity<'_>,
    ) -> Option<(Option<String>, Duration)> {
        let (first, longest) = self.retry;
        let seed = self.list.get_mut(index).filter(|seed| seed.state != SeedState::Own)?;
        let (reached, longest_pause) = match seed.kind {
            Kind::Address(address) => ((connectivity.connected)(address), longest),
            Kind::Name(_) => {
                let is_due = matches!(seed.state, SeedState::Due | SeedState::LedBack { is_due: true });
                let is_fresh = !is_due && seed.since_dial < self.refresh;
                (connectivity.has_members && is_fresh, longest.min(NAME_RETRY_MAX))
            }
        };
        if reached {
            seed.pause = first;
            seed.since_dial = seed.since_dial.saturating_add(longest);
            return Some((None, longest));
        }
        let is_refresh = std::mem::take(&mut seed.since_dial) >= self.refresh;
        seed.state = if is_refresh { SeedState::Refreshed } else { SeedState::Dialled };
        // A jitter of up to 10 % keeps the nodes of a restarted cluster from dialling at the same time.
        let wait = seed.pause + seed.pause.mul_f64(rng.below(100) as f64 / 1000.0);
        seed.pause = (seed.pause * 2).min(longest_pause);
        Some((Some(seed.text.clone()), wait))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gritmesh_runtime::Seed as RandomSeed;

    fn seeds(texts: &[&str], own: &[&str]) -> Seeds {
        let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        let retry = (Duration::from_millis(250), Duration::from_secs(5));
        Seeds::new(&owned(texts), &owned(own), retry, Duration::from_secs(300))
    }

    #[test]
    fn only_the_first_seed_may_found() {
        let (one, two) = ("10.0.0.1:1", "10.0.0.2:1");
        assert!(seeds(&[], &[one]).may_found());
        assert!(seeds(&[one, two], &[one]).may_found());
        assert!(!seeds(&[two, one], &[one]).may_found());
        let mut named = seeds(&["host:1", two], &["host:1", one]);
        assert!(!named.may_found());
        named.mark_own("host:1");
        assert!(!named.may_found(), "a name does not belong to one node");
        assert!(named.first_name().is_some());
        assert!(seeds(&["localhost:1"], &["localhost:1"]).may_found());
    }

    #[test]
    fn a_majority_counts_this_node_once() {
        let [one, two, three, four] = ["10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1", "10.0.0.4:1"];
        let agree = |listed: &[&str], agreeing: &[&str]| {
            let agreeing: Vec<SocketAddr> = agreeing.iter().map(|text| text.parse().unwrap()).collect();
            seeds(listed, &[one]).majority(|address| agreeing.contains(&address))
        };
        assert!(agree(&[], &[]) && agree(&[one], &[]));
        assert!(!agree(&[one, two], &[]) && agree(&[one, two], &[two]));
        assert!(!agree(&[one, two, three], &[]) && agree(&[one, two, three], &[three]));
        assert!(
            !agree(&[one, one, two, three, four], &[two]) && agree(&[one, two, three, four], &[two, three])
        );
    }

    #[test]
    fn pauses_double_up_to_the_maximum_and_start_again() {
        let mut rng = RandomSeed::from_number(1).rng();
        let mut list = seeds(&["127.0.0.1:1"], &[]);
        let away = Connectivity { connected: &|_| false, has_members: false };
        let pauses: Vec<u128> = (0..7)
            .map(|_| {
                let (dial, pause) = list.next_dial(0, &mut rng, &away).unwrap();
                assert_eq!(dial.as_deref(), Some("127.0.0.1:1"));
                pause.as_millis()
            })
            .collect();
        let expected = [250, 500, 1000, 2000, 4000, 5000, 5000];
        assert!(
            pauses.iter().zip(expected).all(|(is, base)| (base..=base * 11 / 10).contains(is)),
            "{pauses:?}"
        );
        let there = Connectivity { connected: &|_| true, has_members: true };
        assert_eq!(list.next_dial(0, &mut rng, &there), Some((None, Duration::from_secs(5))));
        assert!(list.next_dial(0, &mut rng, &away).unwrap().1 < Duration::from_millis(300));
        assert_eq!(list.next_dial(1, &mut rng, &away), None);
    }

    #[test]
    fn a_name_is_not_dialled_again_soon_after_a_successful_dial() {
        let mut rng = RandomSeed::from_number(1).rng();
        let mut list = seeds(&["host:1"], &[]);
        let member = Connectivity { connected: &|_| false, has_members: true };
        assert!(list.next_dial(0, &mut rng, &member).unwrap().0.is_some());
        assert!(list.next_dial(0, &mut rng, &member).unwrap().0.is_none());
        list.mark_failed("host:1");
        assert!(list.next_dial(0, &mut rng, &member).unwrap().0.is_some());
    }

    #[test]
    fn a_name_that_no_longer_resolves_is_dialled_rarely() {
        let mut rng = RandomSeed::from_number(1).rng();
        let mut list = seeds(&["host:1"], &[]);
        let member = Connectivity { connected: &|_| false, has_members: true };
        let (mut elapsed, mut dials) = (Duration::ZERO, 0);
        while elapsed < Duration::from_secs(1_000) {
            let (dial, wait) = list.next_dial(0, &mut rng, &member).unwrap();
            dials += usize::from(dial.is_some());
            if dials > 1 {
                list.mark_failed("host:1");
            }
            elapsed += wait;
        }
        assert_eq!(dials, 4);
    }

    const SETTLE: Duration = Duration::from_secs(3);

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(100 + seconds)
    }

    fn addresses(last: &[u8]) -> Vec<SocketAddr> {
        last.iter().map(|last| SocketAddr::from(([10, 0, 0, *last], 7946))).collect()
    }

    fn others(name: &Name, now: Instant, own: u8, expect: usize) -> Option<Vec<SocketAddr>> {
        let own = addresses(&[own]).into_iter().collect();
        name.others(now, &own, SETTLE, expect).map(|(others, _)| others)
    }

    #[test]
    fn the_node_with_the_lowest_address_founds_once_the_name_is_stable() {
        let mut name = Name::default();
        name.update(at(0), &addresses(&[2, 1, 3]), SETTLE);
        assert_eq!(others(&name, at(2), 1, 0), None);
        name.update(at(2), &addresses(&[3, 2, 1]), SETTLE);
        assert_eq!(others(&name, at(3), 1, 0), Some(addresses(&[2, 3])));
        assert_eq!(others(&name, at(3), 2, 0), None);
        assert_eq!(others(&name, at(3), 9, 0), None, "the name does not contain this address");
        assert_eq!(others(&name, at(3), 1, 4), None, "an address is missing");
    }

    #[test]
    fn a_new_address_restarts_the_wait_and_a_missing_one_counts_for_a_while() {
        let mut name = Name::default();
        name.update(at(0), &addresses(&[1]), SETTLE);
        name.update(at(2), &addresses(&[1, 2]), SETTLE);
        assert_eq!(others(&name, at(4), 1, 0), None);
        name.update(at(4), &addresses(&[1]), SETTLE);
        assert_eq!(others(&name, at(5), 1, 0), Some(addresses(&[2])));
        name.update(at(6), &addresses(&[1]), SETTLE);
        assert_eq!(others(&name, at(6), 1, 0), None);
        name.update(at(8), &addresses(&[1]), SETTLE);
        name.update(at(9), &addresses(&[1]), SETTLE);
        assert_eq!(others(&name, at(9), 1, 0), Some(vec![]));
    }

    #[test]
    fn one_slow_lookup_does_not_make_a_name_stable() {
        let mut name = Name::default();
        name.update(at(5), &addresses(&[1]), SETTLE);
        assert_eq!(others(&name, at(10), 1, 0), None);
        name.update(at(11), &addresses(&[1, 2]), SETTLE);
        assert_eq!(others(&name, at(16), 1, 0), None);
        name.update(at(17), &addresses(&[1, 2]), SETTLE);
        assert_eq!(others(&name, at(17), 1, 0), Some(addresses(&[2])));
    }

    #[test]
    fn the_addresses_of_a_name_are_limited() {
        let found: Vec<SocketAddr> = (1..=2000).map(|port| ([10, 0, 0, 1], port).into()).collect();
        let mut name = Name::default();
        name.update(at(0), &found, SETTLE);
        assert_eq!(name.addresses().count(), ADDRESSES_MAX);
    }

    #[test]
    fn no_node_founds_before_the_name_is_resolved() {
        assert_eq!(others(&Name::default(), at(1000), 1, 0), None);
    }
}

//! Wraps foca: collects its requests in lists, and adds a few operations that its protocol does not have.

mod codec;
mod evidence;

use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

use foca::{Config, Foca, Notification, PeriodicParams, State, Timer, TimerToken};
use gritmesh_runtime::{NodeId, NodeInfo, Rng};

use crate::identity::Identity;
use crate::message::{Member, Message};
use crate::options::Options;

pub use codec::{BROADCAST_BYTES_MAX, BROADCAST_KEYS_MAX, MEMBERS_MAX};
pub(crate) use codec::{Broadcasts, Shared, SwimCodec, encode_broadcast};
pub(crate) use evidence::RENEWALS_JUMP_MAX;

pub(crate) type SwimTimer = Timer<Identity>;

/// Foca with its codec and broadcast handler. Every method adds foca's requests to [`Self::requests`].
pub(crate) struct Swim {
    foca: Foca<Identity, SwimCodec, Rng, Broadcasts>,
    shared: Shared,
    /// The number of members for which foca is configured.
    sized_for: usize,
    pub(crate) requests: Requests,
    pub(crate) errors: u64,
}

/// The requests that foca has made and the machine has not handled yet.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    pub(crate) sends: Vec<(NodeId, Vec<u8>)>,
    pub(crate) timers: Vec<(Duration, SwimTimer)>,
    /// Members that may have changed.
    pub(crate) touched: Vec<NodeId>,
    /// Whether foca has renewed this node's identity because the node was declared down.
    pub(crate) rejoined: bool,
    /// The token of foca's current timers. Foca ignores timers with another one.
    token: TimerToken,
}

impl foca::Runtime<Identity> for Requests {
    fn notify(&mut self, notification: Notification<'_, Identity>) {
        match notification {
            Notification::MemberUp(member)
            | Notification::MemberDown(member)
            | Notification::Rename(_, member) => self.touched.push(member.node_id()),
            Notification::Rejoin(_) => self.rejoined = true,
            Notification::Active | Notification::Idle | Notification::Defunct => {}
        }
    }

    fn send_to(&mut self, to: Identity, data: &[u8]) {
        self.sends.push((to.node_id(), Message::Swim(data).encode()));
    }

    fn submit_after(&mut self, event: SwimTimer, after: Duration) {
        match &event {
            Timer::ChangeSuspectToDown { member_id, .. } => self.touched.push(member_id.node_id()),
            Timer::ProbeRandomMember(token) => self.token = *token,
            _ => {}
        }
        self.timers.push((after, event));
    }
}

impl Swim {
    pub(crate) fn new(info: NodeInfo, options: &Options, rng: Rng) -> Self {
        let own = Identity::new(info);
        let shared = Shared::new(own.clone(), options.limits);
        let foca = Foca::with_custom_broadcast(
            own,
            config(options, 1),
            rng,
            SwimCodec(shared.clone()),
            Broadcasts(shared.clone()),
        );
        Self { foca, shared, sized_for: 1, requests: Requests::default(), errors: 0 }
    }

    pub(crate) const fn shared(&self) -> &Shared {
        &self.shared
    }

    pub(crate) const fn own(&self) -> &Identity {
        self.foca.identity()
    }

    /// The number of other active members.
    pub(crate) const fn active_others(&self) -> usize {
        self.foca.num_members()
    }

    /// Every member that foca knows, except this node.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        let own = self.own().node_id();
        self.foca.iter_membership_state().filter(move |member| member.id().node_id() != own)
    }

    /// Reads a packet. Returns `false` if the bytes are not a valid packet.
    pub(crate) fn receive(&mut self, packet: &[u8]) -> bool {
        let result = self.foca.handle_data(packet, &mut self.requests);
        self.after(result)
    }

    /// Forgets a member that is gone.
    pub(crate) fn forget(&mut self, identity: Identity) {
        self.requests.touched.push(identity.node_id());
        self.fire(Timer::RemoveDown(identity));
    }

    pub(crate) fn fire(&mut self, timer: SwimTimer) {
        let result = self.foca.handle_timer(timer, &mut self.requests);
        self.after(result);
    }

    /// Declares a suspected member down, and tells it so. Foca's own timer for that may be void by now, because each
    /// new identity of this node changes the token.
    pub(crate) fn end_suspicion(&mut self, member_id: Identity, incarnation: foca::Incarnation) {
        self.fire(Timer::ChangeSuspectToDown { member_id, incarnation, token: self.requests.token });
    }

    /// Replaces an identity that this node knows only from reports of others with `met`, the identity that the
    /// member itself has sent.
    pub(crate) fn replace(&mut self, reported: &Member, met: Identity) {
        self.apply([Member::new(reported.id().clone(), reported.incarnation(), State::Down)], false);
        self.forget(reported.id().clone());
        self.apply([Member::alive(met)], true);
    }

    /// Applies members that this node did not learn from foca's packets. If `news` is true, foca spreads them by
    /// gossip.
    pub(crate) fn apply(&mut self, members: impl IntoIterator<Item = Member>, news: bool) {
        let touched = &mut self.requests.touched;
        let members: Vec<Member> =
            members.into_iter().inspect(|member| touched.push(member.id().node_id())).collect();
        let result = self.foca.apply_many(members.into_iter(), news, &mut self.requests);
        self.after(result);
    }

    /// Contacts one member, even if it is down. If this node or the member has declared the other down, both
    /// learn of it.
    pub(crate) fn announce(&mut self, to: Identity) {
        let result = self.foca.announce(to, &mut self.requests);
        self.after(result);
    }

    /// Sends news to some members now.
    pub(crate) fn gossip(&mut self) {
        if self.foca.updates_backlog() > 0 {
            let result = self.foca.gossip(&mut self.requests);
            self.after(result);
        }
    }

    /// Adds a broadcast to foca's gossip. Returns `false` if a newer version is known or there is no room.
    pub(crate) fn broadcast(&mut self, key: u64, version: u64, bytes: &[u8]) -> bool {
        match self.foca.add_broadcast(&encode_broadcast(key, version, bytes)) {
            Ok(added) => added,
            Err(error) => self.after(Err(error)),
        }
    }

    /// Switches to another identity of this node.
    pub(crate) fn change(&mut self, identity: Identity) {
        let result = self.foca.change_identity(identity, &mut self.requests);
        self.after(result);
    }

    /// Switches to the leaving identity and declares it down. Foca does nothing after that.
    pub(crate) fn leave(&mut self) {
        self.change(self.own().leaving());
        let result = self.foca.leave_cluster(&mut self.requests);
        self.after(result);
    }

    /// Makes foca continue after a change of this node's identity. Otherwise it would be idle until the next
    /// message arrives.
    pub(crate) fn resume(&mut self) {
        self.shared.lock().own = self.own().clone();
        let result = self.foca.apply_many(std::iter::empty(), false, &mut self.requests);
        self.after(result);
    }

    /// Adapts foca's settings to the number of members.
    pub(crate) fn resize(&mut self, options: &Options) {
        let members = self.active_others() + 1;
        if members != self.sized_for {
            self.sized_for = members;
            let result = self.foca.set_config(config(options, members));
            self.after(result);
        }
    }

    fn after(&mut self, result: Result<(), foca::Error>) -> bool {
        let mut shared = self.shared.lock();
        self.requests.touched.append(&mut shared.touched);
        shared.receiver = None;
        match result {
            Ok(()) => true,
            // The packet contained invalid bytes. Foca has applied only the valid part, if any.
            Err(
                foca::Error::Decode(_)
                | foca::Error::MalformedPacket
                | foca::Error::DataTooBig
                | foca::Error::DataFromOurselves
                | foca::Error::IndirectForOurselves
                | foca::Error::CustomBroadcast(_),
            ) => false,
            Err(
                foca::Error::NotUndead
                | foca::Error::SameIdentity
                | foca::Error::NotConnected
                | foca::Error::IncompleteProbeCycle
                | foca::Error::Encode(_)
                | foca::Error::InvalidConfig,
            ) => {
                self.errors += 1;
                false
            }
        }
    }
}

impl std::fmt::Debug for Swim {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Swim").field("own", self.own()).field("others", &self.active_others()).finish()
    }
}

/// Foca's settings. Its periodic announcements are disabled, because the machine itself contacts members that
/// are down, when that is useful.
fn config(options: &Options, members: usize) -> Config {
    let at_least_one = |count: usize| NonZeroUsize::new(count).unwrap_or(NonZeroUsize::MIN);
    // How often each piece of news is sent. HashiCorp's memberlist and foca use four times the logarithm of
    // the number of members. With less, some members would miss the news.
    let transmissions = 2 + (4.0 * ((members + 1) as f64).log10()).ceil() as u8;
    Config {
        probe_period: options.probe_period,
        probe_rtt: options.probe_timeout,
        num_indirect_probes: at_least_one(options.indirect_probes),
        max_transmissions: NonZeroU8::new(transmissions).unwrap_or(NonZeroU8::MIN),
        // Not used: the machine decides when a suspicion ends.
        suspect_to_down_after: options.suspicion,
        // The machine decides when to forget a member. If this option were set, foca would start another timer each
        // time a member goes down.
        remove_down_after: None,
        max_packet_size: at_least_one(options.limits.packet_bytes),
        notify_down_members: true,
        periodic_announce: None,
        periodic_announce_to_down_members: None,
        periodic_gossip: Some(PeriodicParams {
            frequency: options.gossip_period,
            num_members: at_least_one(options.gossip_fanout),
        }),
    }
}

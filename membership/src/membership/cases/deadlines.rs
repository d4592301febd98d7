//! Cases of exactly when a silent or killed member is declared down, and who learns of it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use foca::State;
use gritmesh_runtime::{Instant, LossReason, NodeId, Seed};
use gritmesh_testkit::pick;

use super::bench::{Bench, CLUSTER, dialled, draw, hello, introduce, observation, packets, quiet, sent};
use crate::identity::Identity;
use crate::message::{Member as SwimMember, Message};
use crate::testing::info;
use crate::testing::world::{address, millis};
use crate::{ClusterEvent, Effect, Event, MemberState, Options};

cases! {
    a_silent_minority_is_declared_down_exactly_on_time,
    a_node_whose_probes_all_fail_waits_longer_but_not_forever,
    a_member_is_probed_through_others_before_it_is_suspected,
    killed_members_are_down_after_two_failed_dials_unless_they_are_the_majority,
    no_time_to_answer_ends_during_a_stall,
    a_suspect_that_sends_anything_is_notified_but_not_too_often,
    a_node_refutes_its_suspicion_or_death_immediately_in_whichever_message,
    a_suspect_that_another_member_has_heard_from_gets_the_full_time_again,
    peers_are_asked_twice_for_a_refutation_before_a_death_in_a_list_is_believed,
    a_list_ends_the_suspicion_only_of_a_member_that_was_never_met,
    a_connected_member_may_answer_a_report_of_its_death_even_after_a_long_silence,
}

/// A node that probes its members, which answer unless they are silent.
struct Prober {
    bench: Bench,
    silent: Vec<u16>,
    /// When each member last answered. A stall of the node does not count as time.
    heard: BTreeMap<u16, Instant>,
    /// All effects since the last change of `silent`, with their times.
    effects: Vec<(Instant, Effect)>,
}

impl Prober {
    fn new(seed: &Seed, others: u16, options: Options) -> Self {
        let bench = Bench::member_with_options(seed, others, options);
        let heard = (2..2 + others).map(|number| (number, bench.now)).collect();
        Self { bench, silent: Vec::new(), heard, effects: Vec::new() }
    }

    fn run(&mut self, duration: Duration) {
        let end = self.bench.now + duration;
        while let Some(due) = self.bench.machine.next_deadline().filter(|due| *due <= end) {
            self.bench.now = due.max(self.bench.now);
            let (now, effects) = (self.bench.now, self.bench.handle_tick());
            for (to, header) in packets(&effects) {
                let foca::Message::Ping(probe) = header.message else { continue };
                let found = self.heard.keys().copied().find(|number| info(*number).node_id == to);
                if let Some(number) = found.filter(|number| !self.silent.contains(number)) {
                    self.heard.insert(number, now);
                    let own = self.bench.identity();
                    self.bench.receive_packet(number, own, foca::Message::Ack(probe));
                }
            }
            self.effects.extend(effects.into_iter().map(|effect| (now, effect)));
        }
        self.bench.now = end;
    }

    fn stall(&mut self, late: Duration) {
        self.bench.now = self.bench.machine.next_deadline().expect("a member has periodic work") + late;
        self.heard.values_mut().for_each(|heard| *heard += late);
    }

    fn silence(&mut self, numbers: Vec<u16>) {
        self.silent = numbers;
        self.effects.clear();
    }

    fn time_of(&self, event: ClusterEvent) -> Instant {
        let wanted = Effect::Notify(event);
        let found = self.effects.iter().find(|(_, effect)| *effect == wanted);
        found.unwrap_or_else(|| panic!("{wanted:?} is missing")).0
    }

    /// The receivers of one kind of message at this time.
    fn receivers(&self, time: Instant, is_wanted: impl Fn(&Message<'_>) -> bool) -> BTreeSet<NodeId> {
        let effects: Vec<Effect> =
            self.effects.iter().filter(|(at, _)| *at == time).map(|(_, effect)| effect.clone()).collect();
        sent(&effects).into_iter().filter(|(_, message)| is_wanted(message)).map(|(to, _)| to).collect()
    }

    /// Checks the suspicion and the death of a silent member.
    fn check_death(&self, number: u16, options: &Options) {
        let (node, is_small) = (info(number).node_id, options.limits.small_members > 0);
        let suspected = self.time_of(ClusterEvent::NodeUnreachable(info(number)));
        let died = self.time_of(ClusterEvent::NodeDown(info(number)));
        let due = match is_small {
            true => (self.heard[&number] + options.detection).max(suspected + options.suspicion_min),
            false => (suspected + options.suspicion).max(self.heard[&number] + options.suspicion_min),
        };
        assert_eq!(died, due, "the death of node {number}, which is suspected at {suspected}");
        let record = |state| observation(SwimMember::new(Identity::new(info(number)), 0, state));
        let notified = self.receivers(suspected, |message| *message == record(State::Suspect));
        assert!(notified.contains(&node), "the suspect is not notified");
        let aged = self.receivers(
            suspected,
            |message| matches!(message, Message::Heard { node: of, .. } if *of == node),
        );
        let told = self.receivers(died, |message| *message == record(State::Down));
        for other in self.heard.keys().filter(|other| !self.silent.contains(other)) {
            let is_alive = self.bench.state(*other) == Some(MemberState::Alive);
            let id = info(*other).node_id;
            assert!(!is_alive || aged.contains(&id) == is_small, "whether node {other} gets the age");
            assert!(!is_alive || told.contains(&id), "node {other} does not get the news of the death");
        }
    }
}

fn a_silent_minority_is_declared_down_exactly_on_time(seed: &Seed) {
    let (mut rng, mut options) = (seed.rng(), Options::default());
    if rng.chance(0.3) {
        options.limits.small_members = 0;
    }
    // The silent members stay a minority until the last of them is down.
    let silent = draw(&mut rng, 1, 3);
    let others = 3 * silent - 1 + draw(&mut rng, 0, 3);
    let mut prober = Prober::new(seed, others, options.clone());
    prober.run(millis(rng.below(4_000)));
    if rng.chance(0.4) {
        prober.stall(millis(300 + rng.below(5_000)));
    }
    // The second failure comes when the first one no longer casts doubt on the node's own network.
    for wave in [(2..2 + silent).collect::<Vec<u16>>(), vec![2 + silent]] {
        prober.silence(wave.clone());
        prober.run(Duration::from_secs(13));
        wave.iter().for_each(|number| prober.check_death(*number, &options));
    }
    assert_eq!(prober.bench.machine.view().active().count(), usize::from(others - silent));
}

fn a_node_whose_probes_all_fail_waits_longer_but_not_forever(seed: &Seed) {
    let others = draw(&mut seed.rng(), 2, 4);
    // A large cluster times its suspicions in another way.
    let mut large = Options::default();
    large.limits.small_members = 0;
    for options in [Options::default(), large] {
        let mut prober = Prober::new(seed, others, options);
        prober.silence((2..2 + others).collect());
        prober.run(millis(2_200));
        assert_eq!(prober.bench.machine.view().active().count(), usize::from(others) + 1);
        prober.run(Duration::from_secs(20));
        assert_eq!(prober.bench.machine.view().active().count(), 1);
    }
}

fn a_member_is_probed_through_others_before_it_is_suspected(seed: &Seed) {
    let (others, options) = (draw(&mut seed.rng(), 2, 6), Options::default());
    let mut bench = Bench::member(seed, others);
    let requests = |effects: &[Effect]| {
        packets(effects).iter().filter(|(_, it)| matches!(it.message, foca::Message::PingReq { .. })).count()
    };
    assert_eq!(requests(&bench.advance(options.probe_period + options.probe_timeout - millis(1))), 0);
    assert_eq!(requests(&bench.advance(millis(1))), options.indirect_probes.min(usize::from(others) - 1));
}

fn killed_members_are_down_after_two_failed_dials_unless_they_are_the_majority(seed: &Seed) {
    let mut rng = seed.rng();
    let others: u16 = pick(&mut rng, &[1, 1, 2, 3, 4, 5, 6]);
    let killed = draw(&mut rng, 1, (others / 2 + 1).min(others));
    let mut bench = Bench::without_probes(seed, others);
    if rng.chance(0.5) {
        // An earlier reset must neither count nor shorten the time for the dials.
        bench.handle(Event::Lost { peer: info(2).node_id, reason: LossReason::Reset });
        bench.handle(Event::DialFailed { address: &address(2) });
        bench.connect(2);
        bench.advance(millis(200 + rng.below(800)));
    }
    let reasons = [
        LossReason::Reset,
        LossReason::Reset,
        LossReason::Closed,
        LossReason::Unreachable,
        LossReason::Local,
    ];
    let reason = pick(&mut rng, &reasons);
    let is_sign = matches!(reason, LossReason::Reset | LossReason::Closed);
    let mut effects = Vec::new();
    for number in 2..2 + killed {
        effects.extend(bench.handle(Event::Lost { peer: info(number).node_id, reason }));
    }
    bench.advance(millis(rng.below(700)));
    for _ in 0..2 {
        assert_eq!(
            dialled(&effects).len(),
            if is_sign { usize::from(killed) } else { 0 },
            "after {reason:?}"
        );
        assert_eq!(bench.machine.view().active().count(), usize::from(others) + 1);
        for number in 2..2 + killed {
            bench.handle(Event::DialFailed { address: &address(number) });
        }
        effects = bench.advance(quiet().redial_after);
    }
    let is_proven = is_sign && (killed == 1 || 2 * killed <= others);
    let expected = Some(if is_proven { MemberState::Down } else { MemberState::Alive });
    for number in 2..2 + killed {
        assert_eq!(bench.state(number), expected, "{killed} of {others} are lost by {reason:?}");
    }
}

fn no_time_to_answer_ends_during_a_stall(seed: &Seed) {
    let (mut rng, mut bench) = (seed.rng(), Bench::without_probes(seed, 3));
    let (dead, kind) = (SwimMember::down(Identity::new(info(3))), rng.below(3));
    let (number, report) = match kind {
        0 => (3, observation(dead)),
        1 => (3, Message::Members { members: vec![dead], last: true }),
        _ => (9, observation(SwimMember::alive(Identity::new(info(9))))),
    };
    bench.receive(2, &report);
    bench.advance(millis(rng.below(250)));
    let before = bench.state(number);
    bench.now += millis(500 + rng.below(10_000));
    if rng.chance(0.5) {
        bench.receive(4, &Message::TypesRequest);
    }
    bench.handle_tick();
    bench.advance(quiet().stall_grace / 2);
    assert_eq!(bench.state(number), before, "the node decides before it reads the queued answers");
    let answers = rng.chance(0.5);
    if answers {
        bench.connect(number);
        bench.receive(number, &observation(SwimMember::new(Identity::new(info(number)), 1, State::Alive)));
    }
    bench.advance(Duration::from_secs(5));
    assert_eq!(bench.state(number), Some(if answers { MemberState::Alive } else { MemberState::Down }));
}

fn a_suspect_that_sends_anything_is_notified_but_not_too_often(seed: &Seed) {
    let (mut rng, mut bench) = (seed.rng(), Bench::without_probes(seed, 2));
    let suspicion = observation(SwimMember::new(Identity::new(info(3)), 0, State::Suspect));
    bench.receive(2, &suspicion);
    for _ in 0..3 {
        bench.advance(millis(100 + rng.below(100)));
        let effects = match rng.below(3) {
            0 => bench.handle(Event::Connected(&hello(3, Some(CLUSTER)))),
            1 => bench.receive(3, &introduce(info(3))),
            _ => bench.receive(3, &Message::TypesRequest),
        };
        let notice = (info(3).node_id, suspicion.clone());
        assert!(sent(&effects).contains(&notice), "the suspect is not notified");
        assert!(!sent(&bench.receive(3, &Message::TypesRequest)).contains(&notice), "it is notified twice");
    }
    // A notification may get lost, so frequent messages must not postpone the next one.
    let mut notified = bench.now;
    for _ in 0..8 {
        bench.advance(millis(15 + rng.below(45)));
        let (effects, pause) = (bench.receive(3, &Message::TypesRequest), bench.now - notified);
        let is_notified = sent(&effects).contains(&(info(3).node_id, suspicion.clone()));
        assert_eq!(is_notified, pause >= millis(100), "whether it is notified again after {pause:?}");
        if is_notified {
            notified = bench.now;
        }
    }
}

fn a_node_refutes_its_suspicion_or_death_immediately_in_whichever_message(seed: &Seed) {
    let (mut rng, mut bench) = (seed.rng(), Bench::without_probes(seed, 3));
    bench.advance(Duration::from_secs(3) + millis(rng.below(200)));
    let (own, state) = (bench.identity(), pick(&mut rng, &[State::Suspect, State::Down]));
    let member = SwimMember::new(own.clone(), 0, state);
    let report = match rng.below(3) {
        0 => observation(member),
        1 => Message::Members { members: vec![member], last: true },
        _ => Message::Forward { member },
    };
    let mut effects = bench.receive(2, &report);
    effects.extend(bench.advance(millis(10)));
    let refutes = |header: &foca::Header<Identity>| header.src_incarnation > 0 || header.src.renewals() > 0;
    assert!(packets(&effects).iter().any(|(_, header)| refutes(header)), "{report:?} is not refuted");
    let renewed = bench.identity();
    assert_eq!(renewed != own, state == State::Down, "whether the node takes a new identity");
    bench.receive(3, &report);
    assert_eq!(bench.identity(), renewed, "an outdated report changes the identity");
}

fn a_suspect_that_another_member_has_heard_from_gets_the_full_time_again(seed: &Seed) {
    let (mut rng, mut options) = (seed.rng(), Options::default());
    if rng.chance(0.6) {
        options.limits.small_members = 0;
    }
    let mut prober = Prober::new(seed, draw(&mut rng, 2, 5), options.clone());
    prober.run(millis(rng.below(2_000)));
    prober.silence(vec![2]);
    let is_suspected = (0..500).any(|_| {
        prober.run(millis(10));
        prober.bench.state(2) == Some(MemberState::Unreachable)
    });
    assert!(is_suspected, "a silent member is not suspected");
    for _ in 0..draw(&mut rng, 1, 10) {
        prober.run(millis(100 + rng.below(300)));
        let age_ms = rng.below(100);
        prober.bench.receive(3, &Message::Heard { node: info(2).node_id, age_ms });
        let heard = Instant::ZERO + (prober.bench.now - Instant::ZERO - millis(age_ms));
        prober.heard.insert(2, heard);
    }
    prober.run(Duration::from_secs(3));
    prober.check_death(2, &options);
}

fn peers_are_asked_twice_for_a_refutation_before_a_death_in_a_list_is_believed(seed: &Seed) {
    let mut rng = seed.rng();
    let others = draw(&mut rng, 2, 7);
    let (mut bench, identity) = (Bench::without_probes(seed, others), Identity::new(info(3)));
    let members = vec![SwimMember::down(identity.clone()); usize::from(draw(&mut rng, 1, 3))];
    bench.receive(2, &Message::Members { members, last: true });
    let refutes = rng.chance(0.3);
    if refutes {
        bench.receive(2, &observation(SwimMember::new(identity.clone(), 1, State::Alive)));
    }
    let question = Message::Forward { member: SwimMember::new(identity, 0, State::Suspect) };
    let effects = bench.advance(quiet().suspicion - millis(1));
    let asked: Vec<NodeId> =
        sent(&effects).into_iter().filter(|(_, it)| *it == question).map(|(to, _)| to).collect();
    let expected = if refutes { 0 } else { 2 * usize::from(others - 1).min(3) };
    assert!(asked.len() == expected && !asked.contains(&info(3).node_id), "it asks {asked:?}");
    assert!(bench.seen(3).state.is_active(), "the member is declared down early");
    let effects = bench.advance(millis(1));
    assert_eq!(bench.seen(3).state.is_active(), refutes);
    let news = (info(2).node_id, observation(SwimMember::down(Identity::new(info(3)))));
    assert_eq!(sent(&effects).contains(&news), !refutes, "whether the others get the news");
}

fn a_list_ends_the_suspicion_only_of_a_member_that_was_never_met(seed: &Seed) {
    let (mut bench, identity) = (Bench::without_probes(seed, 2), Identity::new(info(9)));
    bench.receive(2, &observation(SwimMember::alive(identity.clone())));
    let is_met = seed.rng().chance(0.5);
    if is_met {
        bench.connect(9);
        bench.lose(9);
    }
    bench.receive(2, &observation(SwimMember::new(identity.clone(), 0, State::Suspect)));
    bench.receive(3, &Message::Members { members: vec![SwimMember::down(identity)], last: true });
    assert_eq!(bench.state(9), Some(if is_met { MemberState::Unreachable } else { MemberState::Down }));
}

fn a_connected_member_may_answer_a_report_of_its_death_even_after_a_long_silence(seed: &Seed) {
    let (mut rng, mut bench) = (seed.rng(), Bench::without_probes(seed, 2));
    bench.advance(millis(rng.below(5_000)));
    bench.receive(3, &Message::TypesRequest);
    let silence: u64 = pick(&mut rng, &[0, 600, 1_100, 1_300, 4_000]);
    bench.advance(millis(silence));
    let identity = Identity::new(info(3));
    let last = if rng.chance(0.5) { identity.leaving() } else { identity };
    bench.receive(2, &observation(SwimMember::down(last)));
    assert!(bench.seen(3).state.is_active(), "after a silence of {silence} ms");
    // Further reports must not prolong the time to answer.
    for _ in 0..3 {
        bench.receive(2, &observation(SwimMember::down(Identity::new(info(3)).leaving())));
        bench.advance(millis(100));
    }
    assert_eq!(bench.state(3), Some(MemberState::Left));
}

//! Cases of the bytes that nodes exchange: valid ones arrive unchanged, and invalid ones are refused.

use foca::{Codec, State};
use gritmesh_runtime::{ClusterId, Rng, Seed};
use gritmesh_testkit::pick;

use super::bench::{Bench, introduce, packets};
use crate::identity::Identity;
use crate::message::{Member as SwimMember, Message, read_member};
use crate::testing::info;
use crate::wire::Reader;
use crate::{LABEL_BYTES_MAX, MemberState, MembershipLimits, Options, Start, swim};

cases! {
    a_message_has_exactly_one_encoding,
    a_header_arrives_unchanged_and_only_answers_to_this_node_count,
    a_record_that_is_withheld_from_its_member_accuses_nobody,
    a_record_is_withheld_only_within_a_packet_to_its_member,
    a_node_starts_only_with_labels_that_its_peers_can_read,
    a_rejected_report_does_not_affect_the_rest_of_its_packet,
}

fn some_member(rng: &mut Rng, number: u16) -> SwimMember {
    let identity = Identity::new(info(number));
    let identity = if rng.chance(0.3) { identity.leaving() } else { identity };
    let incarnation = pick(rng, &[0, 127, 128, u16::MAX]);
    SwimMember::new(identity, incarnation, pick(rng, &[State::Alive, State::Suspect, State::Down]))
}

fn codec_of(number: u16) -> swim::SwimCodec {
    swim::SwimCodec(swim::Shared::new(Identity::new(info(number)), MembershipLimits::PRODUCTION))
}

fn a_message_has_exactly_one_encoding(seed: &Seed) {
    let rng = &mut seed.rng();
    let cluster = rng.chance(0.5).then_some(ClusterId([3; 16]));
    let messages = [
        Message::Introduce { cluster, asks: rng.chance(0.5), member: some_member(rng, 1) },
        Message::Members { members: vec![some_member(rng, 1), some_member(rng, 2)], last: rng.chance(0.5) },
        Message::Observation { members: vec![some_member(rng, 1)] },
        Message::Forward { member: some_member(rng, 1) },
        Message::Digest(rng.next_u64()),
        Message::Types(vec!["a".into(), "ü".into()]),
        Message::Heard { node: info(1).node_id, age_ms: pick(rng, &[0, 127, 128, 1 << 14, u64::MAX]) },
    ];
    for message in messages {
        let bytes = message.encode();
        assert_eq!(Message::decode(&bytes), Ok(message));
        assert!(Message::decode(&[&bytes[..], &[0][..]].concat()).is_err(), "a longer message is valid");
        for at in 0..bytes.len() {
            assert!(Message::decode(&bytes[..at]).is_err(), "a part of {bytes:?} is valid");
            let mut damaged = bytes.clone();
            damaged[at] = pick(rng, &[0, 2, 3, 0x7f, 0x80, 0xff]);
            if let Ok(other) = Message::decode(&damaged) {
                assert_eq!(other.encode(), damaged, "invalid bytes are read as {other:?}");
            }
        }
    }
}

fn a_header_arrives_unchanged_and_only_answers_to_this_node_count(seed: &Seed) {
    use foca::Message as Kind;
    let rng = &mut seed.rng();
    let (third, probe_number) = (Identity::new(info(3)), pick(rng, &[0, 1, 200]));
    let (sender, origin) = (info(2).node_id, info(3).node_id);
    for (message, answer) in [
        (Kind::Ping(probe_number), None),
        (Kind::Ack(probe_number), Some((sender, None))),
        (Kind::PingReq { target: third.clone(), probe_number }, None),
        (Kind::IndirectPing { origin: third.clone(), probe_number }, None),
        (Kind::IndirectAck { target: third.clone(), probe_number }, None),
        (Kind::ForwardedAck { origin: third, probe_number }, Some((origin, Some(sender)))),
        (Kind::Announce, None),
        (Kind::Feed, None),
        (Kind::Gossip, None),
        (Kind::Broadcast, None),
        (Kind::TurnUndead, None),
    ] {
        let (own, is_current) = (Identity::new(info(1)), rng.chance(0.7));
        let dst = if is_current { own.clone() } else { own.leaving() };
        let src_incarnation = pick(rng, &[0, 300]);
        let header = foca::Header { src: Identity::new(info(2)), src_incarnation, dst, message };
        let (mut packet, mut receiver) = (Vec::new(), codec_of(1));
        codec_of(2).encode_header(&header, &mut packet).expect("the header is valid");
        receiver.0.lock().sender = sender;
        let read = receiver.decode_header(&packet[..]).expect("the header is valid");
        assert_eq!(
            (read.src, read.src_incarnation, read.message),
            (header.src, src_incarnation, header.message)
        );
        assert_eq!(read.dst == own, is_current, "whether a packet is addressed to the current identity");
        assert_eq!(receiver.0.lock().answers.pop(), answer.filter(|_| is_current));
    }
}

fn a_node_starts_only_with_labels_that_its_peers_can_read(seed: &Seed) {
    let rng = &mut seed.rng();
    for (letter, excess) in ["n", "ü", "€"].into_iter().flat_map(|letter| [(letter, 0), (letter, 1)]) {
        let mut info = info(1);
        let label = if rng.chance(0.5) { &mut info.name } else { &mut info.zone };
        *label = letter.repeat(LABEL_BYTES_MAX / letter.len() + excess);
        let start = Start { info, types: vec![], cluster: None, seeds: vec![], own_addresses: vec![] };
        assert_eq!(start.validate().is_ok(), excess == 0, "whether {:?} may start", start.info);
        if excess == 0 {
            let message = introduce(start.info);
            let bytes = message.encode();
            assert_eq!(Message::decode(&bytes), Ok(message));
        }
    }
}

fn a_rejected_report_does_not_affect_the_rest_of_its_packet(seed: &Seed) {
    let (mut rng, mut bench) = (seed.rng(), Bench::without_probes(seed, 3));
    let rejected = SwimMember::new(Identity::new(info(9)), 0, pick(&mut rng, &[State::Suspect, State::Down]));
    let mut reports = [rejected, SwimMember::new(Identity::new(info(3)), 0, State::Suspect)];
    rng.shuffle(&mut reports);
    let (src, dst) = (Identity::new(info(2)), bench.identity());
    let header = foca::Header { src, src_incarnation: 0, dst, message: foca::Message::Ping(5) };
    let (mut codec, mut packet) = (codec_of(2), Vec::new());
    codec.encode_header(&header, &mut packet).expect("the header is valid");
    // Foca puts the number of the reports before them.
    packet.extend(2_u16.to_be_bytes());
    for report in &reports {
        codec.encode_member(report, &mut packet).expect("the record is valid");
    }
    let answers = packets(&bench.receive(2, &Message::Swim(&packet)));
    assert!(answers.iter().any(|(_, it)| it.message == foca::Message::Ack(5)), "the probe is not answered");
    assert_eq!([bench.state(3), bench.state(9)], [Some(MemberState::Unreachable), None]);
    assert_eq!(bench.machine.counters().malformed, 0);
}

/// Between packets, foca encodes news for its backlog. They are for all members, and not only for the last receiver.
fn a_record_is_withheld_only_within_a_packet_to_its_member(seed: &Seed) {
    let member = some_member(&mut seed.rng(), 2);
    let mut node = swim::Swim::new(info(1), &Options::default(), seed.child("node").rng());
    node.shared().lock().evidence.unverified.insert(info(2).node_id, info(2).incarnation);
    node.announce(Identity::new(info(2)));
    assert!(!node.requests.sends.is_empty(), "the member is not contacted");
    let mut record = Vec::new();
    swim::SwimCodec(node.shared().clone()).encode_member(&member, &mut record).expect("the record is valid");
    assert_eq!(read_member(&mut Reader::new(&record), |_| None), Ok(member));
}

/// A node does not tell a member what only others have reported about it.
fn a_record_that_is_withheld_from_its_member_accuses_nobody(seed: &Seed) {
    let rng = &mut seed.rng();
    for (receiver, is_unverified) in [(2, true), (2, false), (3, true)] {
        let (member, mut codec) = (some_member(rng, 2), codec_of(1));
        if is_unverified {
            codec.0.lock().evidence.unverified.insert(info(2).node_id, info(2).incarnation);
        }
        let (src, dst) = (Identity::new(info(1)), Identity::new(info(receiver)));
        let header = foca::Header { src, src_incarnation: 0, dst, message: foca::Message::Gossip };
        let (mut start, mut record) = (Vec::new(), Vec::new());
        codec.encode_header(&header, &mut start).expect("the header is valid");
        codec.encode_member(&member, &mut record).expect("the record is valid");
        let expected = if receiver == 2 && is_unverified { SwimMember::alive(header.src) } else { member };
        assert_eq!(read_member(&mut Reader::new(&record), |_| None), Ok(expected));
    }
}

//! A simulated world for the envelopes between nodes: the receiver must read exactly what the sender has meant.
//!
//! **Problem.** A cluster sends only a few of the possible values, and seldom notices that one has changed a little.
//!
//! **Design.** The world draws values of all sizes, and compares them before and after their way over the wire.

use std::fmt::Debug;
use std::time::Duration;

use gritmesh_actor::{Caller, Chain, Header, InvocationSource, Principal};
use gritmesh_runtime::frame::{self, FRAME_BYTES_MAX};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Instant, Rng, Seed};
use gritmesh_shard::outside_origin;
use gritmesh_store::ObjectId;
use gritmesh_store::exchange::{Answer, Holding};
use gritmesh_testkit::{Checked, pick, require};
use rkyv::rancor;

use crate::admin::{ActorCommand, ActorQuery, ActorRequest, is_administrative, released_call};
use crate::engine::slot::slot;
use crate::node::received::read_cause;
use crate::requests::{NodeAnswer, NodeRefusal, NodeRequestError};
use crate::wire::{
    self, ArchivedWireMessage, Bulk, Call, LogMessages, Reply, ShardLocation, WireMessage, held_from,
    refused_for, sender,
};

/// Runs the world of one seed.
///
/// # Errors
/// If a value changes on its way.
pub fn play(seed: u64) -> Result<(), String> {
    let rng = &mut Seed::from_number(seed).rng();
    for _ in 0..8 {
        check_administration(rng)?;
        check_call(rng)?;
    }
    check_answers_about_pieces(rng)?;
    check_large_answer(rng)?;
    check_log_messages(rng)
}

/// Frames that answer all of the first calls of a node's incarnation: with a redirect, or else with the failure
/// [`FailureCode::TooLarge`]. The first frame is malformed.
pub fn forged_answers(incarnation: u64, redirects: bool) -> Vec<u8> {
    let mut frames = Vec::new();
    frame::append(&mut frames, &[0xff; 3]);
    let location = ShardLocation { shard: 0, term: 0, epoch: 0, leader: None, node: None };
    for number in 0..256_u32 {
        let slot = slot((number % 4) as u8, 1 + number / 16, number / 4 % 4);
        let failure = Failure::new(FailureCode::TooLarge, "forged");
        let answer = match redirects {
            true => WireMessage::Redirect { slot, incarnation, location },
            false => WireMessage::Reply(Reply::failed(slot, incarnation, failure)),
        };
        frame::append(&mut frames, &answer.to_bytes(0));
    }
    frames
}

/// A frame with a message that has this number among the calls of a node's incarnation. It names an engine that no node
/// has, so it does not disturb the numbers of real calls. It has been sent `hops` times.
pub fn forged_message(
    (incarnation, number): (u64, u64),
    hops: u8,
    to: &ActorAddress,
    method: &str,
    arguments: &[u8],
) -> Vec<u8> {
    let origin = InvocationSource::Call;
    let call = Call {
        slot: 0,
        incarnation,
        number,
        engine: u8::MAX,
        token: to.token().0,
        shard: 0,
        term: 0,
        epoch: 0,
        key: to.as_key(),
        method,
        arguments,
        chain: Vec::new(),
        timeout_us: 10_000_000,
        one_way: true,
        hops,
        relayed: false,
        origin: (&origin).into(),
    };
    let mut frames = Vec::new();
    frame::append(&mut frames, &WireMessage::Call(call).to_bytes(0));
    frames
}

fn same<T: Debug + PartialEq>(read: &T, sent: &T) -> Checked {
    require(read == sent, || format!("{sent:?} arrives as {read:?}"))
}

/// A number of any magnitude.
fn number(rng: &mut Rng) -> u64 {
    let any = rng.next_u64() >> rng.below(64);
    pick(rng, &[0, 1, 2, any, any, any, u64::MAX])
}

fn text(rng: &mut Rng) -> String {
    format!(" Ab{}", "é/".repeat(pick(rng, &[0, 1, 120])))
}

fn address(rng: &mut Rng) -> ActorAddress {
    let (tenant, actor_type) = (pick(rng, &["default", "acme"]), pick(rng, &["order", "outside"]));
    let id = format!("A{}", "b".repeat(pick(rng, &[0, 7, 250])));
    ActorAddress::in_tenant(tenant, actor_type, &id).expect("the address is valid")
}

fn hash<const N: usize>(rng: &mut Rng) -> [u8; N] {
    let (mut bytes, zeros) = ([0_u8; N], rng.below(2) as usize);
    rng.fill(&mut bytes[zeros..]);
    bytes
}

fn check_administration(rng: &mut Rng) -> Checked {
    let (actor, id, sequence) = (address(rng), ObjectId::from_bytes(hash(rng)), number(rng));
    let (sender, step) = (rng.chance(0.5).then(|| actor.clone()), rng.chance(0.5).then_some(id));
    let queries = [
        ActorQuery::Log { from: step, limit: sequence as usize },
        ActorQuery::Show { step },
        ActorQuery::Verify { limit: rng.chance(0.5).then_some(sequence) },
        ActorQuery::Letters,
        ActorQuery::Letter { sender: sender.clone(), number: sequence },
        ActorQuery::Outbox,
        ActorQuery::Waits { receiver: actor.clone(), sequence },
        ActorQuery::Paused,
        ActorQuery::Sent { id },
    ];
    let arguments = vec![0x90; pick(rng, &[0, 1, 300])].into();
    let commands = [
        ActorCommand::Pause { reason: text(rng) },
        ActorCommand::Resume,
        ActorCommand::DropLetter { sender: sender.clone(), sequence },
        ActorCommand::Skip { sender, sequence },
        ActorCommand::Send { key: text(rng), delay_ms: sequence, method: text(rng), arguments },
    ];
    let mut calls = vec![(released_call(&actor), ActorRequest::Released(actor))];
    calls.extend(queries.map(|query| (query.to_call(), ActorRequest::Query(query))));
    calls.extend(commands.map(|command| (command.to_call(), ActorRequest::Command(command))));
    for ((method, arguments), request) in calls {
        require(is_administrative(method), || format!("`{method}` would reach the actor"))?;
        same(&ActorRequest::read(method, arguments), &Ok(request))?;
    }
    // Nodes of other releases rely on these codes.
    let code = |method| ActorRequest::read(method, vec![9, 0, 0, 0, 0]).err().map(|failure| failure.code);
    let expected = [FailureCode::UnknownMethod, FailureCode::BadArguments, FailureCode::BadArguments];
    same(&["$newer", "$send", "$skip"].map(code), &expected.map(Some))
}

fn draw_origin(rng: &mut Rng) -> InvocationSource {
    let refusals = number(rng) as u32;
    match rng.below(5) {
        0 => InvocationSource::Call,
        1 | 2 => {
            let request = rng.chance(0.7).then(|| hash(rng));
            InvocationSource::Keyed { key: text(rng).as_bytes().into(), request }
        }
        3 => {
            outside_origin(format!("\0{:016x}key", number(rng)).into(), refusals).expect("the name is valid")
        }
        _ => InvocationSource::Message {
            from: address(rng),
            sequence: number(rng),
            id: hash(rng),
            refusals,
            held_from: number(rng).max(1),
            log_index: number(rng),
            arguments: None,
        },
    }
}

/// A call keeps its caller and its origin, whichever prefixes it has.
fn check_call(rng: &mut Rng) -> Checked {
    let caller = match rng.below(4) {
        0 => Caller::Node,
        1 => Caller::Outside,
        2 => Caller::of_client("Ann@example.org".parse::<Principal>().ok()),
        _ => Caller::Actor(address(rng)),
    };
    let header = Header::new(address(rng), "add".into(), Instant::ZERO);
    let links: Vec<ActorAddress> = (0..pick(rng, &[0, 0, 1, 3])).map(|_| address(rng)).collect();
    let chain = if links.is_empty() { Chain::sent_by(caller) } else { links.iter().cloned().collect() };
    let header = header.with_chain(chain).with_origin(draw_origin(rng));
    // A delivery has no waiting callers, whatever was drawn.
    let (is_delivery, links) = (header.origin.is_delivery(), header.chain.to_vec());
    let refused = Duration::from_millis(if is_delivery { number(rng) } else { 0 });
    let first = if refused.is_zero() { sender::prefix(&header) } else { refused_for::prefix(refused) };
    let call = Call {
        slot: 0,
        incarnation: 1,
        number: 1,
        engine: 0,
        token: 0,
        shard: 0,
        term: 1,
        epoch: 1,
        key: header.address.as_key(),
        method: "add",
        arguments: &[0x90],
        chain: links.iter().map(ActorAddress::as_key).collect(),
        timeout_us: 1,
        one_way: false,
        hops: 0,
        relayed: false,
        origin: (&header.origin).into(),
    };
    let body =
        WireMessage::Call(call).to_bytes_behind(&[first, held_from::prefix(&header.origin)].concat(), 0);
    let Ok(ArchivedWireMessage::Call(call)) = WireMessage::access(&body) else {
        return Err(format!("a call with the origin {:?} cannot be read", header.origin));
    };
    let (chain, origin) = read_cause(call, &body).map_err(|failure| failure.to_string())?;
    same(&(&origin, refused_for::read(&body)), &(&header.origin, refused))?;
    // The origin of a delivery already names its sender.
    let caller = header.chain.sender().map(|caller| if is_delivery { Caller::Node } else { caller.clone() });
    same(&(chain.sender(), chain.len()), &(caller.as_ref(), links.len()))
}

/// The answer to a request always fits into a frame. It becomes a refusal only if it would not.
fn check_large_answer(rng: &mut Rng) -> Checked {
    let (number, incarnation) = (number(rng), number(rng));
    let envelope = |bytes: usize| {
        let result = Ok(NodeAnswer::Deployments(vec![0; bytes]));
        wire::Answer { number, incarnation, result }.into_envelope()
    };
    let room = FRAME_BYTES_MAX - envelope(0).len();
    let any = rng.below(100_000) as usize;
    let bytes = pick(rng, &[any, any, any, room, room + 1, room + 1 + any]);
    let body = envelope(bytes);
    require(body.len() <= FRAME_BYTES_MAX, || format!("an answer of {bytes} bytes fits into no frame"))?;
    let Ok(ArchivedWireMessage::Answer(read)) = WireMessage::access(&body) else {
        return Err(format!("an answer of {bytes} bytes cannot be read"));
    };
    let found = (read.number.to_native(), read.incarnation.to_native(), read.result.is_ok());
    same(&found, &(number, incarnation, bytes <= room))?;
    let read = rkyv::deserialize::<wire::Answer, rancor::Error>(read).map_err(|error| error.to_string())?;
    read.result.err().map_or(Ok(()), check_blame)
}

/// The operator learns that a node has not answered if its answer is too large. All other refusals stay refusals, even
/// if they quote such an answer. Nodes of other releases rely on the beginning of the text.
fn check_blame(too_large: NodeRefusal) -> Checked {
    let error = |refusal| NodeRequestError::of_refusal("n1".to_owned(), refusal);
    let text = error(too_large).to_string();
    require(text.starts_with("node n1 did not answer: its answer is too large"), || {
        format!("an answer that fits into no frame is reported as `{text}`")
    })?;
    for refusal in [NodeRefusal::Busy, NodeRefusal::Malformed { detail: text }] {
        same(&error(refusal.clone()), &NodeRequestError::Refused { name: "n1".to_owned(), refusal })?;
    }
    Ok(())
}

fn check_answers_about_pieces(rng: &mut Rng) -> Checked {
    let holdings = (0..6).map(|_| pick(rng, &[Holding::Has, Holding::Lacks, Holding::Expects])).collect();
    for sent in [Answer::Stored, Answer::Offered(holdings), Answer::Missing, Answer::Full, Answer::Busy] {
        let bytes = Bulk::Tell { number: 1, answer: Box::new((&sent).into()) }.to_bytes();
        let Ok(Bulk::Tell { answer, .. }) = Bulk::from_bytes(&bytes) else {
            return Err(format!("{sent:?} cannot be read"));
        };
        same(&Answer::from(*answer), &sent)?;
    }
    Ok(())
}

/// Raft messages arrive in order, in envelopes that fit into frames. Each envelope says whether the disk is full.
fn check_log_messages(rng: &mut Rng) -> Checked {
    const SHARED_BYTES: usize = 512 * 1024;
    let large = pick(rng, &[300_000, SHARED_BYTES, FRAME_BYTES_MAX - 8, FRAME_BYTES_MAX]);
    let largest = if rng.chance(0.15) { large } else { 100 };
    let mut messages: Vec<Vec<u8>> = (0..rng.below(5)).map(|at| vec![at as u8; 1 + at as usize]).collect();
    messages.extend([vec![8; largest], vec![9; largest.min(300_000)]]);
    rng.shuffle(&mut messages);
    let is_full = rng.chance(0.5);
    let mut expected = messages.iter().filter(|message| message.len() < FRAME_BYTES_MAX);
    for body in LogMessages::frames(messages.clone(), is_full) {
        let (marks, read): (Vec<&[u8]>, Vec<&[u8]>) = LogMessages::read(&body).partition(|it| it.is_empty());
        let room = if read.len() == 1 { FRAME_BYTES_MAX } else { SHARED_BYTES };
        require(body.len() <= room, || format!("{} messages take {} bytes", read.len(), body.len()))?;
        require(marks.len() == usize::from(is_full), || "an envelope is wrong about the disk".to_owned())?;
        let is_next = |message: &&[u8]| expected.next().is_some_and(|next| next.as_slice() == *message);
        require(read.iter().all(is_next), || format!("Raft messages of up to {largest} bytes change"))?;
    }
    require(expected.next().is_none(), || format!("Raft messages of up to {largest} bytes are lost"))
}

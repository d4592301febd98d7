//! A recorded answer goes to each repetition of its request, also after a method is renamed, and to no other request.

use gritmesh_actor::{DedupResult, Draft, InvocationSource, request_hash};
use gritmesh_runtime::{FailureCode, Rng};
use gritmesh_testkit::pick;

use crate::worlds::draws::small_limits;
use crate::worlds::simple_shard::{SimpleShard, address, call};
use crate::worlds::violation::{Checked, same};

/// What an idempotency key is bound to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Request {
    Unbound,
    /// The call of a client, with this argument.
    Client(u8),
    /// The call of a handler. The method's name and its first alias have four bytes each, and stand for their hashes.
    Handler([&'static str; 2]),
    /// The call of a handler on an older node, which names no method.
    AnyMethod,
}

const REQUESTS: [Request; 8] = [
    Request::Unbound,
    Request::Client(1),
    Request::Client(2),
    Request::Handler(["bill", "bill"]),
    Request::Handler(["take", "bill"]),
    Request::Handler(["draw", "bill"]),
    Request::Handler(["take", "take"]),
    Request::AnyMethod,
];

impl Request {
    /// The hashes of handlers are stored with answers, so their form never changes.
    fn origin(self) -> InvocationSource {
        let request = match self {
            Self::Unbound => None,
            Self::Client(argument) => Some(request_hash(None, "bill", &[0x91, argument])),
            Self::Handler([name, alias]) => {
                let hash = format!("call of {name}{alias}").into_bytes();
                Some(hash.try_into().expect("each name has four bytes"))
            }
            Self::AnyMethod => Some(*b"call of an actor"),
        };
        InvocationSource::Keyed { key: "order".as_bytes().into(), request }
    }

    fn shares_answer_with(self, other: Self) -> bool {
        match (self, other) {
            (Self::Unbound, _) | (_, Self::Unbound) => true,
            (Self::Client(_), _) | (_, Self::Client(_)) => self == other,
            (Self::Handler(names), Self::Handler(others)) => names.iter().any(|name| others.contains(name)),
            (Self::AnyMethod, _) | (_, Self::AnyMethod) => true,
        }
    }
}

pub(super) fn play(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(small_limits(rng)), address("a"));
    let (mut history, first) = (shard.open(&actor)?, pick(rng, &REQUESTS));
    shard.step(&mut *history, Draft { origin: first.origin(), answer: Some(Ok(vec![5])), ..call() })?;
    // The first activation has the answer in memory, and the next one reads it from the disk.
    for mut history in [history, shard.open(&actor)?] {
        for second in REQUESTS {
            let what = format!("the answer to {second:?} with the key of {first:?}");
            let DedupResult::CachedReply(answer) = history.deduplicate(&second.origin()) else {
                return Err(format!("{what} is not taken from the record").into());
            };
            let expected =
                if first.shares_answer_with(second) { Ok(vec![5]) } else { Err(FailureCode::KeyReused) };
            same(&what, answer.map_err(|failure| failure.code), expected)?;
        }
    }
    Ok(())
}

//! Clients that call sandboxed actors.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::codec;
use gritmesh_core::DynamicCall;
use gritmesh_runtime::{ActorAddress, FailureCode, Rng};

use super::caller::CallerNode;
use crate::history::{BuildMark, GuestAnswer, GuestCallRecord, GuestMethod};
use crate::workload::GUEST;

/// Number of actors: enough that most nodes lead some, and few enough that their calls overlap.
const ACTORS: u64 = 6;

/// Timeout of a call. It is longer than a node needs to load a build.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Makes one call, and records how it ends.
pub(crate) fn call_guest(caller: &CallerNode<'_>, rng: &mut Rng) {
    let (history, notes, node) = (Arc::clone(caller.history), caller.notes.clone(), Arc::clone(caller.node));
    let actor = rng.below(ACTORS);
    let method = match rng.below(8) {
        0 => GuestMethod::Spin,
        1..=3 => GuestMethod::Look,
        _ => GuestMethod::Add,
    };
    let address = ActorAddress::new(GUEST, &format!("g{actor}")).expect("the load's addresses are valid");
    let from = notes.note(&format!("a client calls `{}` of {address}", method.name()));
    let number = {
        let mut history = history.lock();
        let Some(calls) = &mut history.guests else { return };
        calls.push(GuestCallRecord { actor, method, from, end: None });
        calls.len() - 1
    };
    let (method, arguments) = (method.name().to_owned(), codec::encode_no_arguments());
    let call = DynamicCall { address, method, arguments, timeout: Some(TIMEOUT), key: None, principal: None };
    caller.environment.spawn.spawn(Box::pin(async move {
        let answer = node.call_dynamic(call).await.map_err(|failure| failure.code).map(|answer| {
            let (stain, entries): (u8, u64) = codec::decode(&answer).expect("all answers have one form");
            GuestAnswer { was_stained: stain != 0, entries }
        });
        let by = notes.note(&format!("call {number} of a guest ends with {answer:?}"));
        let mut history = history.lock();
        if matches!(answer, Err(FailureCode::FuelExhausted)) {
            history.reach(BuildMark::StopsGuest);
        }
        if let Some(calls) = &mut history.guests {
            calls[number].end = Some((by, answer));
        }
    }));
}

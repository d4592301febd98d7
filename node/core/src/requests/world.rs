//! A simulated world for the requests of one node to its peers.
//!
//! **Problem.** An answer that is taken for another request looks like any other answer to the operator.
//!
//! **Design.** Requests begin, are answered, lost and given up in any order. Peers also repeat old answers, and answer
//! the requests of others. Each answer names its request, and a model says how each request must end.
//!
//! **Deliberately absent.** The content of requests, and the network.

use futures::channel::oneshot;
use gritmesh_runtime::{NodeId, Rng, Seed};
use gritmesh_testkit::{Checked, pick, require};

use super::{
    ANSWERING_MAX, NodeAnswer, NodeRefusal, PENDING_MAX, PendingRequests, REQUEST_BYTES_MAX, RequestOutcome,
    may_answer, tag,
};

const PEERS: [NodeId; 3] = [NodeId([1; 32]), NodeId([2; 32]), NodeId([3; 32])];

struct Request {
    to: NodeId,
    number: u64,
    /// `None` once the request has ended.
    end: Option<oneshot::Receiver<RequestOutcome>>,
}

/// Runs the world of one seed.
///
/// # Errors
/// If a request ends wrongly.
pub fn play(seed: u64) -> Result<(), String> {
    let mut rng = Seed::from_number(seed).rng();
    let (mut pending, mut requests) = (PendingRequests::default(), Vec::new());
    for _ in 0..100 {
        if requests.is_empty() || rng.chance(0.3) {
            let to = pick(&mut rng, &PEERS);
            let (number, end) = pending.begin(to).ok_or("a request is refused below the limit")?;
            requests.push(Request { to, number, end: Some(end) });
        }
        let expected = act(&mut rng, &mut pending, &mut requests);
        for (at, (request, expected)) in requests.iter_mut().zip(expected).enumerate() {
            let Some(end) = &mut request.end else { continue };
            let ended = end.try_recv().map_err(|_| format!("request {at} is dropped"))?;
            require(ended == expected, || {
                format!("request {at} ends as {ended:?}, and not as {expected:?}")
            })?;
            request.end.take_if(|_| ended.is_some());
        }
    }
    if rng.chance(0.1) {
        let waiting = requests.iter().filter(|request| request.end.is_some()).count();
        let room = (0..=PENDING_MAX).map_while(|_| pending.begin(PEERS[0])).count();
        require(waiting + room == PENDING_MAX, || format!("{room} requests fit beside {waiting} others"))?;
    }
    check_admission(&mut rng)
}

/// Causes one event. Returns how it ends each request, if that request still waits.
fn act(
    rng: &mut Rng,
    pending: &mut PendingRequests,
    requests: &mut [Request],
) -> Vec<Option<RequestOutcome>> {
    let mut expected: Vec<_> = requests.iter().map(|_| None).collect();
    let at = requests.len() - 1 - rng.below(requests.len().min(6) as u64) as usize;
    let (to, number, any) = (requests[at].to, requests[at].number, pick(rng, &PEERS));
    match rng.below(8) {
        0 => {
            pending.forget(number);
            requests[at].end = None;
        }
        1 => {
            // The tags of calls are in the same list, and may have the numbers of requests.
            let mut unsent: Vec<u64> = requests.iter().map(|request| request.number).collect();
            for (request, expected) in requests.iter().zip(&mut expected).filter(|(it, _)| it.to == any) {
                let is_unsent = rng.chance(0.5);
                unsent.extend(is_unsent.then_some(tag(request.number).0));
                *expected = Some(if is_unsent { RequestOutcome::Unsent } else { RequestOutcome::Lost });
            }
            pending.lost(any, &unsent);
        }
        way => {
            let from = if way < 4 { any } else { to };
            let answer = NodeAnswer::Schema(at.to_le_bytes().to_vec());
            pending.answered(from, number, Ok(answer.clone()));
            expected[at] = (from == to).then_some(RequestOutcome::Answered(Ok(answer)));
        }
    }
    expected
}

/// A node answers only requests that name it, and that fit its limits.
fn check_admission(rng: &mut Rng) -> Checked {
    let (me, named) = (PEERS[0], pick(rng, &PEERS[..2]));
    let bytes = pick(rng, &[10, REQUEST_BYTES_MAX, REQUEST_BYTES_MAX + 1]);
    let answering = pick(rng, &[0, ANSWERING_MAX - 1, ANSWERING_MAX]);
    let decision = may_answer(me, named, bytes, answering);
    let is_right = match &decision {
        Ok(()) => named == me && bytes <= REQUEST_BYTES_MAX && answering < ANSWERING_MAX,
        Err(NodeRefusal::OtherNode { node }) => named != me && *node == me,
        Err(NodeRefusal::Malformed { .. }) => bytes > REQUEST_BYTES_MAX,
        Err(refusal) => *refusal == NodeRefusal::Busy && answering == ANSWERING_MAX,
    };
    require(is_right, || format!("a request of {bytes} bytes beside {answering} others gets {decision:?}"))
}

//! Checks the values that travel with a call on random inputs: errors, retry policies, chains and identifiers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};
use std::time::Duration;

use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Rng, Seed};

use super::application_faults::check_application_faults;
use super::mailboxes::check_mailboxes;
use super::turn_model::{header, pick};
use crate::activation::pending_commits::{PendingCommit, PendingCommits};
use crate::call::caller::{Caller, Principal};
use crate::call::chain::{CHAIN_LINKS_MAX, Chain};
use crate::call::codec;
use crate::call::error::{CallError, NoError};
use crate::call::invocation_source::{
    InvocationSource, KEY_BYTES_MAX, is_same_request, repeated_key, request_hash,
};
use crate::call::replay::{mark_replay, take_replay_mark};
use crate::call::retried_firing::RetriedFiring;
use crate::call::retry_policy::{Backoff, RetryPolicy};

/// Checks the parts of calls, their wait in a mailbox, and the faults of application code on their way.
///
/// # Panics
/// At the first broken promise.
pub fn play_call_parts(seed: u64) {
    let rng = &mut Seed::from_number(seed).rng();
    check_errors(rng);
    check_retries(rng);
    check_chain(rng);
    check_identifiers(rng);
    check_principals();
    check_bound_keys(rng);
    check_client_requests(rng);
    check_replay_marks(rng);
    check_pending_commits(rng);
    check_mailboxes(rng);
    check_application_faults(rng);
}

/// A failure keeps its meaning when a typed caller gets it, and when that caller passes it on.
fn check_errors(rng: &mut Rng) {
    for code in FailureCode::ALL {
        let wait_ms = if code == FailureCode::Overloaded { rng.below(3) * 700 } else { 0 };
        let failure = Failure { retry_after_ms: wait_ms as u32, ..Failure::new(code, "the reason") };
        let error = CallError::<NoError>::from(failure.clone());
        assert_eq!(error.to_failure(), failure, "{error:?} is passed on");
        assert_eq!(error.retry_after(), (wait_ms > 0).then(|| Duration::from_millis(wait_ms)), "{error:?}");
        assert_eq!(error.is_retryable(), code.is_retryable(), "{error:?} may be retried");
        assert_eq!(error.is_not_executed(), code.is_not_executed(), "{error:?} has not run");
        let is_refused = matches!(error, CallError::Refused { .. });
        assert!(!is_refused || code.is_not_executed(), "{error:?} may have run");
    }
}

/// The waits double up to the longest one, until the attempts or the time are used up.
fn check_retries(rng: &mut Rng) {
    let (attempts, shortest, longest) = (1 + rng.below(50) as u32, 1 + rng.below(9), 10 + rng.below(5_000));
    let backoff = Backoff { min: Duration::from_millis(shortest), max: Duration::from_millis(longest) };
    let age = rng.chance(0.5).then(|| Duration::from_secs(rng.below(50)));
    let policy =
        RetryPolicy { attempts, age, backoff: rng.chance(0.8).then_some(backoff), ..RetryPolicy::DEFAULT };
    let mut wait = if policy.backoff.is_some() { shortest } else { 0 };
    for refusals in 1..=attempts {
        let elapsed = Duration::from_secs(u64::from(refusals));
        let expected = (refusals < attempts && age.is_none_or(|age| elapsed < age)).then_some(wait);
        let found = policy.next_wait_ms(refusals, elapsed).map(u64::from);
        assert_eq!(found, expected, "the wait after refusal {refusals} with {policy:?}");
        wait = longest.min(2 * wait);
    }
}

/// A chain keeps its actors in order on the way to another node, and finds each of them.
fn check_chain(rng: &mut Rng) {
    let length = [1, 2, 5, CHAIN_LINKS_MAX - 1, CHAIN_LINKS_MAX][rng.below(5) as usize];
    let actors: Vec<ActorAddress> = (0..length).map(address).collect();
    let sent = actors.iter().fold(Chain::sent_by(Caller::Outside), |chain, actor| chain.then(actor.clone()));
    for chain in [sent.to_vec().into_iter().collect::<Chain>(), sent] {
        assert_eq!(chain.to_vec(), actors, "the actors of a chain");
        assert_eq!(chain.is_full(), length == CHAIN_LINKS_MAX, "a chain of {length} actors is full");
        assert_eq!(chain.caller(), Caller::Actor(address(length - 1)), "the caller of {chain:?}");
        assert!(!chain.is_from_outside(), "the call of a handler counts as one from outside");
        for number in 0..=length {
            assert_eq!(chain.cycle_to(&address(number)).is_some(), number < length, "a cycle to {number}");
        }
    }
    let client = principal("ann");
    for (caller, is_outside) in
        [(Caller::of_client(Some(client)), true), (Caller::Outside, true), (Caller::Node, false)]
    {
        assert_eq!(caller.is_outside(), is_outside, "{caller:?} is outside");
        assert_eq!(Chain::sent_by(caller).is_from_outside(), is_outside, "a call is from outside");
    }
    for (name, is_valid) in [("x".repeat(256), true), ("x".repeat(257), false), ("a\nb".to_owned(), false)] {
        assert_eq!(name.parse::<Principal>().is_ok(), is_valid, "the principal {name:?}");
    }
}

/// Requests and invocations that differ in one respect have different identifiers. A retry has the same one.
fn check_identifiers(rng: &mut Rng) {
    let (number, clients) = (rng.below(1 << 40), [None, Some(principal("ann")), Some(principal("bob"))]);
    let (mut requests, mut invocations) = (BTreeSet::new(), BTreeSet::new());
    for [first, second, third, fourth] in
        (0..16_u8).map(|bits| [1, 2, 4, 8].map(|bit| u8::from(bits & bit > 0)))
    {
        let (actor, name) = (address(usize::from(first)), ["pay", "post"][usize::from(second)]);
        let (number, id) = (number + u64::from(third), [fourth; 32]);
        let arguments = codec::encode(&(number,)).expect("a number can be encoded");
        requests.extend(clients.iter().map(|client| request_hash(client.as_ref(), name, &arguments)));
        let firing = |name: &str, refusals| InvocationSource::Reminder {
            name: name.into(),
            due_unix_ms: number,
            set_by: id,
            skip: false,
            refusals,
        };
        let retry = RetriedFiring { reminder: name, due_unix_ms: number, delay_ms: 500 };
        assert_eq!(RetriedFiring::read(&retry.name()), Some(retry), "the name of a retried firing");
        assert_eq!(retry.retry_unix_ms(), number + 500, "the time of a retried firing");
        let message = InvocationSource::Message {
            from: address(usize::from(second)),
            sequence: number,
            id,
            refusals: u32::from(fourth),
            held_from: 1,
            log_index: u64::from(fourth),
            arguments: None,
        };
        let keyed = InvocationSource::of_key(Some(name.as_bytes().into()));
        let origins = [firing(name, 0), firing(&retry.name(), 1), message, keyed];
        invocations.extend(origins.map(|origin| origin.invocation(&actor, || rng.next_u64())));
    }
    assert_eq!(requests.len(), 12, "the hashes of three clients, two methods and two arguments");
    assert_eq!(invocations.len(), 16 + 8 + 4, "the identifiers of firings, messages and calls with a key");
}

/// A principal is exactly the name that the proxy has sent. So clients with similar names share no answers.
fn check_principals() {
    let names = ["ann", "Ann", "ANN", "änn", "ann@example.org", "ann@example.com"];
    for name in names {
        assert_eq!(principal(name).as_str(), name, "the name of a principal");
    }
    let arguments = codec::encode_no_arguments();
    let requests = BTreeSet::from(names.map(|name| request_hash(Some(&principal(name)), "pay", &arguments)));
    assert_eq!(requests.len(), names.len(), "the hashes of clients with similar names");
    for letter in ["ä", "€", "🎭"] {
        let longest = 256 / letter.len();
        let found = [longest, longest + 1].map(|count| letter.repeat(count).parse::<Principal>().is_ok());
        assert_eq!(found, [true, false], "the limit in bytes of a principal that repeats {letter}");
    }
}

/// A client's key is bound to the client, the method and the arguments. A handler's own key is bound only to the names
/// of the method, and a derived key to nothing.
fn check_bound_keys(rng: &mut Rng) {
    let own = pick(rng, &[vec![b'a'; 36], vec![0; 8], vec![1; KEY_BYTES_MAX - 4]]);
    let bound =
        |chain: &Chain, key: &[u8], method: &'static str, alias: Option<&'static str>, argument: u8| {
            let origin = InvocationSource::of_key(Some(key.into()));
            let mut header = header(method).with_chain(chain.clone()).with_origin(origin);
            header.bind_key(method, || alias, || Some([0x91, argument]));
            if let InvocationSource::Keyed { request, .. } = header.origin { request } else { None }
        };
    let chains =
        [Chain::EMPTY.then(address(0)), Chain::sent_by(Caller::Principal(principal("ann"))), Chain::EMPTY];
    let names = [("pay", None), ("take", Some("pay")), ("debit", Some("pay")), ("take", None)];
    let requests = [(); 8].map(|()| {
        let (caller, (method, alias)) = (pick(rng, &[0_usize, 0, 1, 2]), pick(rng, &names));
        let argument = rng.below(2) as u8;
        let hash = bound(&chains[caller], &own, method, alias, argument).expect("a chosen key is bound");
        ((caller, method, argument), [method, alias.unwrap_or(method)], hash)
    });
    for (first, names, hash) in requests {
        for (second, others, other) in requests {
            let share_name = first.0 == 0 && second.0 == 0 && names.iter().any(|name| others.contains(name));
            assert_eq!(
                is_same_request(&hash, &other),
                share_name || first == second,
                "{first:?}, {second:?}"
            );
        }
        let old = b"call of an actor";
        assert_eq!(
            [is_same_request(&hash, old), is_same_request(old, &hash)],
            [first.0 == 0; 2],
            "{first:?}"
        );
    }
    let derived = [&[7_u8; 32][..], &[0; 4]].concat();
    for key in [&derived[..], &repeated_key(&derived, 1)[..]] {
        assert_eq!(bound(&chains[0], key, "pay", None, 0), None, "a derived key is bound");
    }
    let uuid = repeated_key(b"67e55044-10b1-426f-9247-bb680e5fe0c8", 1);
    assert!(bound(&chains[0], &uuid[..], "pay", None, 0).is_some(), "a repeated UUID is not bound");
    let [first, second] = [1, 2].map(|repeats| repeated_key(&own, repeats));
    assert!(first != second && first.len() <= KEY_BYTES_MAX, "the repeated keys of {} bytes", own.len());
    assert_eq!(&*repeated_key(b"key", 1), b"key\0\x01\0\0\0", "stored answers have such keys");
}

/// A client's request is the same as a call and as a message. Its client counts, and so does each byte of its arguments.
fn check_client_requests(rng: &mut Rng) {
    let length = pick(rng, &[1, 300, 5_000, 70_000]);
    let changed = pick(rng, &[0, length / 2, length - 1]);
    let mut requests = BTreeSet::new();
    for client in [None, Some(principal("ann")), Some(principal("bob"))] {
        for letter in ["a", "b"] {
            let mut text = "a".repeat(length);
            text.replace_range(changed..=changed, letter);
            let arguments = codec::encode(&(text,)).expect("a text can be encoded");
            let (name, key, principal) = ("name".into(), Arc::<[u8]>::from(&b"key"[..]), client.clone());
            let call = InvocationSource::of_key(Some(Arc::clone(&key)));
            let message = InvocationSource::Outside { name, key, request: None, refusals: 0, principal };
            let [call, message] = [call, message].map(|origin| {
                let chain = Chain::sent_by(Caller::of_client(client.clone()));
                let mut header = header("pay").with_chain(chain).with_origin(origin);
                header.bind_key("pay", || None, || Some(&arguments));
                match header.origin {
                    InvocationSource::Keyed { request, .. } | InvocationSource::Outside { request, .. } => {
                        request
                    }
                    _ => None,
                }
            });
            assert_eq!(call, message, "the call and the message of {client:?}");
            requests.extend(call);
        }
    }
    assert_eq!(requests.len(), 6, "the requests of three clients that differ in byte {changed} of {length}");
}

/// Records whether a waiting turn was woken.
#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Turns wait only while the limit of pending commits is reached. Any decided commit wakes all of them.
fn check_pending_commits(rng: &mut Rng) {
    let (commits, limit) = (Arc::<PendingCommits>::default(), 1 + rng.below(4) as usize);
    let mut pending = Vec::new();
    for _ in 0..12 {
        let turns: Vec<Arc<Woken>> = (0..=rng.below(3)).map(|_| Arc::default()).collect();
        let is_full = pending.len() == limit;
        for turn in &turns {
            let waits = commits.is_full(limit, &Waker::from(Arc::clone(turn)));
            assert_eq!(waits, is_full, "a turn waits behind {} of {limit} commits", pending.len());
        }
        if is_full {
            drop(pending.swap_remove(rng.below(limit as u64) as usize));
            let are_woken = turns.iter().all(|turn| turn.0.load(Ordering::Relaxed));
            assert!(are_woken, "a turn sleeps although fewer than {limit} commits are pending");
        } else {
            pending.push(PendingCommit::new(&commits));
        }
    }
}

/// Only the answer of a call that may have run is marked, and the mark leaves no trace.
fn check_replay_marks(rng: &mut Rng) {
    let data = vec![0x90_u8; rng.below(3) as usize];
    let failures =
        FailureCode::ALL.map(|code| Err(Failure { data: data.clone(), ..Failure::new(code, "no") }));
    for answer in failures.into_iter().chain([Ok(data)]) {
        let mut marked = mark_replay(answer.clone());
        let has_run = !answer.as_ref().is_err_and(|failure| failure.code.is_not_executed());
        assert_eq!((take_replay_mark(&mut marked), marked), (has_run, answer));
    }
}

fn address(number: usize) -> ActorAddress {
    ActorAddress::new("link", &number.to_string()).expect("a number is a valid id")
}

fn principal(name: &str) -> Principal {
    name.parse().expect("the name is valid")
}

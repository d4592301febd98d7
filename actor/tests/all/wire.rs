//! Calls with encoded arguments, as they arrive from other nodes.

use std::sync::Arc;

use futures::channel::oneshot;
use gritmesh_actor::codec;
use gritmesh_actor::{EncodedPayload, Envelope, Host, ReplyTo};
use gritmesh_runtime::{Failure, FailureCode};
use proptest::prelude::*;

use crate::host::LocalHost;
use crate::probe::{Odd, Probe, world};

type Answer = oneshot::Receiver<Result<Vec<u8>, Failure>>;

fn submit(host: &Arc<LocalHost>, address: &str, method: &'static str, arguments: Vec<u8>) -> Answer {
    let (sender, answer) = oneshot::channel();
    let host: Arc<LocalHost> = Arc::clone(host);
    let payload = EncodedPayload::new(arguments, ReplyTo::Local(sender), Arc::clone(&host) as Arc<dyn Host>);
    let header = host.header(address, method);
    host.submit(Envelope { header, payload: Box::new(payload) });
    answer
}

fn call(host: &Arc<LocalHost>, method: &'static str, json: &str) -> Result<serde_json::Value, Failure> {
    let arguments = codec::arguments_from_json(json.as_bytes()).unwrap();
    let mut answer = submit(host, "probe/a", method, arguments);
    let answer = answer.try_recv().unwrap().expect("an idle actor answers at once");
    answer.map(|bytes| codec::to_json(&bytes).unwrap())
}

#[test]
fn arguments_and_answers_convert_to_json() {
    let (_, host) = world();
    assert_eq!(call(&host, "note", "7").unwrap(), serde_json::Value::Null);
    assert_eq!(call(&host, "note", "[8]").unwrap(), serde_json::Value::Null);
    assert_eq!(call(&host, "seen", "").unwrap(), serde_json::json!([7, 8]));
    assert_eq!(call(&host, "only_even", "6").unwrap(), 3);
}

#[test]
fn an_encoded_refusal_contains_the_application_error() {
    let (_, host) = world();
    let failure = call(&host, "only_even", "7").unwrap_err();
    assert_eq!((failure.code, failure.detail.as_str()), (FailureCode::ActorError, "7 is odd"));
    assert_eq!(codec::decode::<Odd>(&failure.data).unwrap(), Odd { number: 7 });
}

#[test]
fn invalid_calls_are_refused_and_leave_no_actor_in_memory() {
    let (_, host) = world();
    let failure = call(&host, "erase", "1").unwrap_err();
    assert_eq!(failure.code, FailureCode::UnknownMethod);
    assert_eq!(
        failure.detail,
        "type `probe` has no method `erase`; it has: note, slow, only_even, panic_after, relay, note_later, pass_on, seen"
    );
    assert!(host.activation("probe/a").is_none());
    for (method, json) in
        [("note", "[]"), ("note", "[1, 2]"), ("note", "\"one\""), ("seen", "[1]"), ("note", "-1")]
    {
        let failure = call(&host, method, json).unwrap_err();
        assert_eq!(failure.code, FailureCode::BadArguments, "{method}({json})");
        assert!(failure.detail.starts_with("the arguments of `probe::"), "{}", failure.detail);
        assert!(host.activation("probe/a").is_none());
    }
}

#[test]
fn a_call_that_arrives_after_its_deadline_does_not_run_on_an_idle_actor() {
    let (world, host) = world();
    call(&host, "note", "1").unwrap();
    let header = host.header("probe/a", "note");
    world.advance(host.default_deadline);
    let (sender, mut answer) = oneshot::channel();
    let arguments = codec::encode(&(2,)).unwrap();
    let payload = EncodedPayload::new(arguments, ReplyTo::Local(sender), Arc::clone(&host) as Arc<dyn Host>);
    Arc::clone(&host).submit(Envelope { header, payload: Box::new(payload) });
    world.settle();
    assert_eq!(call(&host, "seen", "").unwrap(), serde_json::json!([1]));
    assert_eq!(answer.try_recv().unwrap().unwrap().unwrap_err().code, FailureCode::NotDelivered);
}

#[test]
fn a_panic_of_application_code_fails_only_its_call() {
    let (_, host) = world();
    let mut answer = submit(&host, "holder/a", "hold", codec::encode(&(666u64,)).unwrap());
    let failure = answer.try_recv().unwrap().unwrap().unwrap_err();
    assert_eq!(failure.code, FailureCode::BadArguments);
    assert!(failure.detail.ends_with("a bad number"), "{}", failure.detail);
    let failure = call(&host, "panic_after", "0").unwrap_err();
    assert_eq!((failure.code, failure.detail.as_str()), (FailureCode::Panicked, "a bug"));
}

#[test]
fn a_typed_caller_decodes_answers_of_another_node() {
    let (world, host) = world();
    // A host that forwards the call, as a node does if another node leads the actor.
    let relay = |result: Result<Vec<u8>, Failure>| {
        let world = world.clone();
        let elsewhere = elsewhere::Elsewhere::new(Arc::clone(&host), result);
        let probe = elsewhere.actor::<Probe>("b");
        world.block_on(async move { probe.only_even(4).await })
    };
    assert_eq!(relay(Ok(codec::encode(&21u64).unwrap())), Ok(21));
    let data = codec::encode(&Odd { number: 9 }).unwrap();
    let refusal = Failure { data, ..Failure::new(FailureCode::ActorError, "9 is odd") };
    assert_eq!(relay(Err(refusal)), Err(gritmesh_actor::CallError::Failed(Odd { number: 9 })));
    let codes = FailureCode::ALL.into_iter().filter(|code| *code != FailureCode::ActorError);
    for code in codes {
        let error = relay(Err(Failure::new(code, "why"))).unwrap_err();
        assert_eq!(error.code(), code);
        assert_eq!(error.is_not_executed(), code.is_not_executed());
        assert!(error.to_string().contains("why"));
    }
    for garbage in [vec![], vec![0xc1], codec::encode("text").unwrap()] {
        let unread = relay(Ok(garbage.clone())).unwrap_err();
        assert_eq!(unread.code(), FailureCode::BadAnswer);
        let unread = relay(Err(Failure { data: garbage, ..Failure::new(FailureCode::ActorError, "") }));
        assert_eq!(unread.unwrap_err().code(), FailureCode::BadAnswer);
    }
}

proptest! {
    #[test]
    fn no_bytes_panic(arguments in prop::collection::vec(any::<u8>(), 0..64), method in 0usize..7) {
        let (_, host) = world();
        let method = ["note", "slow", "only_even", "relay", "pass_on", "seen", "hold"][method];
        let address = if method == "hold" { "holder/a" } else { "probe/a" };
        drop(submit(&host, address, method, arguments));
        prop_assert!(host.panics.lock().unwrap().is_empty());
    }
}

mod elsewhere {
    //! A host that answers every call with the same bytes, as if from another node.

    use std::sync::{Arc, Mutex};
    use std::time::Duration;

    use gritmesh_actor::{Actor, ActorRef, Chain, Directory, Envelope, Host, ReplyTo};
    use gritmesh_runtime::{ActorAddress, Clock, Failure, Spawn};

    use crate::host::LocalHost;

    pub(super) struct Elsewhere {
        near: Arc<LocalHost>,
        empty: Directory,
        result: Mutex<Option<Result<Vec<u8>, Failure>>>,
    }

    impl Elsewhere {
        pub(super) fn new(near: Arc<LocalHost>, result: Result<Vec<u8>, Failure>) -> Arc<Self> {
            Arc::new(Self { near, empty: Directory::new(), result: Mutex::new(Some(result)) })
        }

        pub(super) fn actor<A: Actor>(self: &Arc<Self>, id: &str) -> A::Ref {
            let host: Arc<dyn Host> = Arc::<Self>::clone(self);
            ActorRef::new(host, ActorAddress::new(A::TYPE, id).unwrap(), Chain::EMPTY).into()
        }
    }

    impl Host for Elsewhere {
        fn clock(&self) -> &dyn Clock {
            self.near.clock()
        }

        fn spawn(&self) -> &dyn Spawn {
            self.near.spawn()
        }

        fn directory(&self) -> &Directory {
            &self.empty
        }

        fn submit(self: Arc<Self>, envelope: Envelope) {
            assert!(envelope.payload.encode().is_ok());
            let result = self.result.lock().unwrap().take().unwrap();
            envelope.payload.answer(result);
        }

        fn answer(&self, _: ReplyTo, _: Result<Vec<u8>, Failure>) {}

        fn random(&self) -> u64 {
            0
        }

        fn coarse_seconds(&self) -> u32 {
            0
        }

        fn default_deadline(&self) -> Duration {
            Duration::from_secs(30)
        }

        fn deactivated(&self, _: &ActorAddress) {}

        fn panicked(&self, _: &ActorAddress, _: &str) {}
    }
}

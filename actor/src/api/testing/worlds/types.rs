//! Checks registries and descriptions, and that Rust types and described types admit the same calls.

use std::any::TypeId;
use std::future::ready;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor_macros::{actor, handlers};
use gritmesh_runtime::FailureCode::{BadArguments, UnknownMethod};
use gritmesh_runtime::{Rng, Seed};
use serde::{Deserialize, Serialize};

use super::builds;
use super::changes::check_changes;
use super::faults::FAULT;
use super::guest_effects::check_effects;
use super::guest_turns::check_turns;
use super::puppet::{Lender, Puppet, address, code, firing, pick};
use super::scripted_guest::reply;
use super::typed_calls::check_typed_calls;
use super::volatile_turns::check_volatile_turns;
use crate::activation::options::ActorOptions;
use crate::api::actor::Actor;
use crate::api::attachments::AttachmentError;
use crate::api::collections::{Blob, List, Map, Value};
use crate::api::context::Context;
use crate::api::described::description::{DescriptionError, TypeDescription};
use crate::api::environment::ActorEnvironment;
use crate::api::method::Method;
use crate::api::reference::ActorRef;
use crate::api::registry::{Registry, RegistryError};
use crate::api::reminder_error::ReminderError;
use crate::api::schedule::Schedule;
use crate::api::schema::{MethodSchema, Schema, Shape, TypeSchema};
use crate::call::caller::Caller;
use crate::call::chain::Chain;
use crate::call::codec;
use crate::call::error::{ActivationError, CallError};
use crate::call::invocation_source::InvocationSource;
use crate::durable::large_blob::LargeBlob;
use crate::durable::migration::DELETE;

/// The schema of `Twin` without its methods.
const TWIN: &str = r#"{"durable": true, "version": 3, "readable_from": 2, "removed": ["gone"],
    "stored_as": {"log": "notes"},
    "state": {"log": {"entries": ["text", "u8"]}, "notes": {"entries": ["text", "u8"]},
    "list": {"entries": ["u64", "bool"]}, "value": {"value": "u16"}, "bytes": "blob"}}"#;

/// A Rust type with methods of the puppet.
#[actor(name = "puppet", version = 3, readable_from = 2, removed("gone"), crate = crate)]
#[derive(Default, Serialize, Deserialize)]
struct Twin {
    #[serde(alias = "notes")]
    log: Map<String, u8>,
    list: List<bool>,
    value: Value<u16>,
    bytes: Blob,
}

#[handlers(crate = crate)]
impl Twin {
    #[query]
    #[alias("peek")]
    fn look(&self) -> u64 {
        self.log.len()
    }

    #[internal]
    #[alias("review")]
    fn audit(&mut self, year: u8) -> bool {
        self.log.insert("year", &year).is_ok()
    }

    /// Uses the parts of a context that guests do not have.
    #[alias("change")]
    async fn edit(&mut self, ctx: &mut Context<'_>) -> Result<(), AttachmentError> {
        assert_eq!([ctx.env("KEY"), ctx.env("PATH")], [Some("secret".to_owned()), None]);
        assert_eq!((ctx.asset("a/b").map(|it| it.to_vec()), ctx.asset("KEY")), (Some(vec![1]), None));
        assert!(ctx.try_actor::<Self>("").is_err());
        let (this, other, soon) =
            (ctx.this::<Self>(), ctx.actor::<Self>("2"), Schedule::after(Duration::ZERO));
        assert!(matches!(ctx.remind("a", soon, other.look()), Err(ReminderError::OtherActor { .. })));
        assert!(matches!(
            ctx.remind("a", soon, this.audit(1).key("k")),
            Err(ReminderError::BadArguments { .. })
        ));
        for other in [other.clone(), other] {
            other.audit(1).await.ok();
        }
        let objects = ctx.objects();
        let mut writer = objects.create_blob().await?;
        writer.write(&[0, 1, 2, 3]).await?;
        for (blob, expected) in [(writer.finish().await?, vec![1, 2]), (LargeBlob::default(), Vec::new())] {
            let read = objects.read_blob(&blob, 1..3).await?;
            assert_eq!(read, expected);
        }
        Ok(())
    }
}

/// A volatile type whose activation calls the actor 2.
#[actor(name = "puppet", volatile, crate = crate)]
struct Fragile {
    has_met_cycle: bool,
}

#[handlers(crate = crate)]
impl Fragile {
    async fn activate(ctx: &mut Context<'_>) -> Result<Self, ActivationError> {
        let other = ctx.actor::<Self>("2");
        let answer = other.report().await;
        Ok(Self { has_met_cycle: matches!(answer, Err(CallError::Deadlock { .. })) })
    }

    fn report(&mut self) -> bool {
        std::mem::take(&mut self.has_met_cycle)
    }

    async fn crash(&mut self, ctx: &mut Context<'_>) -> bool {
        self.has_met_cycle = false;
        ctx.sleep(Duration::from_millis(1)).await;
        resume_unwind(Box::new(FAULT))
    }

    /// Succeeds, but the turn panics afterwards, when it drops the answer.
    async fn spill(&mut self, ctx: &mut Context<'_>) -> Brittle {
        self.has_met_cycle = false;
        ctx.sleep(Duration::from_millis(1)).await;
        Brittle(FAULT.to_owned())
    }
}

/// A value whose drop panics if it holds [`FAULT`].
#[derive(Serialize, Deserialize)]
struct Brittle(String);

impl Drop for Brittle {
    fn drop(&mut self) {
        if self.0 == FAULT {
            resume_unwind(Box::new(FAULT));
        }
    }
}

/// A type whose crate has the version `CRATE + 1`.
struct Foreign<const CRATE: usize>;

impl<const CRATE: usize> Actor for Foreign<CRATE> {
    const TYPE: &'static str = ["first", "second", "third"][CRATE];
    const CRATE_VERSION: Option<&'static str> = Some(["1", "2", "3"][CRATE]);
    type Ref = ActorRef<Self>;

    fn activate(_: &mut Context<'_>) -> impl Future<Output = Result<Self, ActivationError>> + Send {
        ready(Ok(Self))
    }

    fn methods() -> Vec<Method<Self>> {
        Vec::new()
    }
}

/// Checks registries, and all that the handlers of their types can do.
///
/// # Panics
/// At the first broken promise.
pub fn play_actor_types(seed: u64) {
    let rng = &mut Seed::from_number(seed).rng();
    let puppet = &mut Puppet::new(rng.chance(0.7));
    check_admission(rng, puppet);
    check_turns(rng, puppet);
    check_effects(rng, puppet);
    // A task that still waits for a deadline would keep its node in memory.
    puppet.pass(1_000);
    let registry = Registry::new().with::<Twin>();
    check_twin(rng, &registry);
    check_registries(rng, &registry);
    check_description(rng);
    check_reload(rng);
    check_typed_calls(rng);
    check_changes();
    check_default_version(rng);
    check_volatile_turns(rng);
}

/// An alias is as good as a name. No handler runs for skipped work, or for a call from outside to an internal method.
fn check_admission(rng: &mut Rng, puppet: &mut Puppet) {
    let (of, internal, query) =
        (Arc::clone(&puppet.of), pick(rng, &["audit", "review"]), pick(rng, &["look", "peek"]));
    for method in [internal, query, "change", "unknown"] {
        assert_eq!(
            (of.is_query(method), of.why_internal(method).is_some()),
            (method == query, method == internal),
            "{method}"
        );
        let count =
            if method == "unknown" { Err(UnknownMethod) } else { Ok(usize::from(method == internal)) };
        assert_eq!(code(of.parameters(method)).map(<[_]>::len), count, "{method}");
        for (given, arguments) in [vec![0x90], vec![0x91, 1], vec![0x92, 1, 1], vec![1]].iter().enumerate() {
            let expected = count.and_then(|count| (count == given).then_some(()).ok_or(BadArguments));
            assert_eq!(code(of.check(method, arguments)), expected, "{method} with {arguments:?}");
        }
    }
    assert_eq!((of.check(DELETE, &[0x90]).is_ok(), of.why_internal(DELETE)), (puppet.schema.durable, None));
    for (caller, failure) in [(Caller::Node, None), (Caller::Outside, Some(UnknownMethod))] {
        puppet.deliver(puppet.header(internal).with_chain(Chain::sent_by(caller)), vec![0x91, 1]);
        if puppet.lent.is_some() {
            puppet.end(Ok(reply(None)));
        }
        assert_eq!(code(puppet.answer()).err(), failure, "a call to `{internal}`");
    }
    if puppet.schema.durable {
        for by_operator in [false, true] {
            puppet.record().is_skipping = by_operator;
            puppet.deliver(puppet.header("edit").with_origin(firing(0, !by_operator)), vec![0x90]);
            assert_eq!(puppet.answer(), Ok(Vec::new()), "a skipped reminder");
            let record = puppet.record();
            assert_eq!((record.letters.len(), record.submitted.len()), (usize::from(by_operator), 0));
        }
    }
    puppet.deliver(puppet.header(DELETE), vec![0x90]);
    assert_eq!(puppet.answer().is_ok(), puppet.schema.durable, "a deletion");
}

fn check_twin(rng: &mut Rng, registry: &Registry) {
    let (puppet, schema) = (&mut Puppet::new(true), registry.schema());
    let mut expected: TypeSchema = serde_json::from_str(TWIN).expect("the schema is valid");
    expected.methods =
        ["audit", "edit", "look"].map(|it| (it.to_owned(), puppet.schema.methods[it].clone())).into();
    assert_eq!(schema.types["puppet"], expected);
    let third = builds::registry(3).schema();
    assert!(
        third.types["album"].migrates
            && third.types["album"].older_form.as_ref().is_some_and(|it| it.contains_key("rest"))
    );
    for schema in [schema, third] {
        let file = serde_json::to_string(&schema).expect("a schema can be written");
        assert_eq!(serde_json::from_str::<Schema>(&file).ok(), Some(schema), "a schema from its file");
    }
    let environment = ActorEnvironment::new().with_variable("KEY", "old").with_asset("a/b", [0_u8]);
    let environment = environment.with_variable("KEY", "secret").with_asset("a/b", [1_u8]);
    assert!(!format!("{environment:?}").contains("secret"), "the value of a variable is printed");
    puppet.host.inner.provide(Arc::new(environment));
    puppet.of = Arc::clone(registry.get("puppet").expect("the type is registered"));
    puppet.deliver(puppet.header("edit"), vec![0x90]);
    assert_eq!(puppet.answer().err(), None);
    // The clone of a reference belongs to the same handler.
    let submitted = std::mem::take(&mut puppet.record().submitted).into_iter();
    let calls: Vec<_> = submitted
        .map(|(it, _)| (it.address, it.deadline, it.chain.len(), it.origin != InvocationSource::Call))
        .collect();
    assert_eq!(calls, vec![(address("2"), puppet.after(1_000), 1, true); 2]);
    check_admission(rng, puppet);
    puppet.pass(1_000);
}

/// An activation finds a cycle to the caller that waits for it, also if it follows a panic in or after a handler.
fn check_reload(rng: &mut Rng) {
    let registry = Registry::new().with::<Fragile>();
    for caller in ["2", "3"] {
        let mut puppet = Puppet::new(false);
        puppet.of = Arc::clone(registry.get("puppet").expect("the type is registered"));
        let panics = rng.chance(0.8);
        if panics {
            puppet.deliver(puppet.header(pick(rng, &["crash", "spill"])), vec![0x90]);
        }
        puppet.deliver(puppet.header("report").with_chain(Chain::EMPTY.then(address(caller))), vec![0x90]);
        puppet.pass(1);
        let answer = puppet.answer().map(|it| codec::decode::<bool>(&it).ok());
        assert_eq!(answer, Ok(Some(caller == "2")), "a cycle while the actor {caller} waits");
        assert_eq!(puppet.record().panics, usize::from(panics), "the reported panics");
        puppet.pass(1_000);
    }
}

/// Without a version of its own, a build has that of the crate whose type came first, by registration or by a merge.
fn check_default_version(rng: &mut Rng) {
    let adders = [Registry::with::<Foreign<0>>, Registry::with::<Foreign<1>>, Registry::with::<Foreign<2>>];
    let (mut order, mut registry) = ([0, 1, 2], Registry::new());
    rng.shuffle(&mut order);
    for add in order.map(|number: usize| adders[number]) {
        if rng.chance(0.7) {
            registry = add(registry);
        } else {
            assert_eq!(registry.extend(add(Registry::new())), Ok(()));
        }
    }
    registry.set_default_version();
    let build = registry.build();
    assert!(build.starts_with(&format!("{}+", order[0] + 1)), "the build {build} of the types {order:?}");
}

/// A merged registry has the types of both, the first version, and the last resource and hook.
fn check_registries(rng: &mut Rng, twin: &Registry) {
    let (mut parts, long) = ([builds::registry(0), twin.clone()], "1".repeat(65));
    let (mut version, mut resource, mut hook) = (None, None, None);
    for (number, part) in parts.iter_mut().enumerate() {
        let (text, is_valid) = pick(
            rng,
            &[
                ("1", true),
                ("2.0-b", true),
                (&long[1..], true),
                (&long[..], false),
                ("", false),
                ("1 0", false),
            ],
        );
        assert_eq!(part.set_version(text).is_ok(), is_valid, "the version {text:?}");
        version = version.or_else(|| is_valid.then_some(text));
        for round in 0..rng.below(3) {
            *part = part.clone().with_resource(Arc::new((number, round)));
            part.on_failed_message(|_| async {});
            let newest = part.failed_message_hook().expect("a hook is set");
            let earlier = hook.replace(Arc::clone(newest));
            assert!(
                earlier.is_none_or(|it| !Arc::ptr_eq(&it, newest)),
                "a hook does not replace the last one"
            );
            resource = Some((number, round));
        }
    }
    let mut merged = Registry::new();
    assert_eq!(parts.map(|part| merged.extend(part)), [Ok(()), Ok(())]);
    let of = twin.get("puppet").expect("the type is registered");
    for result in [merged.register::<Twin>(), merged.add(Arc::clone(of)), merged.extend(twin.clone())] {
        assert_eq!(result, Err(RegistryError::Taken { name: "puppet".into() }));
    }
    merged.set_default_version();
    assert_eq!(merged.names().collect::<Vec<_>>(), ["album", "puppet"]);
    let changed = merged.with_changes([("album".to_owned(), None)].into());
    assert_eq!(changed.build(), format!("{}+{}", version.unwrap_or(env!("CARGO_PKG_VERSION")), twin.build()));
    let replaced = changed.with_changes([("puppet".to_owned(), Some(Puppet::new(true).of))].into());
    assert_ne!(replaced.build(), changed.build(), "the names of builds with different schemas");
    let found = replaced
        .resource(TypeId::of::<(usize, u64)>())
        .and_then(|it| it.downcast_ref::<(usize, u64)>().copied());
    assert_eq!(found, resource);
    assert_eq!(
        replaced.failed_message_hook().map(|it| Arc::as_ptr(it).addr()),
        hook.map(|it| Arc::as_ptr(&it).addr()),
        "the hook"
    );
}

/// A description with one flaw is refused for it. Any other becomes a type with the same schema and options.
fn check_description(rng: &mut Rng) {
    for flaw in 0..6 {
        let mut draw = |of: u8, good: &str, bad: [&str; 2]| {
            if flaw == of { pick(rng, &bad).to_owned() } else { good.to_owned() }
        };
        let (name, field) = (
            draw(0, "gritmesh-1", ["gritmesh.catalog", "a/b"]),
            draw(1, "a$#", ["$attachments", "#version"]),
        );
        let method = if flaw == 2 { draw(2, "", ["$delete", ""]) } else { draw(3, "c", ["a", "b"]) };
        let mut names = [method.clone(), "d".to_owned()];
        if flaw == 3 || rng.chance(0.5) {
            names.reverse();
        }
        let methods = [["a", "b"].map(str::to_owned), names]
            .map(|[own, alias]| (own, MethodSchema { aliases: vec![alias], ..MethodSchema::default() }));
        let (state, version) =
            ([(field.clone(), pick(rng, &[Shape::U8, Shape::Blob]))].into(), u32::from(flaw != 4));
        let schema = TypeSchema {
            durable: true,
            version,
            migrates: true,
            state,
            methods: methods.into(),
            ..TypeSchema::default()
        };
        let options = ActorOptions::DEFAULT.with_mailbox_capacity(1 + rng.below(100) as usize);
        let of = TypeDescription { name: name.clone(), options, schema: schema.clone(), on_error: [].into() };
        let expected = match flaw {
            0 => Err(DescriptionError::TypeName { name }),
            1 => Err(DescriptionError::FieldName { name, field }),
            2 => Err(DescriptionError::MethodName { name, method }),
            3 => Err(DescriptionError::RepeatedMethod { name, method }),
            4 => Err(DescriptionError::WithoutVersion { name }),
            _ => Ok((schema, options)),
        };
        assert_eq!(
            of.into_type(Arc::new(Lender::default())).map(|it| (it.schema().clone(), it.info().options)),
            expected
        );
    }
}

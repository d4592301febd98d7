//! Compares all effects of single turns with a model, for each kind of request, ending and decision of the node. Also
//! checks what outlasts a turn: refusals, undecided steps, migrations that hang, and the directory.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor_macros::{actor, handlers};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Instant, Rng, Seed, Token};
use serde::{Deserialize, Serialize};

use super::faults::FAULT;
use super::planned_host::{Effect, Plan, PlannedHost};
use super::turn_model::{Case, Ending, Script, address, header, message, pick};
use crate::activation::encoded_payload::EncodedPayload;
use crate::activation::erased::{ActivationPhase, AnyActivation};
use crate::activation::host::Host;
use crate::activation::host::persistence::{DedupResult, OnCommit};
use crate::activation::host::step::Outgoing;
use crate::api::context::Context;
use crate::api::registry::Registry;
use crate::call::codec;
use crate::call::envelope::Payload;
use crate::call::invocation_source::InvocationSource;
use crate::call::reply_to::ReplyTo;
use crate::call::terminal_error::TerminalError;
use crate::durable::migration::DELETE;
use crate::durable::migration_trials::MigrationTrials;
use crate::durable::state_codec::StateCodec;

struct World {
    rng: Rng,
    host: Arc<PlannedHost>,
    registry: Registry,
}

/// Why an activation ends.
#[derive(Clone, Copy, Debug)]
enum Exit {
    Close,
    Rollback,
    Panic,
    Deletion,
}

/// Runs random turns, and panics at the first difference from their model.
pub fn play_turns(seed: u64) {
    let (rng, registry) = (Seed::from_number(seed).rng(), Registry::new().with::<Clerk>());
    let mut world = World { rng, host: PlannedHost::new(), registry };
    for _ in 0..40 {
        let case = Case::draw(&mut world.rng);
        assert_eq!(world.run(&world.activation(&address(0)), &case), case.predict(), "{case:?}");
        world.activation(&address(0)).close(None);
    }
    world.repeat_attempts();
    world.commit_late();
    world.commit_letter_late();
    world.hang_migrations();
    world.fill_directory();
    world.lose_answers();
    world.choose_stacks();
    world.drop_tasks();
}

impl World {
    fn activation(&self, address: &ActorAddress) -> Arc<dyn AnyActivation> {
        let clerk = self.registry.get("clerk").expect("the type is registered");
        let create = || clerk.create(address.clone(), Arc::<PlannedHost>::clone(&self.host));
        self.host.directory().get_or_create(address, create).0
    }

    fn deliver(&self, activation: &Arc<dyn AnyActivation>, case: &Case) {
        let (host, mut header) = (&self.host, case.header.clone());
        *host.plan.lock() = case.plan.clone();
        header.deadline = host.clock().now() + Duration::from_secs(1);
        let reply_to = if header.one_way { ReplyTo::None } else { ReplyTo::Callback(Box::new(|_| ())) };
        let arguments = codec::encode(&(case.script,)).expect("a script can be encoded");
        let payload = Box::new(EncodedPayload::new(arguments, reply_to, Arc::<PlannedHost>::clone(host)));
        payload.deliver(header, Arc::<dyn AnyActivation>::clone(activation));
    }

    fn run(&self, activation: &Arc<dyn AnyActivation>, case: &Case) -> Vec<Effect> {
        let host = &self.host;
        self.deliver(activation, case);
        Arc::clone(activation).start(true);
        host.pass(0);
        if case.script.is_slow {
            host.pass(1);
            host.pass(1);
        }
        let mut effects = std::mem::take(&mut *host.effects.lock());
        effects.sort();
        effects
    }

    /// A copy of a refused attempt gets the refusal without a run, for 90 seconds after it was first sent.
    fn repeat_attempts(&mut self) {
        let activation = self.activation(&address(0));
        let mut kept = BTreeMap::<u64, (u32, Option<Instant>)>::new();
        for _ in 0..16 {
            let rng = &mut self.rng;
            self.host.pass(pick(rng, &[0, 0, 1, 45, 89]));
            let (sequence, earlier, now) = (rng.below(2), pick(rng, &[0, 0, 1]), self.host.clock().now());
            let ending = pick(rng, &[Ending::Refuse, Ending::Refuse, Ending::Terminal]);
            let case = Case {
                header: header("retry").with_origin(message(sequence, earlier)),
                script: Script { ending, is_slow: rng.chance(0.25), ..Script::default() },
                plan: Plan { refuses_letters: true, ..Plan::default() },
            };
            let (mut expected, end) = (case.predict(), now + Duration::from_secs(90));
            let last = kept.remove(&sequence).filter(|(_, until)| until.is_none_or(|until| now < until));
            if let Some((_, until)) = last.filter(|(number, _)| *number == earlier) {
                expected = vec![Effect::Answer(Err(FailureCode::ActorError), false, 1_000 << earlier)];
                kept.insert(sequence, (earlier, Some(until.unwrap_or(end))));
            } else if ending == Ending::Refuse {
                kept.insert(sequence, (earlier, (!case.script.is_slow).then_some(end)));
            }
            assert_eq!(self.run(&activation, &case), expected, "{case:?} at {now} after {last:?}");
        }
        activation.close(None);
    }

    /// A step that is committed after its activation has ended removes the next one, whose state lacks this step. It
    /// does not matter why the activation has ended.
    fn commit_late(&mut self) {
        let (number, sends) = (self.rng.below(2) as u8, self.rng.below(2) as usize);
        let script = Script { number, sends, ..Script::default() };
        let exit = pick(&mut self.rng, &[Exit::Close, Exit::Rollback, Exit::Panic, Exit::Deletion]);
        let first = self.activation(&address(0));
        let mut pending = vec![(self.hold_commit(&first, "retry", script), number > 0 || sends > 0)];
        match exit {
            Exit::Close => first.close(None),
            Exit::Rollback => first.roll_back(),
            Exit::Panic => {
                let script = Script { ending: Ending::Panic, ..script };
                self.run(&first, &Case { header: header("retry"), script, plan: Plan::default() });
            }
            Exit::Deletion => pending.push((self.hold_commit(&first, DELETE, script), true)),
        }
        let directory = self.host.directory();
        assert!(directory.is_empty(), "an actor stays in memory after {exit:?}");
        for (on_commit, has_step) in pending {
            let successor = self.activation(&address(0));
            self.run(&successor, &Case { header: header("look"), script, plan: Plan::default() });
            on_commit(Ok(()));
            let effects = std::mem::take(&mut *self.host.effects.lock());
            assert!(matches!(effects[..], [Effect::Answer(Ok(_), ..)]), "{effects:?} after a late commit");
            assert_eq!(directory.is_empty(), has_step, "the eviction after {script:?} and {exit:?}");
            successor.close(None);
        }
        assert_eq!(directory.deadlines().waiting(), 0, "the deadlines of answered callers");
        self.host.pass(1);
    }

    /// Runs a call. Returns the callback that decides its commit.
    fn hold_commit(
        &self,
        activation: &Arc<dyn AnyActivation>,
        method: &'static str,
        script: Script,
    ) -> OnCommit {
        let plan = Plan { holds_commit: true, ..Plan::default() };
        self.run(activation, &Case { header: header(method), script, plan });
        self.host.held.lock().take().expect("the turn has reached the store")
    }

    /// A deadline that passes during the commit of a letter ends only the sender's wait. The store decides the report.
    fn commit_letter_late(&mut self) {
        let is_skipped = self.rng.chance(0.5);
        let reason = if is_skipped { FailureCode::NotDelivered } else { FailureCode::ActorError };
        let case = Case {
            header: header("discard").with_origin(message(1, 0)),
            script: Script { ending: Ending::Refuse, ..Script::default() },
            plan: Plan { is_skipped, holds_commit: true, ..Plan::default() },
        };
        let take_effects = || std::mem::take(&mut *self.host.effects.lock());
        for failure in [None, Some(FailureCode::Unknown), Some(FailureCode::DiskFull)] {
            let effects = self.run(&self.activation(&address(0)), &case);
            let is_held = matches!(effects[..], [Effect::Step { .. }, Effect::StoredLetter(_)]);
            assert!(is_held, "{effects:?} before the commit of {case:?}");
            self.host.pass(2);
            let expired = Effect::Answer(Err(FailureCode::Unknown), false, 0);
            assert_eq!(take_effects(), [expired], "the deadline of {case:?}");
            let on_commit = self.host.held.lock().take().expect("the turn has reached the store");
            on_commit(failure.map_or(Ok(()), |code| Err(Failure::new(code, FAULT))));
            let report = (failure != Some(FailureCode::DiskFull)).then_some(Effect::ReportedLetter(reason));
            assert_eq!(take_effects(), report.as_slice(), "a late commit with {failure:?} of {case:?}");
            self.activation(&address(0)).close(None);
            self.host.pass(1);
        }
    }

    /// The outcome of a request survives the loss of its answer or error, so its message is no dead letter.
    fn lose_answers(&self) {
        let (activation, script) = (self.activation(&address(0)), Script::default());
        let (name, key) = ("name".into(), Arc::<[u8]>::from(&b"key"[..]));
        let keyed = InvocationSource::of_key(Some(Arc::clone(&key)));
        let outside = InvocationSource::Outside { name, key, request: None, refusals: 0, principal: None };
        for origin in [keyed, outside.clone()] {
            let case = Case { header: header("mumble").with_origin(origin), script, plan: Plan::default() };
            let effects = self.run(&activation, &case);
            assert!(effects.contains(&Effect::StoredAnswer(Ok(Vec::new()))), "{effects:?} of {case:?}");
        }
        let known = Some(DedupResult::CachedReply(Err(Failure::new(FailureCode::BadAnswer, FAULT))));
        let plan = Plan { known, ..Plan::default() };
        let case = Case { header: header("tolerate").with_origin(outside), script, plan };
        let effects = self.run(&activation, &case);
        assert!(matches!(effects[..], [Effect::Answer(Ok(_), ..)]), "{effects:?} of {case:?}");
        activation.close(None);
    }

    /// An idle actor runs a call on the stack of its caller, unless nobody waits or the chain of calls is long.
    fn choose_stacks(&mut self) {
        let (activation, limit) = (self.activation(&address(0)), self.host.limits().inline_links as u64);
        let case = |header, number| Case {
            header,
            script: Script { number, ..Script::default() },
            plan: Plan::default(),
        };
        self.run(&activation, &case(header("mumble"), 1));
        for number in 2..6 {
            let (links, one_way) = (pick(&mut self.rng, &[0, limit - 1, limit]), self.rng.chance(0.3));
            let header = header("mumble").with_chain((1..=links).map(address).collect()).one_way(one_way);
            self.deliver(&activation, &case(header, number));
            let has_run = !self.host.effects.lock().is_empty();
            assert_eq!(has_run, !one_way && links < limit, "a turn after {links} links, one way: {one_way}");
            self.host.pass(0);
            assert!(!std::mem::take(&mut *self.host.effects.lock()).is_empty(), "a turn never runs");
        }
        activation.close(None);
        self.host.pass(1);
    }

    /// If the executor drops the task of a waiting turn, the actor leaves memory, and all queued callers are refused.
    fn drop_tasks(&mut self) {
        let (activation, queued) = (self.activation(&address(0)), 1 + self.rng.below(3) as usize);
        let case = |is_slow| Case {
            header: header("retry"),
            script: Script { is_slow, ..Script::default() },
            plan: Plan::default(),
        };
        self.run(&activation, &case(false));
        *self.host.threads.stalled.lock() = Some(Vec::new());
        self.deliver(&activation, &case(true));
        (0..queued).for_each(|_| self.deliver(&activation, &case(false)));
        let tasks = self.host.threads.stalled.lock().take();
        drop(tasks);
        let effects = std::mem::take(&mut *self.host.effects.lock());
        let refused = effects.iter().filter(|effect| matches!(effect, Effect::Answer(Err(_), ..))).count();
        assert!(refused >= queued, "{effects:?} for {queued} calls behind a dropped task");
        assert!(self.host.directory().get(&address(0)).is_none(), "an actor stays without its state");
        self.host.pass(1);
    }

    /// Migrations that hang block one thread for each actor, and two at most.
    fn hang_migrations(&mut self) {
        let (trials, host) = (MigrationTrials::default(), &*self.host);
        let ends = |actor: u64| {
            let (actor, codec) = (address(actor), StateCodec::<u64>::of(|_, _| ()));
            let mut trial = pin!(trials.run(host, &actor, codec, vec![0_u8].into()));
            host.inner.run(|cx| trial.as_mut().poll(cx)).is_ok()
        };
        let actors = [0, self.rng.below(2), self.rng.below(3)];
        host.threads.hang();
        assert_eq!(actors.map(ends), [false; 3], "migrations that hang");
        assert_eq!(host.threads.release(), 1 + usize::from(actors != [0; 3]), "the threads of {actors:?}");
        assert_eq!(actors.map(ends), [true; 3], "migrations after those that hung");
    }

    /// The tokens lie at the edges of partitions, and some are equal.
    fn fill_directory(&mut self) {
        let mut draw = || Token(pick(&mut self.rng, &[1, (1 << 56) - 1, 1 << 56, 3 << 56, u64::MAX]));
        let mut actors: Vec<_> = (0..10).map(|number| address(number).with_token(draw())).collect();
        let (start, end, directory) = (draw(), draw(), self.host.directory());
        let mut activations: Vec<_> = actors.iter().map(|actor| self.activation(actor)).collect();
        activations.remove(0).close(None);
        assert!(directory.get(&actors.remove(0)).is_none(), "a closed actor is found");
        let addresses = |found: Vec<Arc<dyn AnyActivation>>| -> Vec<ActorAddress> {
            found.iter().map(|activation| activation.address().clone()).collect()
        };
        actors.sort_by_key(|actor| (actor.token().0 >> 56, actor.clone()));
        assert_eq!(addresses(actors.iter().filter_map(|actor| directory.get(actor)).collect()), actors);
        let visited = addresses((0..directory.partitions()).flat_map(|it| directory.visit(it)).collect());
        assert_eq!((directory.len(), &visited), (actors.len(), &actors), "the actors in memory");
        actors.retain(|actor| (start..=end).contains(&actor.token()));
        actors.sort_by_key(ActorAddress::token);
        assert_eq!(addresses(directory.range(start, end)), actors, "the actors from {start:?} to {end:?}");
        for activation in activations.iter().step_by(2) {
            let case = Case { header: header("look"), script: Script::default(), plan: Plan::default() };
            self.run(activation, &case);
        }
        directory.clear();
        // References keep activations, so leaving the directory does not stop their calls.
        for activation in activations {
            assert_eq!(activation.status().phase, ActivationPhase::Closing, "an actor of a stopped node");
        }
        assert!(directory.is_empty(), "actors stay after their node has stopped");
    }
}

#[actor(crate = crate)]
#[derive(Default, Serialize, Deserialize)]
struct Clerk {
    number: u8,
    seal: Seal,
}

#[derive(Default, Serialize, Deserialize)]
enum Seal {
    #[default]
    Intact,
    #[serde(skip_deserializing)]
    Broken,
    #[serde(skip_serializing)]
    Secret,
}

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("the script ends with {0:?}")]
struct Refusal(Ending);

impl TerminalError for Refusal {
    fn is_terminal(&self) -> bool {
        self.0 == Ending::Terminal
    }
}

#[handlers(crate = crate)]
impl Clerk {
    #[on_error(retry(attempts = 4, age = "60s", backoff = "1s"))]
    async fn retry(&mut self, script: Script, ctx: &mut Context<'_>) -> Result<u8, Refusal> {
        self.number = script.number;
        self.seal = if script.ending == Ending::Unreadable { Seal::Broken } else { Seal::Intact };
        perform(script, ctx).await
    }

    #[on_error(dead_letter)]
    async fn discard(&mut self, script: Script, ctx: &mut Context<'_>) -> Result<u8, Refusal> {
        self.retry(script, ctx).await
    }

    #[on_error(accept)]
    async fn tolerate(&mut self, script: Script, ctx: &mut Context<'_>) -> Result<u8, Refusal> {
        self.retry(script, ctx).await
    }

    /// Succeeds with an answer that cannot be encoded.
    fn mumble(&mut self, script: Script) -> Seal {
        self.number = script.number;
        Seal::Secret
    }

    #[query]
    async fn look(&self, script: Script, ctx: &mut Context<'_>) -> Result<u8, Refusal> {
        perform(script, ctx).await
    }
}

async fn perform(script: Script, ctx: &Context<'_>) -> Result<u8, Refusal> {
    ctx.sleep(Duration::from_secs(2 * u64::from(script.is_slow))).await;
    let turn = ctx.turn().expect("the actor is durable");
    turn.add_cost(1);
    turn.add_cost(u64::from(script.number));
    for _ in 0..script.sends {
        let (from, to) = (ctx.address().clone(), ctx.address().clone());
        turn.send(Outgoing { from, to, method: "look".into(), arguments: Vec::new(), durable: true }).ok();
    }
    if script.calls {
        turn.note_changing_call();
    }
    match script.ending {
        Ending::Reply | Ending::Unreadable => {}
        Ending::Fault => turn.fail(Failure::new(FailureCode::DiskFull, FAULT)),
        Ending::Refuse | Ending::Terminal => return Err(Refusal(script.ending)),
        Ending::Panic => resume_unwind(Box::new(FAULT)),
    }
    Ok(script.number)
}

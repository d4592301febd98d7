//! A simulated world that pauses and resumes a type whose builds name their methods differently.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::channel::oneshot;
use gritmesh_actor::{
    Collection, DedupResult, Draft, InvocationSource, OnCommit, Outgoing, Persistence, ReminderInfo,
};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Rng, Seed};
use gritmesh_shard::{DETAIL_BYTES_MAX, PausedRow};
use gritmesh_sharding::ShardTable;
use gritmesh_testkit::pick;

use super::{MethodNames, PausedTypes, TypePauses, is_marker, markers};

/// The first and the later name of each method.
const METHODS: [[&str; 2]; 3] = [["charge", "collect"], ["refund", "pay_back"], ["ship", "dispatch"]];

/// Runs the world of one seed.
///
/// # Panics
/// If the pauses differ from their model, or an actor gets the marker of another shard.
pub fn play(seed: u64) {
    let rng = &mut Seed::from_number(seed).rng();
    check_commands(rng);
    check_markers(rng);
    assert!(TypePauses::read("no pauses").is_empty(), "an unreadable text pauses something");
    check_long_reasons(rng);
}

/// A reason is accepted exactly if the marker's row keeps all of it, however many bytes its characters take there.
fn check_long_reasons(rng: &mut Rng) {
    let (letter, width) = pick(rng, &[("x", 1), ("\"", 2), ("\u{e9}", 2), ("\u{20ac}", 3), ("\u{1f600}", 4)]);
    let mut pauses = TypePauses::default();
    pauses.set(None, Some(""));
    let room = DETAIL_BYTES_MAX - pauses.to_text().expect("an empty reason fits").len();
    for (bytes, expected) in [(room, None), (room + 1, Some(FailureCode::TooLarge))] {
        pauses.set(None, Some(&[letter.repeat(bytes / width), "x".repeat(bytes % width)].concat()));
        assert_eq!(pauses.to_text().err().map(|it| it.code), expected, "{bytes} bytes of `{letter}`");
        if let Ok(reason) = pauses.to_text() {
            let row =
                PausedRow::decode(PausedRow { time_unix_ms: 0, reason }.encode()).expect("the row is intact");
            assert_eq!(TypePauses::read(&row.reason), pauses, "the pauses in the row of a marker");
        }
    }
}

/// Both builds give commands. A pause keeps the name under which it began, and gets the newest reason.
fn check_commands(rng: &mut Rng) {
    let aliases = METHODS.map(|[first, _]| [first.to_owned()]);
    let names =
        |at: usize, build: usize| MethodNames { name: METHODS[at][build], aliases: &aliases[at][..build] };
    let mut pauses = TypePauses::default();
    // The listed name, the reason, and the newest build that has paused the method.
    let mut model = BTreeMap::<Option<usize>, (Option<String>, String, usize)>::new();
    for step in 0..16 {
        let (at, build) = (rng.chance(0.85).then(|| rng.below(3) as usize), rng.below(2) as usize);
        let (method, reason) =
            (at.map(|at| names(at, build)), rng.chance(0.6).then(|| format!("\"{step}\"")));
        let was_paused = model.keys().any(|paused| at.is_none() || *paused == at);
        assert_eq!(pauses.has(method), was_paused, "{method:?} in {pauses:?}");
        pauses.set(method, reason.as_deref());
        pauses = TypePauses::read(&pauses.to_text().expect("the reasons are short"));
        if let Some(reason) = reason {
            let entry =
                model.entry(at).or_insert_with(|| (method.map(|it| it.name.to_owned()), String::new(), 0));
            (entry.1, entry.2) = (reason, entry.2.max(build));
        } else {
            model.retain(|paused, _| at.is_some() && *paused != at);
        }
        let listed: BTreeMap<_, _> = model.values().map(|it| (it.0.clone(), it.1.clone())).collect();
        assert!(pauses.clone().into_list().eq(listed), "{pauses:?} are not {model:?}");
        let is_whole = model.contains_key(&None);
        assert_eq!((pauses.is_empty(), pauses.has_whole_type()), (model.is_empty(), is_whole), "{pauses:?}");
        let hosted = rng.below(2) as usize;
        let opened = pauses.clone().restrict("order", (0..3).map(|at| names(at, hosted)), || Ok(stored(0)));
        assert_eq!(opened.as_ref().err().map(|it| it.code), is_whole.then_some(FailureCode::Paused));
        let Ok(mut actor) = opened else { continue };
        let view = actor.snapshot().expect("the stored actor has snapshots");
        for (at, build) in (0..3).flat_map(|at| [(at, 0), (at, 1)]) {
            let (name, paused) =
                (METHODS[at][build], model.get(&Some(at)).filter(|it| build <= it.2.max(hosted)));
            let refusal = actor.why_paused(name);
            assert_eq!(view.why_paused(name), refusal, "`{name}` beside a waiting handler");
            let found =
                refusal.map(|it| (it.code, paused.is_some_and(|paused| it.detail.contains(&paused.1))));
            assert_eq!(found, paused.map(|_| (FailureCode::Paused, true)), "`{name}` in {pauses:?}");
        }
        assert_eq!(view.load(), stored(1).load(), "the snapshot of an actor with {pauses:?}");
        assert_eq!(answers(&mut *actor, step), answers(&mut *stored(0), step), "an actor with {pauses:?}");
    }
}

/// Each actor finds the marker that a command writes to its shard.
fn check_markers(rng: &mut Rng) {
    let types = PausedTypes::default();
    for count in [pick(rng, &[1, 2, 32]), 3 + rng.below(5) as u32] {
        let table = ShardTable::initial(count).expect("the number of shards is valid");
        for name in ["order", "cart"] {
            let all = markers(name, table.shards());
            let shard = |actor: &ActorAddress| table.shard_of(actor.token()).id;
            assert!(
                all.iter().map(shard).eq(table.shards().iter().map(|it| it.id)),
                "the markers are {all:?}"
            );
            let actor = ActorAddress::new(name, &rng.next_u64().to_string()).expect("the id is valid");
            let expected = all.iter().find(|marker| shard(marker) == shard(&actor));
            assert_eq!(types.marker_for(&actor, table.shards()).as_ref(), expected, "the marker of {actor}");
            assert!(all.iter().all(is_marker) && !is_marker(&actor), "{actor} is confused with {all:?}");
        }
    }
}

/// Everything that an activation learns from its store, except for pauses.
fn answers(actor: &mut dyn Persistence, key: u8) -> String {
    let origin = InvocationSource::Keyed { key: vec![key].into(), request: None };
    let (sender, mut committed) = oneshot::channel::<Result<(), Failure>>();
    actor.commit(None, Box::new(move |result| drop(sender.send(result))));
    let read = (actor.load(), actor.read("items").err(), actor.reminders(), committed.try_recv());
    format!(
        "{read:?} {:?}",
        (actor.deduplicate(&origin), actor.refusal(&origin, &[]), actor.why_no_letter(&origin))
    )
}

/// A store that gives no default answer, so that each question must reach it.
struct Echo(u8);

fn stored(state: u8) -> Box<dyn Persistence> {
    Box::new(Echo(state))
}

fn echo(question: impl std::fmt::Debug) -> Failure {
    Failure::new(FailureCode::Overloaded, format!("{question:?}"))
}

impl Persistence for Echo {
    fn load(&self) -> Option<Arc<[u8]>> {
        Some(vec![self.0].into())
    }

    fn read(&self, field: &str) -> Result<Box<dyn Collection>, Failure> {
        Err(echo(field))
    }

    fn reminders(&self) -> Vec<ReminderInfo> {
        vec![ReminderInfo::default()]
    }

    fn snapshot(&self) -> Option<Box<dyn Persistence>> {
        Some(stored(self.0 + 1))
    }

    fn deduplicate(&mut self, origin: &InvocationSource) -> DedupResult {
        DedupResult::CachedReply(Err(echo(origin)))
    }

    fn refusal(&mut self, origin: &InvocationSource, sends: &[Outgoing]) -> Option<Failure> {
        Some(echo((origin, sends.len())))
    }

    fn why_no_letter(&mut self, origin: &InvocationSource) -> Option<Failure> {
        Some(echo(origin))
    }

    fn commit(&mut self, step: Option<Draft>, on_commit: OnCommit) {
        on_commit(Err(echo(step.is_some())));
    }
}

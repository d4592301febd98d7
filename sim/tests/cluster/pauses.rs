//! Types and methods that are paused in the whole cluster.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use gritmesh_actor::{CallError, Context, Registry, ReminderError, Schedule, actor, handlers};
use gritmesh_core::{Node, ParameterName, StuckKind, StuckQuery, StuckStatus};
use gritmesh_runtime::{Failure, FailureCode};
use gritmesh_sim::Sim;
use serde::{Deserialize, Serialize};

/// Longer than the longest backoff.
const NEXT_ATTEMPT: Duration = Duration::from_secs(90);

#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Mill {
    sacks: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Mill {
    async fn grind(&mut self, sacks: u64) -> u64 {
        self.sacks += sacks;
        self.sacks
    }

    async fn order(&mut self, from: String, sacks: u64, ctx: &mut Context<'_>) -> Result<(), CallError> {
        ctx.actor::<Self>(&from).grind(sacks).send()
    }

    async fn grind_later(&mut self, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
        let soon = Schedule::after(Duration::from_secs(1));
        ctx.remind("later", soon, ctx.this::<Self>().grind(1))
    }

    #[query]
    fn sacks(&self) -> u64 {
        self.sacks
    }
}

struct Mills(Sim);

impl Mills {
    /// The mills, which are in many shards.
    fn ids() -> impl Iterator<Item = String> {
        (0..12).map(|number| format!("mill {number}"))
    }

    fn node(&self, node: u16) -> Arc<Node> {
        Arc::clone(self.0.node(node).unwrap())
    }

    fn grind(&mut self, id: &str) -> Result<u64, CallError> {
        let mill = self.0.actor::<Mill>(id);
        self.0.block_on(async { mill.grind(1).await }).unwrap()
    }

    fn sacks(&mut self, id: &str) -> Result<u64, CallError> {
        let mill = self.0.actor::<Mill>(id);
        self.0.block_on(async { mill.sacks().await }).unwrap()
    }

    fn pause(&mut self, method: Option<&str>) -> Result<(), Failure> {
        let node = self.node(1);
        self.0.block_on(async { node.pause_type("mill", method, "a fire").await }).unwrap()
    }

    fn resume(&mut self, method: Option<&str>) -> Result<bool, Failure> {
        let node = self.node(2);
        self.0.block_on(async { node.resume_type("mill", method).await }).unwrap()
    }

    /// Everything that is paused, as all nodes list it.
    fn paused(&mut self) -> Vec<StuckStatus> {
        let query = StuckQuery { kind: Some(StuckKind::Paused), ..StuckQuery::default() };
        let mut found = Vec::new();
        for number in 0..3 {
            let node = self.node(number);
            let (id, timeout) = (node.info().node_id, Duration::from_secs(5));
            let page = self.0.block_on(async { node.stuck_of(id, &query, 100, timeout).await });
            found.extend(page.unwrap().unwrap().stuck);
        }
        found
    }
}

fn is_paused<T>(result: &Result<T, CallError>) -> bool {
    matches!(result, Err(CallError::Paused { .. }))
}

#[test]
fn a_paused_method_waits_on_all_nodes_until_it_is_resumed() {
    let mut mills = Mills(Sim::new(31).nodes(3).register::<Mill>().start());
    assert!(Mills::ids().all(|id| mills.grind(&id) == Ok(1)), "all mills are in memory");
    assert_eq!(mills.pause(Some("grind")), Ok(()));
    for id in Mills::ids() {
        assert!(is_paused(&mills.grind(&id)), "{id}");
        assert_eq!(mills.sacks(&id), Ok(1), "its other methods run");
    }
    let (first, second) = (mills.0.actor::<Mill>("mill 0"), mills.0.actor::<Mill>("mill 2"));
    let sent = mills.0.block_on(async { first.order("mill 1".to_owned(), 5).await });
    assert_eq!(sent.unwrap(), Ok(()));
    mills.0.block_on(async { second.grind_later().await }).unwrap().unwrap();
    drop((first, second));

    for node in 0..3 {
        mills.0.crash(node);
    }
    for node in 0..3 {
        mills.0.restart(node);
    }
    assert!(mills.0.run_until(Duration::from_secs(20), Sim::is_ready));
    mills.0.advance(Duration::from_secs(10));
    assert!(Mills::ids().all(|id| is_paused(&mills.grind(&id)) && mills.sacks(&id) == Ok(1)));
    let paused = mills.paused();
    let listed: Vec<_> = paused.iter().map(|it| (&*it.actor, it.method.as_deref(), &*it.detail)).collect();
    assert_eq!(listed, [("mill", Some("grind"), "a fire")]);

    assert_eq!(mills.resume(Some("grind")), Ok(true));
    mills.0.advance(NEXT_ATTEMPT);
    assert_eq!((mills.sacks("mill 1"), mills.sacks("mill 2")), (Ok(6), Ok(2)), "nothing was lost");
    assert_eq!((mills.grind("mill 0"), mills.paused()), (Ok(2), vec![]));
}

#[test]
fn a_paused_type_answers_no_call_and_resumes_with_all_its_methods() {
    let mut mills = Mills(Sim::new(32).nodes(3).register::<Mill>().start());
    assert!(Mills::ids().all(|id| mills.grind(&id) == Ok(1)));
    // The second command must not undo the first one, although it follows at once.
    assert_eq!((mills.pause(Some("grind")), mills.pause(None)), (Ok(()), Ok(())));
    assert_eq!(mills.paused().len(), 2);
    assert!(Mills::ids().all(|id| is_paused(&mills.sacks(&id))));
    assert!(mills.resume(Some("grind")).is_err(), "the pause of the type would still block the method");
    assert_eq!(mills.resume(None), Ok(true));
    assert!(Mills::ids().all(|id| mills.grind(&id) == Ok(2)));
    assert!(mills.pause(Some("burn")).is_err(), "there is no such method");
}

#[test]
fn a_node_that_pauses_two_methods_at_once_keeps_both_pauses() {
    let mut mills = Mills(Sim::new(34).nodes(3).register::<Mill>().start());
    let node = mills.node(1);
    let pauses = join(
        node.pause_type("mill", Some("grind"), "a fire"),
        node.pause_type("mill", Some("order"), "a flood"),
    );
    assert_eq!(mills.0.block_on(pauses).unwrap(), (Ok(()), Ok(())));
    assert_eq!(mills.paused().len(), 2);
    assert!(Mills::ids().all(|id| is_paused(&mills.grind(&id))));
}

#[test]
fn only_a_host_pauses_a_method_and_any_node_resumes_it() {
    let other = Registry::new().with::<crate::Tally>();
    let host = other.clone().with::<Mill>();
    let mut mills = Mills(Sim::new(35).nodes(3).builds([other, host]).start());
    mills.0.roll(0, 1);
    mills.0.advance(Duration::from_secs(5));
    let refused = mills.pause(Some("gring")).unwrap_err();
    assert!(
        refused.code == FailureCode::UnknownType && refused.detail.ends_with("one of: n0"),
        "{refused:?}"
    );
    let node = mills.node(0);
    assert_eq!(mills.0.block_on(node.pause_type("mill", Some("grind"), "a fire")).unwrap(), Ok(()));
    assert_eq!(mills.resume(Some("grind")), Ok(true));
}

/// The next build renames `grind`, and gives it another parameter.
mod next {
    use super::*;

    #[actor(crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Mill {
        sacks: u64,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Mill {
        #[alias("grind")]
        async fn crush(&mut self, sacks: u64, #[default] spilled: u64) -> u64 {
            self.sacks += sacks - spilled;
            self.sacks
        }
    }
}

fn two_builds() -> Mills {
    let builds = [Registry::new().with::<Mill>(), Registry::new().with::<next::Mill>()];
    Mills(Sim::new(33).nodes(3).builds(builds).start())
}

#[test]
fn a_method_stays_paused_when_builds_rename_it() {
    let mut mills = two_builds();
    assert_eq!(mills.pause(Some("grind")), Ok(()));
    (0..3).for_each(|node| mills.0.roll(node, 1));
    for result in Mills::ids().map(|id| mills.grind(&id)) {
        assert!(is_paused(&result), "after an update: {result:?}");
    }
    assert_eq!(mills.resume(Some("crush")), Ok(true));
    assert!(Mills::ids().all(|id| mills.grind(&id) == Ok(1)));

    assert_eq!(mills.pause(Some("crush")), Ok(()));
    (0..3).for_each(|node| mills.0.roll(node, 0));
    for result in Mills::ids().map(|id| mills.grind(&id)) {
        assert!(is_paused(&result), "after a rollback: {result:?}");
    }
    assert_eq!(mills.resume(Some("grind")), Ok(true));
    assert_eq!((mills.grind("mill 0"), mills.paused()), (Ok(2), vec![]));
}

#[test]
fn an_old_node_finds_the_parameters_of_the_next_build() {
    let mut mills = two_builds();
    mills.0.roll(2, 1);
    mills.0.advance(Duration::from_secs(2));
    let mut parameters = |wanted: &'static str| {
        let node = mills.node(0);
        let fits = |parameters: &[ParameterName]| parameters.iter().any(|one| one.name == wanted);
        let found = mills.0.block_on(async { node.parameters("mill", "grind", fits).await });
        found.unwrap().unwrap().into_iter().map(|one| one.name).collect::<Vec<_>>()
    };
    assert_eq!(parameters("sacks"), ["sacks"]);
    assert_eq!(parameters("spilled"), ["sacks", "spilled"]);
    assert_eq!(parameters("misspelled"), ["sacks"], "the caller is told the parameters of this node");
}

//! Types and methods that operators have paused in the whole cluster.
//!
//! **Problem.** An operator pauses a type or one of its methods, for example because a handler damages data.
//! From then on, no node may run the type or the method, not even after a restart or a change of leaders.
//!
//! **Design.** Each shard stores the pauses that apply to its own actors, so its leader always knows them. For each
//! paused type, the shard stores a pause for a dummy actor, the *marker*, which never runs. The reason field of the
//! marker's row contains the type's [`TypePauses`], encoded as text. So pauses need no new command in the log, and
//! snapshots of the shard contain them. When a node loads an actor, it reads the marker. When the marker changes, all
//! actors of the type leave memory.
//!
//! A method stays paused in builds that name it differently. An older build finds its own name for the method among the
//! aliases that are stored with the pause, and a newer build finds the paused name among its own aliases.
//!
//! **Deliberately absent.** Support by earlier releases: their nodes ignore these pauses, and list the markers as paused
//! actors. An order for commands that different nodes run at the same time: a shard has no conditional write of a pause,
//! so one such command may undo the other.

#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gritmesh_actor::schema::MethodSchema;
use gritmesh_actor::{
    Collection, DedupResult, Draft, InvocationSource, OnCommit, Outgoing, Persistence, ReminderInfo,
};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode};
use gritmesh_shard::DETAIL_BYTES_MAX;
use gritmesh_sharding::Shard;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The tenant of all markers. Actors of this tenant are never loaded.
const TENANT: &str = "gritmesh.paused";

/// The search for markers tries addresses until it has one in every shard. This is the maximum number of tries per
/// shard. Usually, a few are enough.
const TRIES_PER_SHARD: usize = 1000;

/// Whether this is the address of a marker.
pub(super) fn is_marker(address: &ActorAddress) -> bool {
    address.tenant() == TENANT
}

/// The markers of a type, one for each shard, in the order of the shards.
pub(super) fn markers(actor_type: &str, shards: &[Shard]) -> Vec<ActorAddress> {
    let mut found = BTreeMap::new();
    for number in 0..shards.len() * TRIES_PER_SHARD {
        let Ok(marker) = ActorAddress::in_tenant(TENANT, actor_type, &number.to_string()) else { break };
        found.entry(index_of(&marker, shards)).or_insert(marker);
        if found.len() == shards.len() {
            break;
        }
    }
    found.into_values().collect()
}

fn index_of(actor: &ActorAddress, shards: &[Shard]) -> usize {
    shards.partition_point(|shard| shard.end < actor.token())
}

/// The markers of paused types, and the types whose pauses have changed. A node keeps both in memory.
#[derive(Debug, Default)]
pub(super) struct PausedTypes {
    /// The markers of types that this node hosts.
    markers: Mutex<BTreeMap<String, Vec<ActorAddress>>>,
    /// The hosted types whose pauses have changed since this node started. The newest rows of their markers
    /// may not be on the disk yet.
    changed: Mutex<BTreeSet<String>>,
    /// A command holds this lock from its read of the pauses to its last write. It writes all pauses of the type, so it
    /// would undo a command that ran in between.
    pub(super) command: Arc<futures::lock::Mutex<()>>,
}

impl PausedTypes {
    /// The marker in the shard of an actor.
    pub(super) fn marker_for(&self, actor: &ActorAddress, shards: &[Shard]) -> Option<ActorAddress> {
        let (mut known, name) = (self.markers.lock(), actor.actor_type());
        if known.get(name).is_none_or(|markers| markers.len() != shards.len()) {
            known.insert(name.to_owned(), markers(name, shards));
        }
        known.get(name)?.get(index_of(actor, shards)).cloned()
    }

    pub(super) fn note_change(&self, actor_type: &str) {
        self.changed.lock().insert(actor_type.to_owned());
    }

    pub(super) fn has_changed(&self, actor_type: &str) -> bool {
        self.changed.lock().contains(actor_type)
    }
}

/// The pauses of one type, each with its reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TypePauses {
    /// Why the whole type is paused; `None` if it is not.
    #[serde(default)]
    whole: Option<String>,
    /// The reason for each paused method, by the name of the method.
    #[serde(default)]
    methods: BTreeMap<String, String>,
    /// The other names of the paused methods, each with the name under which the method is paused.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    aliases: BTreeMap<String, String>,
}

/// All names of a method in one build.
#[derive(Clone, Copy, Debug)]
pub(super) struct MethodNames<'a> {
    pub(super) name: &'a str,
    pub(super) aliases: &'a [String],
}

impl<'a> MethodNames<'a> {
    /// The names of the methods of a build.
    pub(super) fn of(methods: &'a BTreeMap<String, MethodSchema>) -> impl Iterator<Item = Self> {
        methods.iter().map(|(name, method)| Self { name, aliases: &method.aliases })
    }

    pub(super) fn contains(self, name: &str) -> bool {
        self.name == name || self.aliases.iter().any(|alias| alias == name)
    }
}

impl TypePauses {
    pub(super) const fn has_whole_type(&self) -> bool {
        self.whole.is_some()
    }

    /// Parses the pauses from the reason field of a marker.
    pub(super) fn read(text: &str) -> Self {
        serde_json::from_str(text).unwrap_or_default()
    }

    /// Encodes the pauses for the reason field of a marker.
    ///
    /// # Errors
    /// If the text is too long for a row.
    pub(super) fn to_text(&self) -> Result<String, Failure> {
        let text = serde_json::to_string(self).expect("texts can be written");
        if text.len() <= DETAIL_BYTES_MAX {
            return Ok(text);
        }
        let detail = format!(
            "the paused methods and the reasons of one type have at most {DETAIL_BYTES_MAX} bytes together: give a \
             shorter reason, or pause the whole type"
        );
        Err(Failure::new(FailureCode::TooLarge, detail))
    }

    /// Pauses a method, or the whole type if `method` is `None`. If `reason` is `None`, resumes the method or type
    /// instead. Resuming a type also resumes all its methods.
    pub(super) fn set(&mut self, method: Option<MethodNames<'_>>, reason: Option<&str>) {
        let Some(method) = method else {
            match reason {
                Some(reason) => self.whole = Some(reason.to_owned()),
                None => *self = Self::default(),
            }
            return;
        };
        // A repeated pause keeps the stored aliases, because an older build does not know the method's newer names.
        if let Some(reason) = reason {
            let listed = self.find(method).map_or(method.name, |(listed, _)| listed).to_owned();
            let others = method.aliases.iter().map(String::as_str).chain([method.name]);
            let others = others.filter(|name| *name != listed);
            self.aliases.extend(others.map(|name| (name.to_owned(), listed.clone())));
            self.methods.insert(listed, reason.to_owned());
            return;
        }
        while let Some(listed) = self.find(method).map(|(listed, _)| listed.to_owned()) {
            self.methods.remove(&listed);
            self.aliases.retain(|_, paused| *paused != listed);
        }
    }

    /// The name under which a method is paused, and the reason.
    fn find(&self, method: MethodNames<'_>) -> Option<(&str, &str)> {
        let has_alias = |listed: &str| {
            self.aliases.iter().any(|(alias, paused)| paused == listed && method.contains(alias))
        };
        let found = self.methods.iter().find(|(listed, _)| method.contains(listed) || has_alias(listed));
        found.map(|(listed, reason)| (&**listed, &**reason))
    }

    /// Whether this method is paused. If `method` is `None`, whether the type or any of its methods is paused.
    pub(super) fn has(&self, method: Option<MethodNames<'_>>) -> bool {
        method.map_or(!self.is_empty(), |method| self.find(method).is_some())
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the paused methods, each with its reason. A pause of the whole type has `None` as its method.
    pub(super) fn into_list(self) -> impl Iterator<Item = (Option<String>, String)> {
        let methods = self.methods.into_iter().map(|(method, reason)| (Some(method), reason));
        self.whole.map(|reason| (None, reason)).into_iter().chain(methods)
    }

    /// Opens the stored data of an actor, and wraps it so that calls to paused methods fail. `methods` are the type's
    /// methods in the build that runs the actor.
    ///
    /// # Errors
    /// [`FailureCode::Paused`] if the whole type is paused.
    pub(super) fn restrict<'a>(
        self,
        actor_type: &str,
        methods: impl Iterator<Item = MethodNames<'a>>,
        open: impl FnOnce() -> Result<Box<dyn Persistence>, Failure>,
    ) -> Result<Box<dyn Persistence>, Failure> {
        if let Some(reason) = &self.whole {
            let detail = format!(
                "all actors of type `{actor_type}` are paused: {reason}; `gritmesh actor resume-type {actor_type}` \
                 resumes them"
            );
            return Err(Failure::new(FailureCode::Paused, detail));
        }
        let stored = open()?;
        if self.methods.is_empty() {
            return Ok(stored);
        }
        // Refuse the paused names and aliases even if `methods` lacks them: the actor's build may have just changed.
        let stored_names = self.methods.keys().chain(self.aliases.keys());
        let mut names: Vec<_> = stored_names.map(|name| MethodNames { name, aliases: &[] }).collect();
        for method in methods {
            names.push(method);
        }
        let refusals = names.into_iter().filter_map(|method| {
            let (listed, reason) = self.find(method)?;
            let detail = format!(
                "method `{listed}` of type `{actor_type}` is paused: {reason}; `gritmesh actor resume-type \
                 {actor_type} --method {listed}` resumes it"
            );
            Some((method.name.to_owned(), Failure::new(FailureCode::Paused, detail)))
        });
        Ok(Box::new(RestrictedActor { stored, refusals: Arc::new(refusals.collect()) }))
    }
}

/// The stored data of an actor, some of whose methods are paused.
struct RestrictedActor {
    stored: Box<dyn Persistence>,
    /// The failure of each paused method, by its name in this build.
    refusals: Arc<BTreeMap<String, Failure>>,
}

impl Persistence for RestrictedActor {
    fn why_paused(&self, method: &str) -> Option<Failure> {
        self.refusals.get(method).cloned()
    }

    fn snapshot(&self) -> Option<Box<dyn Persistence>> {
        Some(Box::new(Self { stored: self.stored.snapshot()?, refusals: Arc::clone(&self.refusals) }))
    }

    fn load(&self) -> Option<Arc<[u8]>> {
        self.stored.load()
    }

    fn read(&self, field: &str) -> Result<Box<dyn Collection>, Failure> {
        self.stored.read(field)
    }

    fn reminders(&self) -> Vec<ReminderInfo> {
        self.stored.reminders()
    }

    fn deduplicate(&mut self, origin: &InvocationSource) -> DedupResult {
        self.stored.deduplicate(origin)
    }

    fn refusal(&mut self, origin: &InvocationSource, sends: &[Outgoing]) -> Option<Failure> {
        self.stored.refusal(origin, sends)
    }

    fn why_no_letter(&mut self, origin: &InvocationSource) -> Option<Failure> {
        self.stored.why_no_letter(origin)
    }

    fn commit(&mut self, step: Option<Draft>, on_commit: OnCommit) {
        self.stored.commit(step, on_commit);
    }
}

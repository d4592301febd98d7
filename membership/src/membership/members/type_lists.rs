//! The lists of the actor types that members host.
//!
//! A list also has special entries: the build, the supported format level, the last known deployment decision,
//! and the announcement of a stop. No actor type can have the name of such an entry. A node that does not know
//! these entries treats them as actor types that nobody calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::TypesDigest;

use crate::message::TYPES_MAX;
use crate::options::Options;
use crate::view::Member;

/// The first and the longest pause before a missing list of actor types is requested again.
pub(super) const RETRY: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(30));

/// The prefix of the entry that names the build. No actor type has this prefix, because type names contain no colon.
const BUILD: &str = "build:";

/// The prefix of the entry with the highest format level that the member supports.
const LEVEL: &str = "level:";

/// The prefix of the entry with the number of the last deployment decision that the member knows.
const DECISION: &str = "decision:";

/// The prefix of the entry with which a member announces that it stops and keeps its data. The rest of the entry is the
/// member's former weight.
const STOP: &str = "stop:";

/// The format level of members that do not announce one.
const FIRST_LEVEL: u8 = 1;

#[derive(Debug)]
pub(super) struct TypeLists {
    pub(super) own: TypesDigest,
    pub(super) lists: BTreeMap<TypesDigest, Hosted>,
    pub(super) asking: bool,
    pub(super) pause: Duration,
}

/// A decoded list of actor types: the types themselves, and the values of the list's special entries.
#[derive(Debug)]
pub(super) struct Hosted {
    types: Arc<[String]>,
    build: Option<Arc<str>>,
    format_level: u8,
    decision: u64,
    weight_before_stop: Option<u16>,
}

impl Hosted {
    pub(super) fn read(list: &[String]) -> Self {
        let entry = |start: &str| list.iter().find_map(|name| name.strip_prefix(start));
        let is_type =
            |name: &&String| ![BUILD, LEVEL, DECISION, STOP].iter().any(|start| name.starts_with(start));
        Self {
            types: list.iter().filter(is_type).cloned().collect(),
            build: entry(BUILD).map(Arc::from),
            format_level: entry(LEVEL).and_then(|level| level.parse().ok()).unwrap_or(FIRST_LEVEL),
            decision: entry(DECISION).and_then(|decision| decision.parse().ok()).unwrap_or_default(),
            weight_before_stop: entry(STOP).and_then(|weight| weight.parse().ok()),
        }
    }

    pub(super) fn types(&self) -> &[String] {
        &self.types
    }

    /// The weight that the member had, if it has announced that it stops.
    pub(super) const fn weight_before_stop(&self) -> Option<u16> {
        self.weight_before_stop
    }
}

impl TypeLists {
    pub(super) fn new(digest: TypesDigest, own: &[String]) -> Self {
        let lists = BTreeMap::from([(digest, Hosted::read(own))]);
        Self { own: digest, lists, asking: false, pause: RETRY.0 }
    }

    /// Replaces this node's list.
    pub(super) fn set_own(&mut self, digest: TypesDigest, own: &[String]) {
        self.lists.insert(digest, Hosted::read(own));
        self.own = digest;
    }

    /// This node's list.
    pub(super) fn own(&self) -> Option<&Hosted> {
        self.lists.get(&self.own)
    }

    /// Sets a member's types, build and other values from the list of actor types that the member has announced.
    /// Returns false if that list is not known yet. Then the member keeps its types, its build and its format level.
    pub(super) fn fill(&self, member: &mut Member) -> bool {
        let hosted = self.lists.get(&member.info.types);
        member.decision = hosted.map_or(0, |hosted| hosted.decision);
        member.weight_before_stop = hosted.and_then(Hosted::weight_before_stop);
        let Some(hosted) = hosted else { return false };
        (member.types, member.build) = (Some(hosted.types.clone()), hosted.build.clone());
        member.format_level = Some(hosted.format_level);
        true
    }
}

/// The list that a node with these types and options announces.
pub(in crate::membership) fn announced(
    mut types: Vec<String>,
    options: &Options,
    weight_before_stop: Option<u16>,
) -> Vec<String> {
    let Options { build, format_level, decision, .. } = options;
    let level = (*format_level > FIRST_LEVEL).then(|| format!("{LEVEL}{format_level}"));
    let build = (!build.is_empty()).then(|| format!("{BUILD}{build}"));
    let decision = (*decision > 0).then(|| format!("{DECISION}{decision}"));
    let stop = weight_before_stop.map(|weight| format!("{STOP}{weight}"));
    // Special entries that do not fit are omitted, because other nodes would refuse a longer list.
    let room = TYPES_MAX.saturating_sub(types.len());
    types.extend(level.into_iter().chain(build).chain(decision).chain(stop).take(room));
    types.sort_unstable();
    types.dedup();
    types
}

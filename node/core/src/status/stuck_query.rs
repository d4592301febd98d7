//! Filters for stuck work, and the pages of its list.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use super::stuck::{StuckKind, StuckStatus};

/// A filter for stuck work.
#[derive(Clone, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct StuckQuery {
    /// Only stuck work of this kind.
    pub kind: Option<StuckKind>,
    /// Only work of actors of this type.
    pub actor_type: Option<String>,
    /// Only messages and reminders for this method.
    pub method: Option<String>,
    /// Only work whose last failure has this code.
    pub code: Option<String>,
    /// Only work that was already stuck at this time, in milliseconds since 1970.
    pub until_unix_ms: Option<u64>,
    /// Only work after this position: the position where the previous page ended.
    pub after: Option<StuckPosition>,
}

/// The position of an entry in the list of stuck work, which begins with the oldest entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct StuckPosition {
    /// When the work got stuck, in milliseconds since 1970.
    pub since_unix_ms: u64,
    /// The message's number. Messages of one sender that got stuck at the same time keep their order.
    pub sequence: u64,
    /// Distinguishes other work that got stuck at the same time.
    pub name: String,
}

/// A page of the list of stuck work.
#[derive(Clone, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct StuckPage {
    /// The oldest entries.
    pub stuck: Vec<StuckStatus>,
    /// The number of all entries that match, on this page and after it.
    pub total: u64,
    /// Whether there was too much stuck work to read all of it, a new leader still reads its rows, or a read has failed.
    /// Then entries may be missing.
    pub is_partial: bool,
}

impl StuckStatus {
    /// The most space that this entry takes in a node's answer.
    pub(crate) fn size_bytes(&self) -> usize {
        let optional = [&self.sender, &self.reminder, &self.method].into_iter().flatten();
        let texts = optional.chain([&self.actor, &self.code, &self.detail, &self.node]);
        size_of::<rkyv::Archived<Self>>()
            + align_of::<rkyv::Archived<Self>>()
            + texts.map(String::len).sum::<usize>()
    }

    /// The position of this entry in the list.
    pub fn position(&self) -> StuckPosition {
        let Self { kind, actor, sender, sequence, reminder, method, since_unix_ms, .. } = self;
        // Paused methods of one type have neither a sender nor a reminder, so the method's name distinguishes them.
        let other = sender.as_deref().or(reminder.as_deref()).or(method.as_deref()).unwrap_or_default();
        let name = format!("{} {actor} {other}", *kind as u8);
        StuckPosition { since_unix_ms: *since_unix_ms, sequence: sequence.unwrap_or(0), name }
    }
}

impl StuckPage {
    /// Joins the pages of several nodes into one with at most `limit` entries.
    pub fn joined(pages: Vec<Self>, limit: usize) -> Self {
        // A node's page may end before `limit`, because it must fit into one answer. That node's next entries may
        // be older than the entries of other nodes. So the joined page ends where the first incomplete page ends.
        let is_cut = |page: &&Self| (page.stuck.len() as u64) < page.total;
        let ends = pages.iter().filter(is_cut).filter_map(|page| page.stuck.last());
        let end = ends.map(StuckStatus::position).min();
        let (mut joined, mut found) = (Self::default(), BTreeMap::new());
        for page in pages {
            // If a shard's leader changed between the requests, two nodes may have reported the same entry.
            found.extend(page.stuck.into_iter().map(|status| (status.position(), status)));
            joined.total += page.total;
            joined.is_partial |= page.is_partial;
        }
        found.retain(|position, _| end.as_ref().is_none_or(|end| position <= end));
        joined.stuck = found.into_values().take(limit).collect();
        joined
    }

    /// The position after which the next page begins. `None` if this is the last page.
    ///
    /// Only paused actors and dead letters keep their positions. Other stuck work may move between two requests, so its
    /// pages may skip or repeat an entry.
    pub fn next(&self) -> Option<StuckPosition> {
        self.stuck.last().filter(|_| (self.stuck.len() as u64) < self.total).map(StuckStatus::position)
    }
}

impl fmt::Display for StuckPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.since_unix_ms, self.sequence, self.name)
    }
}

/// The text is not the position of an entry in the list of stuck work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it is not the `next` of a page")]
pub struct ParseStuckPositionError;

impl FromStr for StuckPosition {
    type Err = ParseStuckPositionError;

    fn from_str(text: &str) -> Result<Self, ParseStuckPositionError> {
        let mut parts = text.splitn(3, '-');
        let mut part = || parts.next().ok_or(ParseStuckPositionError);
        let (since_unix_ms, sequence, name) =
            (part()?.parse::<u64>(), part()?.parse::<u64>(), part()?.to_owned());
        match (since_unix_ms, sequence) {
            (Ok(since_unix_ms), Ok(sequence)) => Ok(Self { since_unix_ms, sequence, name }),
            _ => Err(ParseStuckPositionError),
        }
    }
}

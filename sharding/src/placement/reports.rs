//! What this node knows about the shards: the table, and the reports of the leaders on this node.
//!
//! Reports of peers may contradict those of the leaders on this node, and this module decides which ones
//! are right. A report replaces the table's entry if the report is newer, whichever node sent it. So a
//! false report with a great term would replace the true entry permanently if no node corrected it. The
//! shard's leader corrects it by repeating its own report with an even greater term. From then on the
//! table's term for the shard is greater than the term in the shard's log. Later leaders also use terms
//! above the table's in their reports, so every node still recognizes the newest report.
//!
//! A leader may also have been deposed without knowing it yet. So the table keeps the leader's own
//! report for now, and the leader contradicts the peer only if it still leads after [`DISPUTE_TIME`].
//! By then a deposed leader has heard from its successor or lost its lease.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gritmesh_runtime::{Instant, NodeId, ShardId};

use super::event::Effect;
use super::members::Members;
use super::options::Options;
use crate::sabotage::ShardingSabotage;
use crate::table::{Descriptor, Shard, ShardTable, UpdateResult, Version};

/// If a peer reports that another node leads a shard, the shard's leader waits this long before it
/// contradicts the report: the leader may have been deposed without knowing it yet.
const DISPUTE_TIME: Duration = Duration::from_millis(1500);

/// Maximum plausible difference in terms between a new leader and a deposed leader that has not noticed
/// its successor yet. If a report's term is further ahead, then either the report is false, or a leader
/// has raised its term to override a false report.
const PLAUSIBLE_MAX: u64 = 1024;

/// To override a false report, a leader repeats its own report with the false term plus this amount. The amount exceeds
/// [`PLAUSIBLE_MAX`], so a later leader can tell that the table's term was raised and does not come from an election.
const STEP: u64 = 2 * PLAUSIBLE_MAX;

/// Minimum time between two contradictions by a shard's leader, regardless of the number of false reports.
const CONTRADICTION_INTERVAL: Duration = Duration::from_millis(200);

/// The shard table, and the reports of the leaders on this node.
#[derive(Debug)]
pub(super) struct Reports {
    me: NodeId,
    /// If at most this many peers are alive, this node forwards each report of a new leader to the previous leader.
    /// With more peers, it does so only if the report's term is implausibly high.
    asked_by_all: usize,
    sabotage: ShardingSabotage,
    table: Option<ShardTable>,
    /// The hash of the table, and the nodes that hold a shard. Each comparison with a peer needs them, and the table
    /// seldom changes in between.
    summary: OnceCell<(u64, BTreeSet<NodeId>)>,
    /// The last reports of the local leaders about their shards. At most one for each shard.
    own: BTreeMap<ShardId, Descriptor>,
    /// Reports of peers that contradict the leaders on this node. At most one for each shard of the table.
    disputes: BTreeMap<ShardId, Dispute>,
    /// When the leader of each shard last contradicted a report.
    contradicted: BTreeMap<ShardId, Instant>,
    changes: Changes,
}

#[derive(Debug)]
struct Dispute {
    /// The newest report that contradicts the local leader.
    report: Descriptor,
    due: Instant,
}

/// What has changed in the shard table since the last call of [`Reports::take_changes`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Changes {
    /// Whether the shard table has changed.
    pub(super) table: bool,
    /// Whether the shard table must be compared with the desired placement now.
    pub(super) needs_review: bool,
}

impl Reports {
    pub(super) const fn new(me: NodeId, options: &Options) -> Self {
        Self {
            me,
            asked_by_all: options.limits.asked_by_all,
            sabotage: options.sabotage,
            table: None,
            summary: OnceCell::new(),
            own: BTreeMap::new(),
            disputes: BTreeMap::new(),
            contradicted: BTreeMap::new(),
            changes: Changes { table: false, needs_review: false },
        }
    }

    pub(super) const fn table(&self) -> Option<&ShardTable> {
        self.table.as_ref()
    }

    /// The hash of the table, or 0 without a table.
    pub(super) fn hash(&self) -> u64 {
        self.summary().0
    }

    /// The nodes that hold a shard, according to the table.
    pub(super) fn holders(&self) -> BTreeSet<NodeId> {
        self.summary().1.clone()
    }

    fn summary(&self) -> &(u64, BTreeSet<NodeId>) {
        let of = |table: &ShardTable| (table.hash(), table.holders());
        self.summary.get_or_init(|| self.table.as_ref().map(of).unwrap_or_default())
    }

    /// Whether the shard's leader is on this node.
    pub(super) fn has_leader_of(&self, shard: ShardId) -> bool {
        self.own.contains_key(&shard)
    }

    /// Whether the leader of any shard is on this node.
    pub(super) fn has_any_leader(&self) -> bool {
        !self.own.is_empty()
    }

    /// The shards that are led on this node, except those for which a peer's report contradicts the local
    /// leader.
    pub(super) fn led(&self) -> Vec<&Shard> {
        let shards = self.own.keys().filter_map(|shard| self.table.as_ref()?.shard(*shard));
        let undisputed =
            |shard: &&Shard| shard.leader == Some(self.me) && !self.disputes.contains_key(&shard.id);
        shards.filter(undisputed).collect()
    }

    /// When the first dispute between a peer's report and the local leader ends. `None` if there is none.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.disputes.values().map(|dispute| dispute.due).min()
    }

    pub(super) fn take_changes(&mut self) -> Changes {
        std::mem::take(&mut self.changes)
    }

    fn note_change(&mut self) {
        self.summary.take();
        self.changes = Changes { table: true, needs_review: true };
    }

    /// Merges a whole table. The first table is adopted as a whole, and later ones entry by entry. Returns
    /// whether the sender's table has outdated entries.
    pub(super) fn handle_table(
        &mut self,
        now: Instant,
        table: ShardTable,
        members: &Members,
        out: &mut Vec<Effect>,
    ) -> bool {
        let Some(known) = &self.table else {
            let table = self.table.insert(table.limit_jumps());
            // The local replicas may have reported before the table arrived. The table may lack their
            // reports, so they are added.
            self.own.retain(|_, own| !matches!(table.update_own(own.clone()), UpdateResult::Refused(_)));
            self.note_change();
            self.dispute_first(now, out);
            return false;
        };
        // Ranges cannot change, so a table with other ranges is not from this cluster.
        let mut other_is_behind = false;
        if known.has_ranges_of(&table) {
            for shard in table.shards() {
                let result = self.handle_report(now, shard.descriptor(), members, out);
                other_is_behind |= matches!(result, UpdateResult::Stale(_));
            }
        }
        other_is_behind
    }

    /// Compares the first shard table that this node gets with the earlier reports of its local leaders. An
    /// entry that seems newer and says something else is a conflict, even if it names the right leader.
    fn dispute_first(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let table = self.table.iter().flat_map(|table| table.shards());
        let contradicts =
            |entry: &Descriptor| self.own.get(&entry.shard).is_some_and(|own| !entry.agrees_with(own));
        let reports: Vec<Descriptor> = table.map(Shard::descriptor).filter(contradicts).collect();
        reports.into_iter().for_each(|report| self.handle_newer_entry(now, false, report, out));
    }

    pub(super) fn handle_descriptor(
        &mut self,
        now: Instant,
        descriptor: Descriptor,
        members: &Members,
        out: &mut Vec<Effect>,
    ) {
        let claimant = descriptor.leader;
        if let UpdateResult::Stale(known) = self.handle_report(now, descriptor, members, out) {
            self.correct_claimant(claimant, known, members, out);
        }
    }

    /// Adopts a peer's report about a shard. If a newer report contradicts the shard's local leader, the
    /// leader first checks whether it still leads.
    fn handle_report(
        &mut self,
        now: Instant,
        mut report: Descriptor,
        members: &Members,
        out: &mut Vec<Effect>,
    ) -> UpdateResult {
        // This node has no table yet, so it drops the report. The table that it will receive contains the
        // report, or a later comparison of tables supplies it.
        let Some(table) = &mut self.table else { return UpdateResult::Known };
        let Some(known) = table.shard(report.shard) else { return table.update(report) };
        let known = known.descriptor();
        if let Some(own) = self.own.get(&report.shard)
            && report.check().is_ok()
        {
            report.version = report.version.limit_jump(known.version);
            if report.rank() > known.rank() && !report.agrees_with(own) {
                self.dispute(now, report, out);
                return UpdateResult::Known;
            }
        }
        let updated = table.update(report.clone());
        if updated == UpdateResult::Newer {
            self.note_change();
            self.notify_deposed(&known, report, members, out);
        }
        updated
    }

    /// If a report names a new leader, forwards the report to the previous leader. If the report is
    /// false, the previous leader contradicts it with a broadcast.
    fn notify_deposed(
        &self,
        known: &Descriptor,
        report: Descriptor,
        members: &Members,
        out: &mut Vec<Effect>,
    ) {
        let Some(to) = known.leader.filter(|leader| *leader != self.me && known.leader != report.leader)
        else {
            return;
        };
        let doubtful = report.version.term > known.version.term.saturating_add(PLAUSIBLE_MAX);
        let few = members.alive_peers().nth(self.asked_by_all).is_none();
        if (few || doubtful) && members.is_alive(&to) {
            out.push(Effect::SendDescriptor { to, descriptor: report });
        }
    }

    /// Adopts the report of a local replica about its shard, and broadcasts it.
    pub(super) fn handle_own_report(&mut self, now: Instant, own: Descriptor, out: &mut Vec<Effect>) {
        let (shard, leads) = (own.shard, own.leader == Some(self.me));
        let updated = self.table.as_mut().map(|table| table.update_own(own.clone()));
        if let Some(UpdateResult::Refused(_)) = updated {
            return;
        }
        if updated == Some(UpdateResult::Newer) {
            self.note_change();
        }
        self.changes.needs_review = true;
        let before = if leads { self.own.insert(shard, own.clone()) } else { self.own.remove(&shard) };
        if before.as_ref() == Some(&own) {
            return;
        }
        match updated {
            Some(UpdateResult::Stale(known)) if leads => {
                self.handle_newer_entry(now, before.is_some(), known, out)
            }
            Some(UpdateResult::Stale(_)) => {}
            _ => out.push(Effect::Broadcast(own)),
        }
    }

    /// Handles a conflict: a local leader has just reported, but the shard table has an entry that seems even newer.
    fn handle_newer_entry(&mut self, now: Instant, led: bool, known: Descriptor, out: &mut Vec<Effect>) {
        let Some(own) = self.own.get(&known.shard) else { return };
        let ahead = known.version.term.saturating_sub(own.version.term);
        if known.leader == Some(self.me) && led {
            // The table's entry is this leader's own earlier report, whose term was raised to override a false report.
            // The new report must rank higher. So it takes the raised term, plus one unless its epoch is newer.
            let term = known.version.term + u64::from(own.version.epoch <= known.version.epoch);
            self.republish_own(known.shard, term, out);
        } else if ahead > PLAUSIBLE_MAX {
            self.republish_own(known.shard, known.version.term.saturating_add(STEP), out);
        } else {
            self.dispute(now, known, out);
        }
    }

    /// Stores a report that contradicts a local leader, and makes the replica check whether it still leads.
    fn dispute(&mut self, now: Instant, report: Descriptor, out: &mut Vec<Effect>) {
        let shard = report.shard;
        match self.disputes.get_mut(&shard) {
            Some(dispute) if dispute.report.rank() < report.rank() => dispute.report = report,
            Some(_) => {}
            None => {
                let last = self.contradicted.get(&shard).copied().unwrap_or_default();
                let due = (now + DISPUTE_TIME).max(last + CONTRADICTION_INTERVAL);
                self.disputes.insert(shard, Dispute { report, due });
                out.push(Effect::CheckLeadership(shard));
            }
        }
    }

    /// Contradicts reports that have been disputed for [`DISPUTE_TIME`], if the local leader still leads.
    pub(super) fn contradict(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let due = self.disputes.iter().filter(|(_, dispute)| dispute.due <= now);
        let due: Vec<ShardId> = due.map(|(shard, _)| *shard).collect();
        for shard in due {
            let Some(dispute) = self.disputes.remove(&shard) else { continue };
            // No moves were requested for these shards while it was unclear who leads them, so they are
            // reviewed now.
            self.changes.needs_review = true;
            if self.sabotage.never_contradicts() {
                continue;
            }
            let known = self.table.as_ref().and_then(|table| table.shard(shard)).map(Shard::descriptor);
            if known
                .is_some_and(|known| known.leader == Some(self.me) && known.rank() > dispute.report.rank())
            {
                continue;
            }
            self.contradicted.insert(shard, now);
            self.republish_own(shard, dispute.report.version.term.saturating_add(STEP), out);
        }
    }

    /// Repeats the local leader's report with a term that every node considers newer.
    fn republish_own(&mut self, shard: ShardId, term: u64, out: &mut Vec<Effect>) {
        let (Some(own), Some(table)) = (self.own.get(&shard), &mut self.table) else { return };
        let known = table.shard(shard).map_or(Version::ZERO, Shard::version);
        let version = Version { term: term.max(known.term), epoch: own.version.epoch };
        let report = Descriptor { version, ..own.clone() };
        if table.update_own(report.clone()) == UpdateResult::Newer {
            self.note_change();
            out.push(Effect::Broadcast(report));
        }
    }

    /// Handles the end of a local leadership. If this node was disputing a peer's report of another leader, the
    /// peer was right, so the table now adopts that report.
    pub(super) fn handle_lost_leadership(&mut self, shard: ShardId) {
        self.own.remove(&shard);
        self.changes.needs_review = true;
        self.contradicted.remove(&shard);
        let dispute = self.disputes.remove(&shard);
        if let (Some(dispute), Some(table)) = (dispute, &mut self.table)
            && table.update(dispute.report) == UpdateResult::Newer
        {
            self.note_change();
        }
    }

    /// Sends the current descriptor to a node that wrongly claims to lead a shard whose leader is on this
    /// node.
    fn correct_claimant(
        &self,
        claimant: Option<NodeId>,
        known: Descriptor,
        members: &Members,
        out: &mut Vec<Effect>,
    ) {
        let Some(to) = claimant else { return };
        if known.leader == Some(self.me) && to != self.me && members.is_alive(&to) {
            out.push(Effect::SendDescriptor { to, descriptor: known });
        }
    }
}

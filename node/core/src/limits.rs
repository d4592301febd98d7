//! All limits of a node, including those of its engines.

use std::time::Duration;

use gritmesh_actor::ActorLimits;
use gritmesh_membership::MembershipLimits;
use gritmesh_runtime::{LimitSet, NamedLimit, limits};
use gritmesh_shard::{CutLimits, ShardLimits};
use gritmesh_sharding::{PlacementLimits, ReplicaLimits};
use gritmesh_store::exchange::ExchangeLimits;

use crate::duplicate_filter::NUMBERS_REMEMBERED;

/// The minimum retention period of answers that are stored for idempotency keys. If it were shorter, a caller
/// that retries after its deadline would find no answer.
pub const ANSWERS_KEPT_MIN: Duration = Duration::from_secs(60);

/// Limits of a node's machines. Operators do not set them. The simulator makes some of them small.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeLimits {
    /// Limits of actors in memory.
    pub actor: ActorLimits,
    /// Limits of calls between nodes.
    pub calls: CallLimits,
    /// Limits of membership.
    pub membership: MembershipLimits,
    /// Limits of placement.
    pub placement: PlacementLimits,
    /// Limits of Control.
    pub control: ControlLimits,
    /// Limits of drivers.
    pub driver: DriverLimits,
    /// Limits of engines.
    pub engine: EngineLimits,
    /// Limits of the search for a node with another build.
    pub builds: BuildLimits,
    /// Limits of replicas.
    pub replica: ReplicaLimits,
    /// Limits of snapshot transfers between replicas.
    pub pulls: PullLimits,
    /// Limits of the state machine that applies a shard's log.
    pub shard: ShardLimits,
    /// Limits of the exchange of pieces of large objects.
    pub exchange: ExchangeLimits,
    /// Limits of large objects.
    pub objects: ObjectLimits,
    /// Limits of the cuts of histories.
    pub cut: CutLimits,
    /// Limits of the scrubber.
    pub scrub: ScrubLimits,
    /// Limits of copies between nodes.
    pub copies: CopyLimits,
    /// Limits of deployments.
    pub deployments: DeploymentLimits,
}

impl LimitSet for NodeLimits {
    fn each(&mut self, see: &mut dyn FnMut(NamedLimit<'_>)) {
        self.actor.each(see);
        self.calls.each(see);
        self.membership.each(see);
        self.placement.each(see);
        self.control.each(see);
        self.driver.each(see);
        self.engine.each(see);
        self.builds.each(see);
        self.replica.each(see);
        self.pulls.each(see);
        self.shard.each(see);
        self.exchange.each(see);
        self.objects.each(see);
        self.cut.each(see);
        self.scrub.each(see);
        self.copies.each(see);
        self.deployments.each(see);
    }
}

limits! {
    /// Limits of Control.
    pub struct ControlLimits in "control" {
        /// Up to this number of live members, a node sends a shard's new descriptor directly to every member. In a
        /// larger cluster, only gossip spreads the descriptor. Founding a cluster of this size sends each member about
        /// 300 small messages within the first second.
        told_directly: usize = 16, small ["0", "3"];
    }
}

limits! {
    /// Limits of a driver.
    pub struct DriverLimits in "driver" {
        /// The maximum number of events in one batch. It limits how long effects wait, because they are
        /// performed after the whole batch.
        batch_events: usize = 1024, small ["1", "2", "5"];
        /// Handlers cannot start while a machine is locked. Once this many are waiting, the driver unlocks the machine
        /// and starts them, even if more events are queued. It checks the number after each batch of events.
        deferred: usize = 128, small ["1"];
    }
}

limits! {
    /// Limits of calls between nodes.
    pub struct CallLimits in "calls" {
        /// The maximum number of parked calls of an engine: calls that it cannot deliver or send yet. The
        /// replacement of a dead leader takes a second or two, so the limit is the number of calls that a busy
        /// node gets in that time. Further calls fail with `Overloaded`.
        parked: usize = 1 << 15, small ["2", "20"];
        /// The maximum size of the arguments of all parked calls of an engine, in bytes. A call that does not
        /// fit fails with `Overloaded`, unless no other call is parked. This includes a call that comes back
        /// unsent or redirected. A parked call stays in memory until its deadline, which may be a day away.
        parked_bytes: usize = 64 << 20, small ["100"];
        /// The maximum number of calls that one engine has sent to other nodes and that have no answer yet.
        /// Each holds its arguments, so this bounds memory. Further calls fail with `Overloaded`.
        pending: usize = 1 << 17, small ["60"];
        /// The maximum number of redirects that a call follows without a pause. More redirects mean that the
        /// nodes disagree about which of them serves the shard, so the call waits.
        redirects: u32 = 4, small ["0", "1"];
        /// The maximum number of times that a one-way message is sent from one node to another. Its sender does
        /// not wait for an answer and so cannot follow a redirect. Instead, a node that does not serve the
        /// shard forwards the message.
        hops: u8 = 4, small ["1", "2"];
        /// The size of the window of call numbers in which calls from a peer can arrive out of order. A call
        /// with an older number counts as a duplicate. A window never has more than
        /// [`NUMBERS_REMEMBERED`](crate::duplicate_filter::NUMBERS_REMEMBERED) numbers.
        out_of_order: u64 = NUMBERS_REMEMBERED, small ["1", "20"];
        /// The maximum number of disconnected peers whose call numbers are kept in case they reconnect. Above
        /// the limit, a node forgets the peer that disconnected first, and no longer detects duplicates of that
        /// peer's earlier calls. So a cluster should have fewer nodes than this limit.
        absent_peers: usize = 4096, small ["6"];
        /// The timeout of one attempt to deliver a message or a reminder. Delivery retries by itself, so this only
        /// bounds how long an unanswered call is kept.
        delivery: Duration = Duration::from_secs(30), small ["1s"];
    }
}

limits! {
    /// Limits of an engine.
    pub struct EngineLimits in "engine" {
        /// The maximum length of a shard's commit queue. The queue contains commands that are not proposed yet,
        /// proposed log entries that are not committed yet, and linearizable reads. At the limit, further steps
        /// are refused, and their actors return to their last committed step.
        waiting: usize = 8192, small ["30"];
        /// The maximum size of a log entry with several commands, in bytes. Larger entries would hardly lower
        /// the cost of each command, and would delay other entries. A larger command gets an entry of its own.
        entry_bytes: usize = 256 * 1024, small ["1", "2000"];
        /// The maximum number of refused steps that a shard's leader remembers, one for each actor. A step that builds
        /// on a refused step must be refused too. If the leader remembers the first step, it refuses the second before
        /// proposing it. Otherwise the replicas refuse it when they apply the log.
        refused: usize = 1024, small ["1"];
        /// The maximum number of keys in write-behind. Above it, the changes are written early, which limits
        /// memory to some megabytes.
        lazy_keys: usize = 16 * 1024, small ["0", "2", "20"];
        /// The minimum retention period of answers that are stored for idempotency keys.
        answers_kept_min: Duration = ANSWERS_KEPT_MIN, small ["20s"];
        /// The pause before a write is retried on a full disk.
        full_pause: Duration = Duration::from_millis(500), small ["20ms"];
        /// The pause before a write is retried on an overloaded disk.
        overloaded_pause: Duration = Duration::from_millis(20), small ["1ms"];
        /// How long a peer's report of a full disk is valid. Active replicas exchange messages several times
        /// a second, so a report is renewed in time.
        full_heard_for: Duration = Duration::from_secs(5), small ["500ms"];
        /// How often a node tells the other members of a shard that its own replica is damaged.
        damage_told_every: Duration = Duration::from_secs(2), small ["50ms"];
        /// The timeout of a leadership transfer, after which the shard is served here again. It counts from the end of
        /// the running calls. The transfer fails early if the other node does not take over within one election
        /// timeout.
        hand_over: Duration = Duration::from_secs(3), small ["1500ms"];
        /// The first backoff of a call that could not be routed. It doubles with each retry.
        retry_min: Duration = Duration::from_millis(20), small ["1ms"];
        /// The longest backoff of a call that could not be routed.
        retry_max: Duration = Duration::from_millis(500), small ["20ms"];
        /// After a change of leader, an engine reads the shard's pending messages and reminders from the disk
        /// in slices. This is the number of rows in a slice. A row takes about five microseconds, including its
        /// entry in memory.
        turn: usize = 512, small ["9", "40"];
        /// The interval between the starts of two slices in which an engine reads pending messages and reminders after
        /// a change of leader. A slice takes about half of this interval, so that a long backlog leaves time for calls.
        turn_every: Duration = Duration::from_millis(5), small ["20ms", "100ms"];
        /// The maximum number of reminders in one read from the disk after a change of leader. It is also the maximum
        /// number of sender-receiver pairs in one read of the pending messages.
        portion: usize = 256, small ["1", "2"];
        /// The maximum number of unanswered messages from a backlog. At the limit, an engine stops reading the backlog.
        /// So a call waits behind about this many messages. The number is enough to fill the batches of the receivers.
        backlog_window: u64 = 256, small ["4", "20"];
        /// How long an unanswered message counts for `backlog_window`. Even busy receivers answer sooner. Each time
        /// slow or unreachable receivers fill the window, the messages to other receivers wait for this long.
        backlog_timeout: Duration = Duration::from_millis(500), small ["20ms"];
        /// The maximum number of shards that an engine scans each second for expired answers of calls with
        /// idempotency keys, and for expired dead letters. With `rows_per_look` rows in each scan, the scans for
        /// answers take about two milliseconds.
        looks_per_second: usize = 8, small ["1"];
        /// The maximum number of additional scans each second in shards where many answers have expired. These scans
        /// take up to 20 ms. They remove answers faster than an engine can make steps.
        further_looks: usize = 80, small ["0", "2"];
        /// The number of rows in each scan for expired answers or dead letters.
        rows_per_look: usize = 256, small ["1", "3"];
    }
}

limits! {
    /// Limits of the search for a node whose build can run a call that this node's build cannot.
    pub struct BuildLimits in "builds" {
        /// The minimum time between two transfers of a shard to nodes with other builds. The shard's calls
        /// wait during each transfer.
        hand_over_every: Duration = Duration::from_secs(5), small ["200ms"];
        /// The maximum time for which a node keeps the leadership of a shard that it received because of its build,
        /// even if placement prefers another leader. It is several times the downtime of a node in a rolling update.
        kept: Duration = Duration::from_secs(60), small ["2s"];
        /// A leader may keep a shard that placement assigns to this node, because this node's build cannot run some
        /// work. That leader asks every second whether this node can run the work now. After each request, this node
        /// assumes for this long that the leader still keeps the shard.
        kept_heard_for: Duration = Duration::from_secs(5), small ["2s"];
        /// How long a node waits for a replica to answer whether its build can run a call.
        answer: Duration = Duration::from_millis(500), small ["100ms"];
        /// How long a node remembers which build can run a call. Many calls reach the wrong build at the same
        /// moment, so one answer serves all of them.
        answered_for: Duration = Duration::from_secs(1), small ["20ms"];
        /// The maximum number of calls for which a node remembers which build can run them. For any other call,
        /// it asks the other nodes again.
        answers: usize = 64, small ["0", "1"];
        /// The pause before a call that waits for a node with another build is routed again. The pause does not
        /// grow. If it were much shorter, a hundred waiting calls would keep a node busy.
        again: Duration = Duration::from_millis(50), small ["10ms"];
        /// If no replica's build can run a call, the shard's leader asks at most this many other nodes. It first asks
        /// one node of each build, and then a second node of each build, because the first node may be about to stop.
        asked: usize = 4, small ["1"];
        /// The maximum size of the arguments that a node sends when it asks whether another build can run a
        /// call. If the arguments are larger, the node sends only the beginning of each long text, list and map.
        argument_bytes: usize = 4 * 1024, small ["0"];
        /// The maximum number of calls that search for another build at the same time. Each holds its
        /// arguments. Further calls fail with `Overloaded`.
        looking: usize = 1024, small ["2"];
    }
}

limits! {
    /// Limits of snapshot transfers between replicas.
    pub struct PullLimits in "pulls" {
        /// The maximum number of chunks of a stream that are in flight or wait to be checked. With
        /// four, reading, sending and checking overlap, and a spare chunk makes up for differences in
        /// size. Four chunks take about 1 MiB.
        parts: u32 = 4, small ["2"];
        /// How long a leader keeps a snapshot that no follower fetches, and how long a follower keeps
        /// the received parts of a snapshot that no longer exists. The time is limited, because a
        /// snapshot prevents the disk from reclaiming space.
        kept: Duration = Duration::from_secs(60), small ["5s"];
        /// The maximum number of snapshots that a leader keeps for one shard: one for each replica that can be
        /// added at a time. If all of them are in use, another follower must retry.
        views: usize = 4, small ["1"];
        /// The initial timeout for a chunk. It doubles with each retry: a chunk that arrives after the timeout is
        /// useless, so a timeout that stayed too short would stop the transfer.
        again: Duration = Duration::from_secs(2), small ["200ms"];
        /// The maximum number of times that a follower repeats an unanswered request. Then it cancels the
        /// transfer, and the leader must offer a new snapshot.
        asks: u32 = 5, small ["1"];
        /// A pause of this length ends a series of failed reads of a leader's disk. A failed transfer is repeated after
        /// about a minute.
        failures_apart: Duration = Duration::from_mins(10), small ["5s"];
        /// Received objects and rows of a snapshot are collected until they have this many bytes, and then written to
        /// the disk together. The size is large enough that the cost of file syncs is negligible.
        load_bytes: usize = 8 << 20, small ["1000"];
        /// The maximum size of received objects and rows of snapshots that an engine holds until they are on the
        /// disk. Above it, no more chunks are requested. The limit is high enough for a transfer to write objects
        /// while its next chunks arrive.
        held_bytes: usize = 4 * (8 << 20), small ["20000"];
        /// The pause before a write of objects or rows is retried on a full or overloaded disk.
        load_again: Duration = Duration::from_millis(500), small ["10ms"];
    }
}

limits! {
    /// Limits of large objects.
    pub struct ObjectLimits in "objects" {
        /// The maximum number of uploads and downloads that run on a node at the same time. Further ones are refused.
        transfers: usize = 32, small ["2"];
        /// The maximum number of pieces in memory for one download, check or copy. They are on their way to or from
        /// other nodes. With 32 transfers, this is 32 MiB.
        window: usize = 16, small ["1", "3"];
        /// The maximum number of pieces in memory for one upload. With 32 uploads, this is 64 MiB. With fewer pieces,
        /// an upload is idle while its holders sync.
        upload_window: usize = 32, small ["1", "3"];
        /// The maximum duration of an upload. It is half of `kept`, so that an upload ends before its first pieces
        /// expire.
        upload_time: Duration = Duration::from_secs(12 * 60 * 60), small ["10s"];
        /// How long an object stays if no pin, ref or attachment keeps it. An interrupted upload can be continued
        /// for the same time.
        kept: Duration = Duration::from_secs(24 * 60 * 60), small ["60s"];
        /// The maximum total size of the pieces in a node's cache. The cache holds pieces that were
        /// read from other nodes.
        cache_bytes: usize = 16 << 20, small ["0", "100000"];
        /// The maximum total size of the pieces that wait for the disk. Further pieces are refused until there is room.
        held_bytes: usize = 16 << 20, small ["100000"];
        /// Pieces are added to one disk write until it has this many bytes. This limits how long a log entry waits
        /// behind such a write.
        write_bytes: usize = 4 << 20, small ["1"];
        /// The maximum number of unfinished writes of pieces: while one is synced, the next one is prepared.
        writes: usize = 2, small ["1"];
        /// The maximum number of pieces that a node remembers having requested. At the limit, it may request
        /// a piece from several nodes.
        expected: usize = 4096, small ["1"];
        /// How long a node waits for a piece that it has asked another node to send. After that, it asks the
        /// next node that offers the piece.
        expected_for: Duration = Duration::from_secs(30), small ["500ms"];
        /// If no holder has a piece, a node asks all other nodes, because they may have held the piece
        /// before. It divides them into groups of this size. It asks all groups in parallel, and the
        /// nodes of each group one after the other.
        others: usize = 16, small ["1"];
        /// The maximum number of claims in one offer of pieces to another node. The receiver looks each of them up.
        offered: usize = 256, small ["1", "5"];
        /// The maximum number of old uploads for which a round through the pieces remembers whether they are still
        /// needed. A full cache takes about 15 MB. If an upload is not cached, the round asks the catalog again for
        /// each page of claims that contains the upload.
        needed: usize = 500_000, small ["1"];
        /// How often a node checks whether the holders of its pieces have changed.
        check_every: Duration = Duration::from_secs(2), small ["500ms"];
        /// How often a node offers all its pieces to their holders, even if nothing has changed. This
        /// restores the copies that a holder has missed.
        round_every: Duration = Duration::from_secs(60 * 60), small ["10s"];
        /// The first pause before a node offers its pieces again, if some holders did not answer or lacked pieces. Each
        /// further pause is twice as long, up to `round_every`.
        round_again: Duration = Duration::from_secs(10), small ["1s"];
        /// How long all shards must have had the same replicas before a node deletes pieces that it no longer has to
        /// hold. A restarted node gets its shards back within this time, so it keeps their pieces.
        settled_after: Duration = Duration::from_secs(2 * 60), small ["1s"];
        /// A round through the pieces alternates between work and pauses, each of this length. The pauses leave time
        /// for uploads and downloads.
        round_pause: Duration = Duration::from_millis(5), small ["1ms"];
    }
}

limits! {
    /// Limits of the scrubber.
    pub struct ScrubLimits in "scrub" {
        /// The minimum time between the starts of two rounds of the scrubber. In a round, it reads all data of
        /// the node. Without this limit, a node with little data would read it all the time.
        round_every: Duration = Duration::from_secs(24 * 60 * 60), small ["2s", "8s"];
        /// The pause before the scrubber checks again whether a round is due, or reads again after a disk error.
        look_every: Duration = Duration::from_secs(60), small ["500ms"];
        /// The minimum pause after each page of rows that the scrubber reads. It leaves time for calls.
        page_pause: Duration = Duration::from_millis(20), small ["5ms"];
        /// The number of pieces of large objects that the scrubber reads without a pause.
        pieces: usize = 4, small ["1"];
        /// How often the scrubber stores its progress. After a restart, it continues from there.
        store_every: Duration = Duration::from_secs(60), small ["100ms"];
        /// The maximum number of damaged objects that the scrubber remembers in a round. At the end of the
        /// round, it checks whether other nodes have repaired them.
        found: usize = 100, small ["1"];
        /// The time that other nodes have to send intact copies, before damaged objects are checked again.
        repair_time: Duration = Duration::from_secs(60), small ["1s"];
        /// The scrubber does not try to remove the packs of younger steps. This only saves work: most of them are in
        /// the log, and are about to be committed.
        recent: Duration = Duration::from_secs(60), small ["1ms"];
        /// The most steps of a history that the scrubber reads, without a pause, to prove that a pack is unreachable.
        /// A pack that needs a longer proof stays.
        searched_steps: u64 = 50_000, small ["30"];
        /// The most bytes of packs that the scrubber reads for such a proof. This bounds it if the packs are large.
        searched_bytes: u64 = 50 << 20, small ["30000"];
    }
}

limits! {
    /// Limits of the copies between nodes, unless a [`CopyRate`](crate::CopyRate) replaces them.
    pub struct CopyLimits in "copies" {
        /// The maximum number of bytes that a busy node copies in a second, in each direction. A terabyte then takes
        /// a day and a half.
        busy_bytes: u64 = 8 << 20, small ["1000000"];
        /// The number of calls and log commands per second at which a node counts as busy.
        busy_calls: u64 = 100, small ["0"];
    }
}

limits! {
    /// Limits of deployments.
    pub struct DeploymentLimits in "deployments" {
        /// The maximum size of a bundle. A node has the whole bundle in memory while it loads it.
        bundle_bytes: u64 = 64 << 20, small ["100000"];
        /// How long a node waits for another node to learn a deployment decision and to report on its builds. A slower
        /// node learns the decision by gossip.
        answer: Duration = Duration::from_secs(2), small ["200ms"];
        /// How many times in a row a node may fail to fetch a bundle while calls wait for it. After that,
        /// another node runs the actors. The node retries every second. The same number limits, in seconds, how long
        /// a starting node waits for the newest decision before it becomes ready.
        fetches: usize = 10, small ["1"];
        /// How often the node that leads the deployment actor's shard asks whether the others have loaded a
        /// new build.
        ask_every: Duration = Duration::from_millis(50), small ["5ms"];
        /// How long the cluster waits for the remaining nodes after most nodes have loaded a build. After that, the
        /// build runs, and calls to the shards of the remaining nodes wait.
        stragglers: Duration = Duration::from_secs(5), small ["100ms"];
        /// How long a request to activate a build waits for the nodes to load the build. After that, the request
        /// returns, and the nodes continue to load.
        activation: Duration = Duration::from_secs(60), small ["1s"];
        /// The number of entries in one answer, when the nodes search for the work that needs a build.
        page: usize = 1000, small ["1"];
    }
}

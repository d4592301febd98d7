use gritmesh_runtime::{Incarnation, Token};
use gritmesh_sharding::{Config, SnapshotMeta};
use gritmesh_testkit::MemoryDisk;

use super::*;
use crate::engine::context::Shared;
use crate::engine::context::world::shared_with;
use crate::engine::{BulkTask, Effects, Outbound, Run, chunk_check};
use crate::limits::NodeLimits;
use crate::wire::Bulk;

const LEADER: NodeId = NodeId([2; 32]);
const SHARD: ShardId = ShardId(0);

#[test]
fn a_restarted_follower_ignores_a_chunk_for_its_former_process() {
    let former = Follower::start(Incarnation(1)).request();
    let mut follower = Follower::start(Incarnation(2));
    let own = follower.request();
    assert!(!follower.accepts(former));
    assert!(follower.accepts(own));
}

/// One process of a node that needs a snapshot.
struct Follower {
    shared: Shared,
    receivers: SnapshotReceivers,
}

impl Follower {
    fn start(incarnation: Incarnation) -> Self {
        let mut shared = shared_with(&NodeLimits::default());
        shared.options.incarnation = incarnation;
        Self { shared, receivers: SnapshotReceivers::default() }
    }

    /// Handles the leader's offer, which is the same for each process. Returns the stream that the follower requests.
    fn request(&mut self) -> StreamId {
        let mut out = Effects::new();
        let context = &mut Context { now: Instant::ZERO, shared: &mut self.shared, out: &mut out };
        let meta = SnapshotMeta { index: 7, term: 1, config: Config::default() };
        let tokens = (Token(0), Token(u64::MAX));
        self.receivers.handle_offer(Offer { shard: SHARD, tokens, from: LEADER, meta, applied: 0 }, context);
        let Some(Effect::Run(Run::Bulk(task))) = context.out.take_others().last() else { panic!("no task") };
        let BulkTask::Check { pull, assembly, .. } = *task else { panic!("no check") };
        let checked = chunk_check::check(*assembly, None, &MemoryDisk::default());
        self.receivers.handle_checked(SHARD, pull, checked, context).unwrap();
        match context.out.take_others().last() {
            Some(Effect::Send(Outbound::Bulk { bulk: Bulk::Pull { index, stream, .. }, .. })) => {
                StreamId { shard: SHARD, index, stream }
            }
            _ => panic!("no request"),
        }
    }

    /// Whether the first chunk of a stream is accepted.
    fn accepts(&mut self, stream_id: StreamId) -> bool {
        let context = &mut Context { now: Instant::ZERO, shared: &mut self.shared, out: &mut Effects::new() };
        self.receivers.handle_chunk(LEADER, stream_id, (0, Vec::new()), context);
        self.receivers.here(SHARD).unwrap().chunks == 1
    }
}

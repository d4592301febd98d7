//! Computes the budget, the lists and the timers of an outbox again from its pairs.

use std::collections::BTreeMap;

use gritmesh_runtime::ActorAddress;
use gritmesh_testkit::{Audit, Checked, require_all};

use super::ShardOutbox;
use crate::delivery::pair::audit::{check, share};

impl Audit for ShardOutbox {
    fn audit(&self) -> Checked {
        let Self {
            pairs,
            senders,
            budget,
            timers,
            unrouted,
            load_queue,
            next_ticket,
            shard: _,
            backoff: _,
            exceeds_at: _,
            log_index: _,
        } = self;
        let (mut totals, mut tickets) = ([0_usize; 4], BTreeMap::new());
        let mut pending: BTreeMap<&ActorAddress, u64> = BTreeMap::new();
        for (name, pair) in pairs {
            check(pair, &budget.limits).map_err(|wrong| format!("{wrong}: {name:?}"))?;
            totals.iter_mut().zip(share(pair)).for_each(|(total, own)| *total += own);
            if let Some(ticket) = pair.load_ticket {
                tickets.insert(ticket, name);
            }
            if pair.pending() > 0 {
                *pending.entry(&name.sender).or_default() += pair.pending();
            }
        }
        let deadlines = || pairs.values().filter_map(|pair| pair.timer.map(|(due, _)| due));
        let without_route = pairs.iter().filter(|(_, pair)| pair.is_unrouted()).map(|(name, _)| name);
        let [.., loads] = totals;
        let may_load = budget.has_room() && loads < budget.limits.loads_per_shard;
        let rules = [
            ("the budget counts all bodies and reads", budget.totals() == totals),
            (
                "the messages of each sender are counted",
                senders.iter().map(|(of, count)| (of, *count)).eq(pending),
            ),
            ("each deadline has one timer", timers.len() == deadlines().count()),
            ("the first timer is the first deadline", timers.next_due() == deadlines().min()),
            ("exactly the pairs without a route are listed", unrouted.iter().eq(without_route)),
            (
                "exactly the pairs with tickets are queued",
                load_queue.iter().map(|(at, name)| (*at, name)).eq(tickets),
            ),
            ("the next ticket is unused", load_queue.keys().all(|ticket| ticket < next_ticket)),
            ("reads wait only for the budget", load_queue.is_empty() || !may_load),
        ];
        require_all("the outbox", &rules)
    }
}

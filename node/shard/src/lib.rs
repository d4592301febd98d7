//! The state machine of a shard: everything except the log that orders its commands.
//!
//! **Problem.** A majority must commit an actor's step before its effects become visible. Two activations must not
//! fork an actor. Every new leader must find all objects, messages and reminders. All of this must cost little more
//! than the log entry itself.
//!
//! **Design.** A shard is a deterministic state machine behind its log. The leader's activations make steps and
//! propose them; every replica applies the committed steps to its own tables:
//!
//! ```text
//!   activation ── Draft ──► history ── Command::Step ──► log ── detach_packs ──► table Object
//!        ▲                                                │ committed
//!        │ on_commit                                      ▼
//!        └─── engine ◄── Outcome ◄──────────── ShardStateMachine ──► the other tables
//!                                                                        │ rows
//!        history, delivery, reminders, transfer to lagging replicas ◄────┘
//! ```
//!
//! * `disk_tables`, `keys` and `rows` define the tables, `command` defines the log entries, `codec` keeps packs (the
//!   objects of steps) out of the log.
//! * `state` applies commands. A step is a compare-and-set on the head, so a step has at most one committed child.
//! * `history` gives an activation access to its past and builds its next step.
//! * `cut_planner` chooses old steps to delete. A `horizon` stands for the deleted steps, and `loose_object` keeps
//!   those of their objects that the kept steps still need. `purge` removes the last step of a deleted actor.
//!   `forgetting` removes quiet peers from the mailboxes of a living one.
//! * `delivery` sends the messages of committed steps, and `reminders` fires their reminders. Both retry
//!   until they succeed. `unread` reads their rows for a new leader. `replay` names the dead letter that a call runs
//!   again.
//! * `transfer` copies the leader's state to a lagging replica. `queries` answers operators and tools. `scrub` finds damaged
//!   rows before a reader needs them, and `pack_removal` removes the packs that no history contains.
//!
//! **Deliberately absent.** The log itself, leases, routes and disks: the driver of a shard provides them.
//! The driver also decides whether the node leads the shard.

mod backoff;
mod codec;
mod command;
mod cut_planner;
mod dead_letter;
mod delivery;
pub mod disk_tables;
mod error;
#[cfg(any(test, feature = "worlds"))]
mod fixtures;
mod flat;
mod forgetting;
#[cfg(test)]
mod golden;
mod history;
mod horizon;
pub mod keys;
mod level;
mod limits;
mod loose_object;
mod objects;
mod outside;
mod pack_removal;
mod page;
mod pending;
mod purge;
mod purge_record;
mod queries;
mod reminders;
mod replay;
mod retention;
mod rows;
mod sabotage;
#[cfg(test)]
mod scenario;
mod scrub;
mod state;
mod step_index;
mod transfer;
mod unread;
#[cfg(any(test, feature = "worlds"))]
#[doc(hidden)]
pub mod worlds;

pub use backoff::{ATTEMPTS_BEFORE_PAUSE, BackoffLimits, Refusals};
pub use codec::{attach_packs, detach_packs};
pub use command::{
    COMMANDS_BYTES_MAX, COMMANDS_MAX, Command, Commands, CutCommand, DeadLetterEntry, EXPIRED_RECORDS_MAX,
    Fence, FenceCommand, LOCATED_MAX, LooseEntry, OutboxEntry, PurgeCommand, REMINDER_CHANGES_MAX,
    ReminderEntry, StepCommand,
};
pub use cut_planner::{CutLimits, CutPlanner, PlannedCut, cut_due_unix_ms, excess_history};
pub use dead_letter::{StoredDeadLetter, date_letter};
pub use delivery::{
    Delivery, DeliveryCounters, DeliveryEffect, DeliveryLimits, OutboxLimits, PairName, PendingMessage,
    WaitingMessage,
};
pub use error::ShardStateError;
pub use forgetting::{ForgettingLimits, LastOfPeer, QuietPeers, ReleasedPeers, is_deleted, quiet_peers};
pub use history::{Damage, Histories, HistoryLimits, Proposal, Proposer};
pub use horizon::{CutReason, Horizon};
pub use keys::ActorKey;
pub use level::{
    FENCE_LEVEL, FIRST_LEVEL, FORMAT_LEVEL, PURGE_LEVEL, check_level, delete_level, put_level, stored_level,
};
pub use limits::ShardLimits;
pub use objects::{DiskObjects, intact_pack, repair};
pub use outside::{
    OUTSIDE_LETTERS_MAX, OUTSIDE_MAX, OutsideLetter, OutsideMessage, key_with_principal, letter_from_outside,
    letters_full, outside_number, outside_origin,
};
pub use pack_removal::PackRemoval;
pub use page::ReadLimits;
pub use pending::{Backlog, first_pending, pending_of_pair, pending_pairs, pending_reminders};
pub use purge::{PlannedPurge, is_purgeable, plan_purge};
pub use purge_record::PurgeRecord;
pub use queries::{
    HistoryProof, LISTED_MAX, LoggedStep, RowPage, StateAtStep, all_dead_letters, dead_letters,
    dead_letters_page, head, letter_from_actor, log, newest_build, newest_state, object, outbox, paused,
    paused_actors, paused_page, sent_message, show, stored_actors, verify_actor,
};
pub use reminders::{
    FailureStreak, PendingReminder, RefusedReminder, ReminderCounters, ReminderEffect, ReminderLimits,
    ReminderName, Reminders, SKIP_AFTER_MS, WallClock, is_skipped, next_due,
};
pub use replay::replay_key;
pub use retention::{expired_dead_letters, expired_idempotency_records, recent_answer_time};
pub use rows::{DETAIL_BYTES_MAX, DeadLetterRow, HeadRow, IdempotencyRow, OutboxRow, PausedRow, ReminderRow};
pub use sabotage::StateSabotage;
pub use scrub::{CheckedPage, IntactPack, check_page};
pub use state::{Applied, Outcome, ShardStateMachine, StateLimits};
pub use transfer::{
    CHUNK_BYTES_LIMIT, Chunk, Cursor, HEADS_BYTES_MAX, KnownHistory, NextPack, SnapshotAssembly,
    TransferLimits, TransferRequest, WINDOW_HEADS_MAX, next_chunk,
};
pub use unread::{Unread, UnreadPage};

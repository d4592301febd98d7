//! The calls of a burst.

use std::time::Duration;

use gritmesh_runtime::Rng;

use super::begin::{NO_SHARD, begin, register};
use super::kind::Kind;
use super::perform::CallStyle;
use crate::history::{Action, Operation};
use crate::run::load::caller::{CallerNode, TIMEOUT_MS};

/// A burst that targets a shelf makes only this share of its calls, because a shelf's steps are slow to simulate.
const OF_SHELVES: f64 = 0.3;

/// The actor that gets the calls of a burst.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BurstTarget {
    /// A register gets slow writes, and queries that run while the writes wait.
    Register(u64),
    /// A vault sends messages to another one.
    Transfers { from: u64, to: u64 },
    /// A shelf makes large steps.
    Shelf(u64),
}

impl BurstTarget {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        let choice = rng.below(6);
        let mut any = |kind: Kind| rng.below(kind.number());
        match choice {
            0 | 1 => Self::Register(any(Kind::Register)),
            2..=4 => Self::Transfers { from: any(Kind::Vault), to: any(Kind::Vault) },
            _ => Self::Shelf(any(Kind::Shelf)),
        }
    }
}

/// Makes one call of a burst.
pub(crate) fn call_in_burst(caller: &CallerNode<'_>, target: BurstTarget, rng: &mut Rng) {
    let (kind, id, action) = match target {
        BurstTarget::Register(id) => {
            (Kind::Register, id, if rng.chance(0.4) { Action::Write } else { Action::Read })
        }
        BurstTarget::Transfers { from, to } => {
            (Kind::Vault, from, Action::Transfer { to: Kind::Vault.id(to), amount: 1 })
        }
        BurstTarget::Shelf(id) if rng.chance(OF_SHELVES) => {
            (Kind::Shelf, id, Action::Arrange { refuses: false })
        }
        BurstTarget::Shelf(_) => return,
    };
    let timeout = Duration::from_millis(TIMEOUT_MS.0 + rng.below(TIMEOUT_MS.1 - TIMEOUT_MS.0));
    let style = if action == Action::Write { CallStyle::Slow } else { CallStyle::Typed };
    let operation = Operation { actor: kind.id(id), shard: NO_SHARD, action, keyed: false };
    let number = register(caller, kind, operation.clone());
    begin(caller, number, operation, style, timeout);
}

//! Aimed faults. A rare event on a node triggers them, instead of a planned time.
//!
//! **Problem.** Faults at random times seldom hit the few milliseconds in which they do harm: between a vote and
//! its sync, in a joint configuration, at the last part of a snapshot transfer.
//!
//! **Design.** Nodes report rare events, each of which is a [`Mark`]. A run has a few [`Aim`]s. When the
//! event of an aim happens on a node, the fault occurs with some probability: the node is crashed, stalled or
//! cut off. The fault begins at once or a few milliseconds later, and lasts for a limited time.

use std::fmt;
use std::ops::Range;

use gritmesh_core::Mark;
use gritmesh_runtime::{Rng, Seed};
use serde::{Deserialize, Serialize};

/// Maximum number of aims that a run draws for the first [`FIRST_MARKS`] marks.
const AIMS_MAX: u64 = 4;

/// One random generator draws the aimed faults for all marks below this index. The marks from this index on were added
/// later. They use other generators, so that adding them did not change the aimed faults of existing seeds.
const FIRST_MARKS: u8 = 32;

/// The probability that a run with aimed faults gets an extra one, for a mark whose index is at least [`FIRST_MARKS`]
/// and below `LATER_MARKS`.
const LATER_SHARE: f64 = 0.5;

/// The marks from `FIRST_MARKS` up to this index share a second random generator. Each further mark has its own.
const LATER_MARKS: u8 = 35;

/// The probability that a run with aimed faults gets an aim at a given mark, for each mark from `LATER_MARKS` on.
const FURTHER_SHARE: f64 = 0.25;

/// Longest duration of an aimed fault, in microseconds.
const LASTS_MAX: u64 = 4_000_000;

/// The fault that an aim injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AimedFault {
    /// The process is killed, and restarted later.
    Crash,
    /// The process is stalled, and resumed later.
    Stall,
    /// The node's links are cut in both directions.
    CutOff,
    /// The node's outgoing links are cut.
    Mute,
    /// The node's incoming links are cut.
    Deaf,
    /// The link to one other node is cut.
    CutOne,
}

impl AimedFault {
    const ALL: [Self; 8] = [
        Self::Crash,
        Self::Crash,
        Self::Crash,
        Self::Stall,
        Self::CutOff,
        Self::Mute,
        Self::Deaf,
        Self::CutOne,
    ];

    const fn as_str(self) -> &'static str {
        match self {
            Self::Crash => "crash it",
            Self::Stall => "stall it",
            Self::CutOff => "cut it off",
            Self::Mute => "block its outgoing links",
            Self::Deaf => "block its incoming links",
            Self::CutOne => "cut it off from one other node",
        }
    }
}

/// A fault that may follow a rare event on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Aim {
    /// The index of the rare event in [`Mark::ALL`].
    pub mark: u8,
    /// What happens to the node after the event.
    #[serde(rename = "shot")]
    pub fault: AimedFault,
    /// Probability of the fault each time that the event happens, in millionths.
    pub per_million: u32,
    /// Maximum number of times that the fault occurs in a run.
    pub times: u32,
    /// Longest delay after the event, in microseconds.
    pub delay_micros_max: u64,
    /// Longest duration of the fault, in microseconds.
    pub lasts_micros_max: u64,
}

impl Aim {
    /// The rare event that triggers the fault.
    pub fn mark(&self) -> Option<Mark> {
        Mark::ALL.get(usize::from(self.mark)).copied()
    }

    /// Whether the aim's mark is beyond the first `FIRST_MARKS` marks. Such aims come from separate random generators.
    pub const fn is_later(&self) -> bool {
        self.mark >= FIRST_MARKS
    }
}

/// Draws the aims of a run.
pub(super) fn draw(seed: &Seed) -> Vec<Aim> {
    let mut rng = seed.child("aims of a run").rng();
    let mut aims: Vec<Aim> = (0..=rng.below(AIMS_MAX)).map(|_| draw_one(&mut rng, 0..FIRST_MARKS)).collect();
    let mut rng = seed.child("aim at a later mark").rng();
    if rng.chance(LATER_SHARE) {
        aims.push(draw_one(&mut rng, FIRST_MARKS..LATER_MARKS));
    }
    for mark in LATER_MARKS..Mark::ALL.len() as u8 {
        let mut rng = seed.child(&format!("aim at mark {mark}")).rng();
        if rng.chance(FURTHER_SHARE) {
            aims.push(draw_one(&mut rng, mark..mark + 1));
        }
    }
    aims
}

fn draw_one(rng: &mut Rng, marks: Range<u8>) -> Aim {
    Aim {
        mark: marks.start + rng.below(marks.len() as u64) as u8,
        fault: AimedFault::ALL[rng.below(AimedFault::ALL.len() as u64) as usize],
        per_million: [1_000_000, 300_000, 50_000][rng.below(3) as usize],
        times: 1 + rng.below(4) as u32,
        delay_micros_max: [0, 300, 3_000, 50_000][rng.below(4) as usize],
        lasts_micros_max: 1 + (LASTS_MAX >> rng.below(8)),
    }
}

impl fmt::Display for Aim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { fault, per_million, times, delay_micros_max, lasts_micros_max, .. } = self;
        let Some(mark) = self.mark() else { return f.write_str("at an unknown mark") };
        write!(
            f,
            "when a node {mark:?}: {} within {delay_micros_max} us, for {lasts_micros_max} us at most, ",
            fault.as_str()
        )?;
        write!(f, "{times} times at most, {per_million} of a million")
    }
}

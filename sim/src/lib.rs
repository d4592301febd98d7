//! Simulates a whole cluster in one thread, reproducible from a seed.
//!
//! **Problem.** The serious failures of a distributed system need a crash, a delay and a lost packet at just the
//! right moments. Real machines produce such a combination once a year and never again.
//!
//! **Design.** [`World`] implements every trait of [`gritmesh_runtime`]: clocks that drift, an executor that picks
//! tasks at random, a network with links that fail, disks that lose unsynced writes. Everything runs on one event
//! queue in virtual time, and all randomness comes from one [`Seed`]. The nodes run the production code and cannot
//! detect the simulation.
//!
//! ```text
//!        Plan (faults, from the seed)          Findings, trace hash, last lines
//!                 │                                        ▲
//!                 ▼                                        │
//!   ┌──────────────────────────── World ───────────────────┴───────┐
//!   │  queue ──► next event ──► node code (no lock is held) ──►    │
//!   │    ▲                        │ send, write, sleep, spawn      │
//!   │    └── network · disks · clocks · executor ◄──┘              │
//!   └──────────────────────────────────────────────────────────────┘
//! ```
//!
//! Read [`World`] first, then the network's module, then [`Plan`].
//!
//! **Deliberately absent.** Real threads, sockets and files; real time; map order and memory addresses as sources
//! of randomness. The simulator cannot reproduce code under test that starts its own threads.

mod check;
pub mod cli;
mod cluster;
mod diagram;
mod faults;
pub mod history;
pub mod measure;
mod module_loader;
mod network;
mod options;
mod options_file;
pub mod plot;
mod run;
mod shrink;
mod space_time;
mod trace;
#[cfg(feature = "test")]
mod trial;
mod warnings;
mod workload;
mod world;

pub use cluster::{ClusterState, Sim, SimBuilder};
pub use diagram::Diagram;
pub use faults::{Aim, AimedFault, Classes, Intervention, Plan, PlanError, PlannedIntervention};
pub use network::{CONNECT_TIMEOUT, QUEUE_BYTES_MAX, QUEUE_ENVELOPES_MAX, UNREACHABLE_AFTER};
pub use options::{DiskFaults, NetworkFaults, SchedulingFaults, TraceOptions, WorldOptions};
pub use options_file::{OptionsFileError, Overrides, read};
pub use run::{
    ChosenLimit, LimitChoice, LimitError, Marks, Report, RunOptions, Verdict, limits_with, parse_seed, plan,
    run, run_and_inspect, run_cluster,
};
pub use shrink::{OnProgress, ShrinkProgress, shrink};
pub use space_time::SpaceTime;
pub use trace::{Kind, Line, Record};
#[cfg(feature = "test")]
pub use trial::Trial;
pub use warnings::Warnings;
pub use world::{BlockError, NodeIndex, NodeSlot, PANIC, Partition, RunFinding, SPIN, TraceWriter, World};

// Types that tests need, in addition to those that an application needs.
pub use gritmesh_actor::Registry;
pub use gritmesh_core::NodeOptions;
pub use gritmesh_runtime::Seed;
#[cfg(feature = "test")]
pub use gritmesh_sim_macros::test;

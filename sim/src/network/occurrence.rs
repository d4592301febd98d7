//! The events in the network.

use gritmesh_runtime::admission::{Hello, Refusal};
use gritmesh_runtime::{Instant, LossReason, NodeId, TrafficClass};

use super::connection::{ConnectionId, Side};
use super::report::Report;
use crate::world::node::Process;

/// Identifies a connection attempt. Numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AttemptId(pub(super) u64);

/// The answer of a listener.
#[derive(Clone, Debug)]
pub(crate) enum ListenerAnswer {
    /// No process listens, or the wrong node answered.
    Unanswered { detail: &'static str },
    /// The listener has the same identity as the dialler.
    SameIdentity,
    /// The listener refuses the connection, because the nodes are incompatible.
    Refused { by: NodeId, refusal: Refusal },
    /// The listener accepts and proves that it knows the secret.
    Accepted { listener: Process, hello: Box<Hello>, proof: [u8; 32], nonce: u64 },
}

/// A duplicated or delayed envelope, which travels outside of its connection's ordered stream.
#[derive(Debug)]
pub(crate) struct Stray {
    pub(super) sender: Process,
    pub(super) class: TrafficClass,
    pub(super) bytes: Vec<u8>,
    /// The instant after which the envelope is dropped.
    pub(super) until: Instant,
}

/// An event in the network.
#[derive(Debug)]
pub(crate) enum NetworkOccurrence {
    /// A dialler's first packet arrives.
    Syn { attempt: AttemptId, tries: u32 },
    /// The listener's answer arrives at the dialler.
    Answer { process: Process, attempt: AttemptId, verdict: ListenerAnswer },
    /// The timeout for opening the connection has passed.
    AttemptTimeout { process: Process, attempt: AttemptId },
    /// The dialler's acceptance arrives at the listener.
    Confirm { process: Process, connection: ConnectionId, hello: Box<Hello> },
    /// The dialler's refusal arrives at the listener.
    RefusedByDialler { process: Process, peer: NodeId, refusal: Refusal },
    /// The result of a dial that sent nothing: the addresses of a host name, or an error.
    Report { process: Process, report: Report },
    /// The oldest data in flight of one traffic class arrives.
    Arrive { process: Process, connection: ConnectionId, side: Side, class: TrafficClass },
    /// An envelope arrives out of order.
    Stray { process: Process, stray: Stray },
    /// One end learns that the other end has closed the connection.
    Hangup { process: Process, connection: ConnectionId, side: Side, reason: LossReason },
    /// The timeout of a connection over a blocked link has passed.
    Silence { process: Process, connection: ConnectionId, side: Side, watch: u32 },
}

impl NetworkOccurrence {
    pub(crate) const fn owner(&self) -> Option<Process> {
        match self {
            Self::Syn { .. } => None,
            Self::Answer { process, .. }
            | Self::AttemptTimeout { process, .. }
            | Self::Confirm { process, .. }
            | Self::RefusedByDialler { process, .. }
            | Self::Report { process, .. }
            | Self::Arrive { process, .. }
            | Self::Stray { process, .. }
            | Self::Hangup { process, .. }
            | Self::Silence { process, .. } => Some(*process),
        }
    }
}

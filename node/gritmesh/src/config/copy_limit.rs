//! How fast a node copies data to and from other nodes.

use std::fmt;
use std::str::FromStr;

use gritmesh_core::CopyRate;

use super::units::{self, Size};

/// The maximum amount of data per second that the node sends or receives to restore missing replicas and
/// pieces of large objects. Each direction has this limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyLimit {
    /// While the node serves calls, 4 MiB for each idle core, but at least 2 and at most 8 MiB. Otherwise any amount.
    Adaptive,
    /// At most this amount of data per second.
    Bytes(Size),
    /// No limit.
    Off,
}

impl From<CopyLimit> for CopyRate {
    fn from(limit: CopyLimit) -> Self {
        match limit {
            CopyLimit::Adaptive => Self::Adaptive,
            CopyLimit::Bytes(Size(bytes)) => Self::Limited(bytes),
            CopyLimit::Off => Self::Unlimited,
        }
    }
}

impl FromStr for CopyLimit {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        units::auto_size_or_off(text, Self::Adaptive, Self::Bytes, Self::Off)
    }
}

impl fmt::Display for CopyLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Adaptive => f.write_str("auto"),
            Self::Bytes(size) => size.fmt(f),
            Self::Off => f.write_str("off"),
        }
    }
}

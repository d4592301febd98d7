//! The build mark, which records in a step which build has made the step.

use gritmesh_deployment::DeployedBuild;
use gritmesh_store::ObjectId;

/// The size of the decision's number at the beginning of a mark.
const NUMBER_BYTES: usize = size_of::<u64>();

/// Identifies the build whose code made a step. The mark is stored as an object id, because the field in the step has
/// that type. It has two parts: the number of the last deployment decision that moved actors between builds, and the
/// first bytes of the bundle's hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BuildMark(pub(crate) ObjectId);

impl BuildMark {
    /// The mark for `build` and the deployment decision with this number. `None` if the bundle has no valid id.
    pub(crate) fn of(build: &DeployedBuild, decision: u64) -> Option<Self> {
        let mut bytes = [0; 32];
        let hash: ObjectId = build.build.object.parse().ok()?;
        bytes[..NUMBER_BYTES].copy_from_slice(&decision.to_be_bytes());
        bytes[NUMBER_BYTES..].copy_from_slice(&hash.as_bytes()[..32 - NUMBER_BYTES]);
        Some(Self(ObjectId::from_bytes(bytes)))
    }

    /// Whether the mark names this build.
    pub(crate) fn is_of(self, build: &DeployedBuild) -> bool {
        Self::of(build, self.decision()) == Some(self)
    }

    /// The number of the decision.
    pub(crate) fn decision(self) -> u64 {
        let mut number = [0; NUMBER_BYTES];
        number.copy_from_slice(&self.0.as_bytes()[..NUMBER_BYTES]);
        u64::from_be_bytes(number)
    }
}

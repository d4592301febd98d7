//! The reasons why a request is refused.

use gritmesh_runtime::{Failure, FailureCode};
use serde::{Deserialize, Serialize};

use crate::build::BuildState;

/// Why the cluster refuses a request about deployments. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum DeploymentError {
    /// A name or a version is invalid.
    #[error("`{text}` cannot be the {what} of a bundle: use 1 to 64 letters, digits, `.`, `_` and `-`")]
    BadName {
        /// `name` or `version`.
        what: String,
        /// The invalid name or version.
        text: String,
    },
    /// The bundle has no actor types, or too many.
    #[error("a bundle has 1 to 100 actor types, not {types}")]
    BadTypes {
        /// The number of actor types in the bundle.
        types: usize,
    },
    /// The share is more than 100 percent.
    #[error("a ramp has 0 to 100 percent, not {percent}")]
    BadPercent {
        /// The requested share of the actors, in percent.
        percent: u8,
    },
    /// A build already runs a larger share of the actors than requested. A lower share would move actors back to an
    /// older build, which may not be able to read their state.
    #[error(
        "build {build_id} runs {percent} % of the actors, and a share cannot shrink, because no actor may return to \
         older code alone: `gritmesh deploy rollback {name}` returns all of them"
    )]
    LowerShare {
        /// The id of the build.
        build_id: String,
        /// The name of the bundle.
        name: String,
        /// The share that the build runs, in percent.
        percent: u8,
    },
    /// There is no such build.
    #[error("there is no build `{build}`; `gritmesh deploy ls` lists all builds")]
    UnknownBuild {
        /// The requested id or hash.
        build: String,
    },
    /// The nodes have unloaded the build.
    #[error(
        "build {build_id} is pruned: `gritmesh deploy rollback` loads it again if it was the previous build, and \
         `gritmesh deploy push` sends it again"
    )]
    Pruned {
        /// The id of the build.
        build_id: String,
    },
    /// The name and the version belong to a build with other content.
    #[error("build {build_id} has the same name and version, but other content: choose a new version")]
    OtherContent {
        /// The id of the build that already has the name and version.
        build_id: String,
    },
    /// The current build is not the one that the request expects.
    #[error("the current build is not the expected one, but {}", found.as_deref().unwrap_or("none"))]
    NotCurrent {
        /// The id of the current build.
        found: Option<String>,
    },
    /// An actor type belongs to another bundle, or to the nodes themselves.
    #[error(
        "actor type `{actor_type}` belongs to {owner}: rename it, or deploy with `--take-over`; a rollback needs \
         `--force`"
    )]
    TypeTaken {
        /// The actor type that already has another owner.
        actor_type: String,
        /// The id of the build that owns the type, or `the nodes themselves`.
        owner: String,
    },
    /// The build cannot get actors in its present state.
    #[error("build {build_id} is {}: activate it first", state.as_str())]
    NotReady {
        /// The id of the build.
        build_id: String,
        /// The build's present state, such as `draining`.
        state: BuildState,
    },
    /// The cluster knows no earlier build of the bundle.
    #[error(
        "there is no earlier build of `{name}` to return to: to run an older version, send it again with `gritmesh \
         deploy push`"
    )]
    NoEarlierBuild {
        /// The name of the bundle.
        name: String,
    },
    /// The earlier build cannot read the states of some actors.
    #[error(
        "{} cannot read the states of {actors} actors, which would then refuse all calls: use `--force` to return to it \
         anyway",
        build_id.as_ref().map_or_else(|| "the former code".to_owned(), |id| format!("build {id}"))
    )]
    Unreadable {
        /// The id of the earlier build. `None` if the bundle has taken the actor types over from other code, and the
        /// actors would return to that code.
        build_id: Option<String>,
        /// The number of actors whose states the earlier build cannot read.
        actors: u64,
    },
    /// Actors, messages or calls still need the build.
    #[error("build {build_id} is still needed: {}", reasons.join("; "))]
    Needed {
        /// The id of the build.
        build_id: String,
        /// What needs the build, one sentence for each reason.
        reasons: Vec<String>,
    },
    /// There is nothing to prune.
    #[error("no build is drained or failed, so there is nothing to prune")]
    NothingToPrune,
    /// The cluster has too many builds.
    #[error(
        "the cluster has {builds} builds, which is the limit: remove one with `gritmesh deploy prune BUILD`, such as an \
         inactive or failed one, or one whose actor types other bundles have taken over"
    )]
    TooMany {
        /// The number of builds that the cluster already has.
        builds: usize,
    },
    /// The nodes could not announce all actor types.
    #[error(
        "with this bundle, a node would have {types} actor types, and the limit is 1,000: remove the builds of an unused \
         bundle with `gritmesh deploy prune BUILD`"
    )]
    TooManyTypes {
        /// The number of actor types of all builds, of the new bundle and of the node itself.
        types: usize,
    },
}

impl DeploymentError {
    /// Decodes the deployment error in a call's failure. `None` if the failure has another cause.
    pub fn of(failure: &Failure) -> Option<Self> {
        let is_refusal = failure.code == FailureCode::ActorError;
        is_refusal.then(|| rmp_serde::from_slice(&failure.data).ok()).flatten()
    }

    const fn code(&self) -> FailureCode {
        match self {
            Self::UnknownBuild { .. }
            | Self::Pruned { .. }
            | Self::NoEarlierBuild { .. }
            | Self::NothingToPrune => FailureCode::NotFound,
            Self::BadName { .. }
            | Self::BadTypes { .. }
            | Self::BadPercent { .. }
            | Self::LowerShare { .. }
            | Self::OtherContent { .. }
            | Self::NotCurrent { .. }
            | Self::TypeTaken { .. }
            | Self::NotReady { .. }
            | Self::Unreadable { .. }
            | Self::Needed { .. }
            | Self::TooMany { .. }
            | Self::TooManyTypes { .. } => FailureCode::ActorError,
        }
    }
}

impl From<DeploymentError> for Failure {
    fn from(error: DeploymentError) -> Self {
        let failure = Self::new(error.code(), error.to_string());
        match failure.code {
            FailureCode::ActorError => {
                let data = rmp_serde::to_vec_named(&error).expect("texts and numbers can be encoded");
                Self { data, ..failure }
            }
            _ => failure,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_survives_as_a_failure() {
        let refused = DeploymentError::Unreadable { build_id: Some("cart-1-7".into()), actors: 3 };
        assert_eq!(DeploymentError::of(&refused.clone().into()), Some(refused));
        let unknown = Failure::from(DeploymentError::UnknownBuild { build: "x".into() });
        assert_eq!((unknown.code, DeploymentError::of(&unknown)), (FailureCode::NotFound, None));
    }
}

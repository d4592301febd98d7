//! The actor types that a node hosts: those of its application, and those of deployed builds.
//!
//! The types change while the node runs. A reader takes no lock: it sees either all types before a change, or all types
//! after it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use gritmesh_actor::{ActorType, Registry, TypeInfo};
use gritmesh_deployment::DeployedBuild;
use gritmesh_runtime::{ActorAddress, Failure, FailureCode};

use crate::deployments::BuildMark;

/// The types that a node hosts now.
pub(super) struct HostedTypes {
    /// The types and resources of the application.
    native: Registry,
    current: ArcSwap<TypeSelection>,
}

/// The code of one actor type in several builds. Each has the `BuildMark` that identifies its build.
pub(super) type MarkedTypes = Vec<(Arc<dyn ActorType>, BuildMark)>;

/// Which code runs the actors of each type.
pub(super) struct TypeSelection {
    /// All types, each with the code of the build that runs most of its actors.
    pub(super) registry: Registry,
    /// For each type in a ramp, the build that gets a share of the actors.
    pub(super) ramps: BTreeMap<String, TypeRamp>,
    /// The types that this node will host as soon as it has loaded their build.
    pub(super) loading: BTreeSet<String>,
    /// The code of all loaded builds by actor type. Replaced builds are included, because their running invocations
    /// must still finish.
    pub(super) marks: BTreeMap<String, MarkedTypes>,
}

/// The share of a type's actors that a newer build runs.
pub(super) struct TypeRamp {
    pub(super) build: DeployedBuild,
    /// `None` while this node loads the build.
    pub(super) of_type: Option<Arc<dyn ActorType>>,
}

impl HostedTypes {
    pub(super) fn new(native: Registry) -> Self {
        let current = ArcSwap::from_pointee(TypeSelection::of(native.clone()));
        Self { native, current }
    }

    /// The types and resources of the application, without deployed types.
    pub(super) const fn native(&self) -> &Registry {
        &self.native
    }

    pub(super) fn current(&self) -> Guard<Arc<TypeSelection>> {
        self.current.load()
    }

    pub(super) fn set(&self, selection: TypeSelection) {
        self.current.store(Arc::new(selection));
    }
}

impl TypeSelection {
    /// The types of an application, without deployed ones.
    pub(super) const fn of(registry: Registry) -> Self {
        Self { registry, ramps: BTreeMap::new(), loading: BTreeSet::new(), marks: BTreeMap::new() }
    }

    /// Identifies the deployed build whose code an activation runs. `info` is the activation's type information. `None`
    /// if the code belongs to the application of this node.
    pub(super) fn mark(&self, actor_type: &str, info: &TypeInfo) -> Option<BuildMark> {
        let known = self.marks.get(actor_type)?;
        known.iter().find(|(of_type, _)| std::ptr::eq(of_type.info(), info)).map(|(_, mark)| *mark)
    }

    /// The code that runs an actor.
    ///
    /// # Errors
    /// If this node does not host the type, or is still loading its build.
    pub(super) fn choose(&self, address: &ActorAddress) -> Result<&Arc<dyn ActorType>, Failure> {
        let name = address.actor_type();
        let ramp = self.ramps.get(name).filter(|ramp| ramp.build.is_in_ramp(address.id()));
        let chosen = match ramp {
            Some(ramp) => ramp.of_type.as_ref(),
            None => self.registry.get(name),
        };
        chosen.ok_or_else(|| match ramp.is_some() || self.loading.contains(name) {
            true => {
                let detail = format!("this node is still loading the build of actor type `{name}`");
                Failure::new(FailureCode::NotDelivered, detail)
            }
            false => {
                let detail = format!("no node of the cluster hosts actor type `{name}`");
                Failure::new(FailureCode::UnknownType, detail)
            }
        })
    }

    /// Whether calls can reach a type on this node, now or when its build is loaded.
    pub(super) fn has(&self, actor_type: &str) -> bool {
        self.registry.get(actor_type).is_some() || self.loading.contains(actor_type)
    }

    /// The names of all types for which [`Self::has`] is true.
    pub(super) fn names(&self) -> Vec<String> {
        let names: BTreeSet<&str> =
            self.registry.names().chain(self.loading.iter().map(String::as_str)).collect();
        names.into_iter().map(str::to_owned).collect()
    }
}

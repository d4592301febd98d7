//! Chooses which build of an application each node runs, for example during a rolling update. Nodes can also
//! run different releases of Gritmesh.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use gritmesh_actor::{Actor, Registry};
use gritmesh_core::{BuildLoader, Catalog, DeploymentActor, LoadedBuild};
use gritmesh_runtime::{Failure, FailureCode};
use gritmesh_wasm_host::GuestSettings;

use super::member::LoaderOf;
use super::{START_LIMIT, Sim, SimBuilder};
use crate::module_loader::ModuleLoader;
use crate::world::{NodeIndex, TraceWriter};

impl SimBuilder {
    /// Registers all types of a registry, with their resources, on every node. Pass the registry that
    /// production code gives to `gritmesh::NodeBuilder::types`, so that the test has every type.
    ///
    /// # Panics
    /// If the name of a type is taken.
    #[must_use]
    pub fn types(mut self, types: Registry) -> Self {
        self.registry.extend(types).expect("no two actor types have the same name");
        self
    }

    /// Lets the nodes store large objects, as real nodes always do. This is off by default, because it slows the
    /// simulation down and most tests do not need it.
    #[must_use]
    pub fn large_objects(self) -> Self {
        self.register_once::<Catalog>()
    }

    /// Registers a built-in actor type unless it is already registered. Several methods need the same type.
    fn register_once<A: Actor>(self) -> Self {
        let is_registered = self.registry.names().any(|name| name == A::TYPE);
        if is_registered { self } else { self.register::<A>() }
    }

    /// Enables the deployment of builds to running nodes. A simulated bundle contains no code, only the name of
    /// one of `builds`. Every node takes some time to load a bundle. Call this after [`Self::node_options`].
    #[must_use]
    pub fn deployable<'a>(mut self, builds: impl IntoIterator<Item = (&'a str, Registry)>) -> Self {
        let builds = builds.into_iter().map(|(name, types)| (name.to_owned(), types)).collect();
        self.options.build_loader = Some(Arc::new(NamedBuilds(builds)));
        self.large_objects().register_once::<DeploymentActor>()
    }

    /// Like [`Self::deployable`], but the content of a bundle is a WebAssembly module. Its actors run in the same sandbox
    /// as on real nodes, with the default limits. The cluster compiles each module once.
    #[must_use]
    pub fn sandboxed(mut self) -> Self {
        self.options.build_loader = Some(Arc::new(ModuleLoader::new(GuestSettings::default())));
        self.large_objects().register_once::<DeploymentActor>()
    }

    /// Sets the builds of an application, each with its own actor types. All nodes start with the first
    /// build. [`Sim::roll`] gives a node another one. Every build also has the types and resources that other methods
    /// give to all nodes.
    ///
    /// # Panics
    /// If `builds` is empty.
    #[must_use]
    pub fn builds(self, builds: impl IntoIterator<Item = Registry>) -> Self {
        let registries: Vec<Registry> = builds.into_iter().collect();
        assert!(!registries.is_empty(), "a node needs a build");
        let last = registries.len() - 1;
        self.registry_of_build(last, move |_, build, _| {
            registries.get(build).unwrap_or_else(|| panic!("there is no build {build}")).clone()
        })
    }

    /// Gives each node its own loader of deployed builds, which replaces the one in the options of the nodes.
    #[must_use]
    pub(crate) fn loaded_by(
        mut self,
        of_node: Option<impl Fn(NodeIndex, TraceWriter) -> Arc<dyn BuildLoader> + 'static>,
    ) -> Self {
        self.builds.loader = of_node.map(|of_node| Rc::new(of_node) as Rc<LoaderOf>);
        self
    }

    /// Gives each node the types and resources of its build. `last` is the index of the last build.
    #[must_use]
    pub(crate) fn registry_of_build(
        mut self,
        last: usize,
        of_build: impl Fn(NodeIndex, usize, TraceWriter) -> Registry + 'static,
    ) -> Self {
        self.builds.last = last;
        let builds = self.builds.clone();
        self.registry(move |node, notes| of_build(node, builds.of(node), notes))
    }
}

impl Sim {
    /// Replaces a node's build, as a rolling update does: the node leaves in an orderly way and restarts on its
    /// disk. Returns when all nodes are ready. `build` counts from 0, in the order of [`SimBuilder::builds`].
    ///
    /// # Panics
    /// If the build does not exist, or if the cluster is not ready again within a minute of virtual time.
    pub fn roll(&mut self, node: u16, build: usize) {
        self.builds.chosen.borrow_mut().insert(NodeIndex(node), build);
        self.leave(node);
        let has_left = self.run_until(START_LIMIT, |sim| sim.node(node).is_none());
        assert!(has_left, "node {node} leaves within {START_LIMIT:?}");
        self.come_back(node);
        let is_ready = self.run_until(START_LIMIT, Self::is_ready);
        assert!(is_ready, "the cluster is ready within {START_LIMIT:?}");
    }

    /// Chooses the build with which a node starts next. If the index `build` is too large, the node starts with the
    /// last build, because fault plans are drawn without knowing the number of builds.
    pub(crate) fn choose_build(&self, node: u16, build: usize) {
        self.builds.chosen.borrow_mut().insert(NodeIndex(node), build.min(self.builds.last));
    }

    /// The build with which a node starts next.
    pub(crate) fn chosen_build(&self, node: u16) -> usize {
        self.builds.of(NodeIndex(node))
    }

    /// Sets the release of Gritmesh with which a node starts next. `format_level` is the highest format level
    /// that the release supports.
    pub fn set_release(&mut self, node: u16, format_level: u8) {
        self.members[usize::from(node)].format_level = format_level;
    }
}

/// Loads bundles that contain only the name of a build.
struct NamedBuilds(BTreeMap<String, Registry>);

impl BuildLoader for NamedBuilds {
    fn load(&self, bundle: &[u8]) -> Result<LoadedBuild, Failure> {
        let name = String::from_utf8_lossy(bundle);
        let build = self.0.get(&*name).ok_or_else(|| {
            Failure::new(FailureCode::BadArguments, format!("the test has no build `{name}`"))
        })?;
        Ok(LoadedBuild { types: build.types().cloned().collect() })
    }
}

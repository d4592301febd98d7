//! Draws the requests of operators who do not know of each other, and the reports of nodes, which may be outdated.

use gritmesh_core::{Build, BuildState, BuildTable, DeploymentEvent, DeploymentRequest, DeploymentSurvey};
use gritmesh_runtime::Rng;

use super::model::{is_loaded, is_loading};

/// The names of the bundles that operators work on.
pub(super) const BUNDLES: [&str; 2] = ["cart", "stock"];

/// The actor types of these bundles. The nodes themselves have the last one, too.
pub(super) const TYPES: [&str; 4] = ["cart", "stock", "order", "native"];

/// The actor types of each content of each bundle. Versions add and drop types, and some want those of other owners.
const CONTENTS: [[&[&str]; 6]; 2] = [
    [&["cart"], &["cart"], &["cart"], &["order", "cart", "order"], &["order"], &["cart", "native"]],
    [&["stock"], &["stock"], &["stock", "order"], &["stock", "cart"], &["cart"], &["native"]],
];

pub(super) struct Operators {
    rng: Rng,
    /// The probability that a request is about the second bundle.
    second_bundle: f64,
    /// The probability that a request is for all actors.
    all_actors: f64,
    /// The probability of a report that nodes have loaded a build. If it is low, many activations overlap.
    loads: f64,
    /// The builds for which the nodes last counted unreadable states.
    counted_for: Option<Vec<String>>,
    /// The builds that operators have named before. They may be pruned or forgotten by now.
    named: Vec<String>,
}

impl Operators {
    pub(super) fn new(mut rng: Rng) -> Self {
        let second_bundle = [0.0, 0.2, 0.5][rng.below(3) as usize];
        let all_actors = [0.2, 0.5, 0.9][rng.below(3) as usize];
        let loads = [0.15, 0.3, 0.4][rng.below(3) as usize];
        Self { rng, second_bundle, all_actors, loads, counted_for: None, named: vec!["unknown".to_owned()] }
    }

    pub(super) fn draw(&mut self, table: &BuildTable) -> DeploymentEvent {
        if self.rng.chance(self.loads) {
            let nodes = 1 + self.rng.below(5) as u32;
            let loaded = if self.rng.chance(0.5) { nodes } else { self.rng.below(nodes.into()) as u32 };
            return DeploymentEvent::Loaded { build_id: self.build(table, is_loading), loaded, nodes };
        }
        let bundle = usize::from(self.rng.chance(self.second_bundle));
        let mut survey =
            DeploymentSurvey { native: vec!["native".to_owned()], ..DeploymentSurvey::default() };
        let request = match self.rng.below(24) {
            0..8 => self.activation(table, bundle),
            8..11 => DeploymentRequest::Ramp { build: self.build(table, is_loaded), percent: self.percent() },
            11 | 12 => DeploymentRequest::Promote { build: self.build(table, is_loaded) },
            13..17 => {
                if self.rng.chance(0.8) {
                    self.counted_for = table.rolled_back_ids(BUNDLES[bundle]).ok();
                }
                survey.counted_for = self.counted_for.clone().filter(|_| self.rng.chance(0.9));
                survey.unreadable = self.rng.below(10).saturating_sub(7);
                DeploymentRequest::Rollback { name: BUNDLES[bundle].to_owned(), force: self.rng.chance(0.3) }
            }
            17..21 => {
                survey.needs = table.builds().map(|it| (it.build.build_id.clone(), self.needs())).collect();
                let build = self.rng.chance(0.7).then(|| self.build(table, is_idle));
                DeploymentRequest::Prune { build, dry_run: self.rng.chance(0.15) }
            }
            21 => {
                let build_id = self.build(table, is_loading);
                return DeploymentEvent::Unloadable { build_id, reason: "corrupt".to_owned() };
            }
            _ => {
                return DeploymentEvent::Surveyed {
                    build_id: self.build(table, is_idle),
                    needs: self.needs(),
                };
            }
        };
        DeploymentEvent::Requested(request, survey)
    }

    fn activation(&mut self, table: &BuildTable, bundle: usize) -> DeploymentRequest {
        let contents = CONTENTS[bundle].len() as u64;
        let number = self.rng.below(contents);
        let content = if self.rng.chance(0.85) { number } else { self.rng.below(contents) };
        let (mut name, mut version) = (BUNDLES[bundle].to_owned(), format!("v{number}.a_b-c"));
        let mut object = format!("{name}:{content}");
        let mut types: Vec<String> =
            CONTENTS[bundle][content as usize].iter().map(|it| (*it).to_owned()).collect();
        // Some requests are just inside or outside the limits.
        match self.rng.below(60) {
            0 => name.push('/'),
            1 => version = "v".repeat([0, 1, 64, 65][self.rng.below(4) as usize]),
            2 => {
                types = vec![name.clone(); [0, 100, 101][self.rng.below(3) as usize]];
                object = format!("{name}:many types");
            }
            _ => {}
        }
        let percent = self.percent();
        DeploymentRequest::Activate {
            name,
            version,
            schema: format!("schema of {object}"),
            object,
            types,
            ramp: (percent != 100 || self.rng.chance(0.5)).then_some(percent),
            if_current: self.rng.chance(0.3).then(|| self.build(table, |state| state == BuildState::Current)),
            take_over: self.rng.chance(0.2),
        }
    }

    /// The id or the hash of a build. In most cases, the state of the build suits the event.
    fn build(&mut self, table: &BuildTable, suits: fn(BuildState) -> bool) -> String {
        let is_any = self.rng.chance(0.15);
        let builds =
            table.builds().map(|it| &it.build).filter(|build| BUNDLES.contains(&build.name.as_str()));
        let builds: Vec<&Build> = builds.filter(|build| is_any || suits(build.state)).collect();
        if builds.is_empty() || self.rng.chance(0.05) {
            return self.named[self.rng.below(self.named.len() as u64) as usize].clone();
        }
        let build = builds[self.rng.below(builds.len() as u64) as usize];
        let text = if self.rng.chance(0.8) { &build.build_id } else { &build.object };
        self.named.push(text.clone());
        text.clone()
    }

    fn percent(&mut self) -> u8 {
        if self.rng.chance(self.all_actors) {
            100
        } else if self.rng.chance(0.5) {
            [0, 0, 1, 49, 50, 50, 99, 101][self.rng.below(8) as usize]
        } else {
            self.rng.below(100) as u8
        }
    }

    /// Why work on the nodes needs a build.
    fn needs(&mut self) -> Vec<String> {
        if self.rng.chance(0.2) { vec!["a reminder waits".to_owned()] } else { Vec::new() }
    }
}

const fn is_idle(state: BuildState) -> bool {
    !is_loading(state) && !state.is_running()
}

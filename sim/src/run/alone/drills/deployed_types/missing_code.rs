//! What operators get if a build lacks a type or a method, or if the asked node lacks the code or the shard.

use gritmesh_runtime::FailureCode;

use super::super::build_cluster::{BuildCluster, ask, call, call_of};
use super::super::repair_cluster::running;
use super::{Drill, call_build};

/// The number of a build that has only the type `cart`.
const CARTS: u64 = 1;

/// Whether some node has counted a dead letter of a locker under this label.
fn has_counted(cluster: &BuildCluster, method: &str) -> bool {
    let labels = format!("actor_type=\"locker\",method=\"{method}\"");
    let counts = |line: &str| {
        line.starts_with("gritmesh_dead_letters_total") && line.contains(&labels) && !line.ends_with(" 0")
    };
    (0..3).any(|node| running(&cluster.sim, node).metrics_text().lines().any(counts))
}

impl Drill {
    /// A direct call runs only a type of the named build, and only under its exact name.
    pub(super) fn call_absent_types(&mut self) {
        let node = self.node();
        let carts = self.cluster.deploy(node, CARTS, Some(0)).build_id;
        for node in 0..3 {
            // The node may still be loading the build.
            self.cluster.expect_soon(
                "a direct call of a type that only other builds have fails",
                |cluster| {
                    call_build(cluster, node, &carts, call_of("kiosk/a", "visit"))
                        == Err(FailureCode::UnknownType)
                },
            );
        }
        for name in ["cart", "kios", "iosk", "kiosks", "Kiosk"] {
            let (node, visit) = (self.node(), call_of(&format!("{name}/a"), "visit"));
            let answer = call_build(&mut self.cluster, node, &self.expiring.build_id, visit);
            assert_eq!(answer, Err(FailureCode::UnknownType), "a direct call of the type `{name}`");
        }
    }

    /// Only the leader answers a direct query. The others name it, because the operator must repeat the query there.
    pub(super) fn query_each_node(&mut self) {
        let (node, locker) = (self.node(), format!("locker/{}", self.rng.below(1_000)));
        self.cluster.answer::<u64>(node, &locker, "put");
        let (build, query) = (&self.expiring.build_id, call_of(&locker, "releases"));
        for number in 0..3 {
            // The shard may be moving.
            self.cluster.expect_soon("a node answers a direct query or names the leader", |cluster| {
                let Some(place) = running(&cluster.sim, number).locate(&query.address) else { return false };
                let (query, leads) = (query.clone(), place.name == format!("n{number}"));
                let answer = ask(&mut cluster.sim, number, |node| async move {
                    node.deployments().call(build, query).await
                });
                match answer {
                    Ok(_) => leads,
                    Err(failure) => {
                        let names_leader = !leads && failure.detail.contains(&place.name);
                        names_leader && failure.code == FailureCode::NotDelivered
                    }
                }
            });
        }
    }

    /// Every node has hosted `expire` and `open`, which the current build lacks. So they keep their labels, and only a
    /// method of no build counts as `other`.
    pub(super) fn count_lost_methods(&mut self) {
        for (method, label) in [("expire", "expire"), ("open", "open"), ("missing", "other")] {
            let node = self.node();
            self.cluster.expect_soon(&format!("a failed `{method}` counts as `{label}`"), |cluster| {
                running(&cluster.sim, node).send_dynamic(call_of("locker/a", method));
                has_counted(cluster, label)
            });
        }
    }

    /// A node without the code of a type cannot check a method, but it can pause and resume the whole type.
    pub(super) fn pause_without_code(&mut self, lacking: u16) {
        let pause = |cluster: &mut BuildCluster, method: Option<&'static str>| {
            let paused = ask(&mut cluster.sim, lacking, |node| async move {
                node.pause_type("locker", method, "a drill").await
            });
            paused.map_err(|failure| failure.code)
        };
        let refused = pause(&mut self.cluster, Some("put"));
        assert!(
            matches!(refused, Err(FailureCode::UnknownType | FailureCode::NotDelivered)),
            "the pause of a method through a node without its code gets {refused:?}"
        );
        // The commands may have to be repeated, because shards move to the nodes that have the code.
        self.cluster
            .expect_soon("a node without the code pauses a type", |cluster| pause(cluster, None).is_ok());
        let (node, query) = (self.node(), call_of("locker/held", "releases"));
        self.cluster.expect_soon("a pause through a node without the code holds", |cluster| {
            call(&mut cluster.sim, node, query.clone()).is_err_and(|it| it.code == FailureCode::Paused)
        });
        self.cluster.expect_soon("a node without the code resumes a type", |cluster| {
            ask(&mut cluster.sim, lacking, |node| async move { node.resume_type("locker", None).await })
                .is_ok()
        });
        self.cluster.answer::<u64>(node, "locker/held", "releases");
    }
}

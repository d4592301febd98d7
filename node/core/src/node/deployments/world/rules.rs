//! Compares the rules of activations and of pruning with models, on drawn reports, schemas and times.

use std::collections::BTreeSet;
use std::time::Duration;

use gritmesh_actor::schema::{Shape, TypeSchema};
use gritmesh_deployment::{BuildState, BuildTable, DeployedBuild, DeploymentEvent};
use gritmesh_runtime::{Instant, NodeId, Rng};
use gritmesh_testkit::{Checked, pick, require};

use super::super::builds_here::BuildsHere;
use super::super::report::DeploymentReport;
use super::super::rounds::{has_stragglers, member_to_follow, progress};
use super::super::stored_work::lost_versions;

pub(super) fn check(rng: &mut Rng, table: &BuildTable) -> Checked {
    for build in table.builds() {
        check_progress(rng, build.clone())?;
        check_lost_versions(rng)?;
    }
    check_followed_members(rng)?;
    check_tasks(rng)
}

/// A build runs if most of the nodes that may have a loader have loaded it. It fails if that cannot happen any more.
fn check_progress(rng: &mut Rng, mut build: DeployedBuild) -> Checked {
    build.build.state = pick(rng, &[BuildState::Fetching, BuildState::Verifying]);
    let (object, build_id) = (build.build.object.clone(), build.build.build_id.clone());
    let [failed, slow, unable, silent] = [(); 4].map(|()| pick(rng, &[0_usize, 0, 1, 2]));
    let loaded = rng.below(5) as usize;
    let waiting = DeploymentReport {
        node: "n".to_owned(),
        can_load: true,
        loaded: ["another".to_owned()].into(),
        failed: [("a third".to_owned(), "another reason".to_owned())].into(),
        ..DeploymentReport::default()
    };
    let (mut done, mut refusing) = (waiting.clone(), waiting.clone());
    done.loaded.insert(object.clone());
    refusing.failed.insert(object, "invalid".to_owned());
    let kinds = [(done, loaded), (refusing, failed), (waiting, slow), (DeploymentReport::default(), unable)];
    let mut reports: Vec<_> = kinds.into_iter().flat_map(|(report, count)| vec![report; count]).collect();
    rng.shuffle(&mut reports);
    let others = failed + slow + silent;
    let expected = if failed > 0 && failed >= loaded + slow + silent {
        Some(DeploymentEvent::Unloadable { build_id, reason: "node n: invalid".to_owned() })
    } else if loaded > others || (loaded > 0 && build.build.state == BuildState::Fetching) {
        Some(DeploymentEvent::Loaded { build_id, loaded: loaded as u32, nodes: (loaded + others) as u32 })
    } else {
        None
    };
    let found = progress(&build, &reports, silent);
    let waits = found.as_ref().is_some_and(|event| has_stragglers(&build, event, &reports));
    require(found == expected && waits == (loaded > others && slow > 0), || {
        format!("{reports:?} and {silent} silent nodes give {found:?}, not {expected:?}; it waits: {waits}")
    })
}

/// A replaced build is needed for exactly the versions of states that only its code can read.
fn check_lost_versions(rng: &mut Rng) -> Checked {
    let [old, mut newer] = [(); 2].map(|()| {
        let (version, total) = (rng.below(4), if rng.chance(0.5) { Shape::U32 } else { Shape::Text });
        TypeSchema {
            durable: true,
            version: version as u32,
            readable_from: rng.below(version + 1) as u32,
            migrates: version > 0 && rng.chance(0.3),
            state: [("total".to_owned(), total)].into(),
            ..TypeSchema::default()
        }
    });
    if newer.version <= old.version {
        newer.state.clone_from(&old.state);
    }
    newer.durable = rng.chance(0.9);
    let newer = rng.chance(0.9).then_some(&newer);
    let reads = |newer: &TypeSchema, version: u32| {
        let is_known = version <= newer.version || (1..=newer.version).contains(&old.readable_from);
        newer.durable && is_known && (newer.state == old.state || newer.migrates)
    };
    let expected = (0..=old.version).filter(|version| !newer.is_some_and(|newer| reads(newer, *version)));
    let found = lost_versions(&old, newer);
    require(found.clone().into_iter().flatten().eq(expected), || {
        format!("the versions {found:?} of {old:?} count as unreadable for {newer:?}")
    })
}

/// A node that stays behind asks each member in turn, those with the newest decision first.
fn check_followed_members(rng: &mut Rng) -> Checked {
    let count = rng.below(5) as usize;
    let ahead: Vec<_> = (0..count).map(|member| (rng.below(3), NodeId([member as u8; 32]))).collect();
    let asked: Vec<_> = (0..=count).map(|attempt| member_to_follow(ahead.clone(), attempt)).collect();
    let decisions = asked[..count].iter().flatten().map(|member| ahead[usize::from(member.0[0])].0);
    let asks_all = asked.iter().flatten().collect::<BTreeSet<_>>().len() == count;
    require(asks_all && decisions.rev().is_sorted() && asked[count] == asked[0], || {
        format!("of the members {ahead:?}, a node asks {asked:?}")
    })
}

/// Each task runs once at a time, and again after its end. Rounds of pruning also keep their distance.
fn check_tasks(rng: &mut Rng) -> Checked {
    let (builds, every) = (BuildsHere::new(None), 1 + rng.below(4));
    let (mut asks, mut prunes, mut due, mut behind) = (false, false, 0, 0);
    for second in 0..20 {
        let (now, is_behind) = (Instant::ZERO + Duration::from_secs(second), rng.chance(0.7));
        builds.count_second(is_behind);
        behind = if is_behind { behind + 1 } else { 0 };
        let begins = builds.begin_to_prune(now, Duration::from_secs(every));
        let found = (builds.begin_to_ask(), begins, builds.seconds_behind());
        let expected = (!asks, !prunes && second >= due, behind);
        require(found == expected, || format!("asking, pruning and lag are {found:?}, not {expected:?}"))?;
        if begins {
            (prunes, due) = (true, second + every);
        }
        if prunes && rng.chance(0.4) {
            builds.end_pruning();
            prunes = false;
        }
        asks = rng.chance(0.5);
        if !asks {
            builds.end_asking();
        }
    }
    Ok(())
}

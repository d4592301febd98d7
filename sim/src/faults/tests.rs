use std::collections::BTreeSet;

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

fn plan(number: u64) -> Plan {
    Plan::from_seed(&Seed::from_number(number), 5, MINUTE)
}

#[test]
fn a_plan_follows_from_its_seed_and_survives_being_written_down() {
    assert_eq!(plan(1), plan(1));
    assert_ne!(plan(1), plan(2));
    for number in 0..50 {
        let plan = plan(number);
        let text = serde_json::to_string(&plan).unwrap();
        assert_eq!(serde_json::from_str::<Plan>(&text).unwrap(), plan);
        assert!(plan.to_string().lines().count() >= 5);
    }
}

#[test]
fn every_class_is_on_in_some_runs_and_off_in_others() {
    let as_bools = |classes: Classes| {
        let value = serde_json::to_value(classes).unwrap();
        value.as_object().unwrap().values().map(|on| on.as_bool().unwrap()).collect::<Vec<_>>()
    };
    let runs: Vec<Vec<bool>> =
        (0..100).map(|number| as_bools(Classes::from_seed(&Seed::from_number(number)))).collect();
    for class in 0..runs[0].len() {
        let seen: BTreeSet<bool> = runs.iter().map(|run| run[class]).collect();
        assert_eq!(seen.len(), 2, "class {class}");
    }
    assert!(as_bools(Classes::ALL).iter().all(|on| *on));
}

#[test]
fn what_begins_ends_within_the_safety_phase() {
    for number in 0..200 {
        let plan = Plan::of_classes(&Seed::from_number(number), Classes::ALL, 5, MINUTE);
        let (mut down, mut left) = (BTreeSet::new(), BTreeSet::new());
        let (mut stalled, mut partitioned, mut flipping) = (0i32, false, None);
        let (mut flipped, mut rotting, mut cut) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        let (mut lying, mut liars, mut shown) = (None, BTreeSet::new(), BTreeSet::new());
        let mut last = 0;
        for planned in &plan.schedule {
            assert!(last <= planned.at_micros && planned.at() <= MINUTE);
            last = planned.at_micros;
            match planned.intervention {
                Intervention::Crash(node) => assert!(down.insert(node)),
                Intervention::Restart(node) => assert!(down.remove(&node)),
                Intervention::Leave(node) => assert!(left.insert(node)),
                Intervention::Return(node) => assert!(left.remove(&node)),
                Intervention::Stall(_) => stalled += 1,
                Intervention::Resume(_) => stalled -= 1,
                Intervention::Partition(_) => assert!(!std::mem::replace(&mut partitioned, true)),
                Intervention::Heal => partitioned = false,
                Intervention::CutPair { one, other, .. } => assert!(one != other && cut.insert((one, other))),
                Intervention::MendPair { one, other } => assert!(cut.remove(&(one, other))),
                Intervention::FlipBits { node, per_million: 0 } => assert_eq!(flipping.take(), Some(node)),
                Intervention::FlipBits { node, .. } => {
                    assert_eq!(flipping.replace(node), None);
                    flipped.insert(node);
                    assert!(
                        flipped.len() == 1 && planned.at() >= Duration::from_secs(5),
                        "one disk, and late"
                    );
                }
                Intervention::Rot { node, .. } => {
                    rotting.insert(node);
                    assert!(
                        rotting.len() == 1 && planned.at() >= Duration::from_secs(5),
                        "one disk, and late"
                    );
                }
                Intervention::Lie { node, per_million: 0 } => assert_eq!(lying.take(), Some(node)),
                Intervention::Lie { node, .. } => {
                    assert_eq!(lying.replace(node), None);
                    liars.insert(node);
                }
                Intervention::Name(ref nodes) => {
                    assert!(
                        shown.iter().all(|node| nodes.contains(node)),
                        "a name never resolves to fewer nodes"
                    );
                    shown.extend(nodes.iter().copied());
                }
                _ => {}
            }
        }
        assert!(lying.is_none() && liars.len() <= 1, "one liar, who stops");
        assert_eq!(shown.len(), 5, "in the end the name resolves to all nodes");
        assert!(down.is_empty() && left.is_empty() && stalled == 0 && !partitioned && flipping.is_none());
        assert!(cut.is_empty() && !rotting.is_empty());
    }
}

#[test]
fn every_drawn_plan_can_be_carried_out_and_has_no_loose_ends() {
    for number in 0..300 {
        let nodes = 1 + number as u16 % 7;
        let plan = Plan::from_seed(&Seed::from_number(number), nodes, MINUTE);
        assert_eq!(plan.check(nodes), Ok(()), "{plan}");
        assert_eq!(plan.clone().restricted_to(plan.classes), plan);
        let spans = plan.spans();
        assert_eq!(plan.clone().with_spans(&spans).schedule.len(), plan.schedule.len());
        let loose = spans.iter().filter(|span| span.len() == 1).flatten();
        for planned in loose {
            let alone = matches!(
                planned.intervention,
                Intervention::JumpWallClock { .. }
                    | Intervention::Name(_)
                    | Intervention::Reboot(_)
                    | Intervention::Reset(_)
                    | Intervention::Rot { .. }
            );
            assert!(alone, "{} has no end in\n{plan}", planned.intervention);
        }
    }
}

#[test]
fn a_change_at_the_end_does_not_excuse_a_lost_majority() {
    let check = |faults: &[(u64, Intervention)]| {
        let planned = |(second, fault): &(u64, Intervention)| PlannedIntervention {
            at_micros: second * 1_000_000,
            intervention: fault.clone(),
        };
        let schedule = faults.iter().map(planned).collect();
        let plan = Plan::of_classes(&Seed::from_number(1), Classes::NONE, 3, MINUTE);
        Plan { schedule, ..plan }.check(3)
    };
    let crash = |second, node| (second, Intervention::Crash(NodeIndex(node)));
    let restart = |second, node| (second, Intervention::Restart(NodeIndex(node)));
    let lost = check(&[crash(1, 0), crash(2, 1), crash(30, 2), (60, Intervention::Heal)]);
    let since_2_s =
        |error: PlanError| matches!(error, PlanError::NoMajority { since, .. } if since.as_secs() == 2);
    assert!(lost.is_err_and(since_2_s));
    assert_eq!(check(&[crash(1, 0), crash(2, 1), restart(60, 1)]), Ok(()), "the majority comes back");
    assert_eq!(check(&[crash(1, 0), crash(60, 1)]), Ok(()), "the majority is there until the end");

    let resume = (3, Intervention::Resume(NodeIndex(1)));
    assert!(check(&[crash(1, 0), crash(2, 1), resume]).is_err_and(since_2_s), "only a stalled node resumes");
    let (one, other) = (NodeIndex(1), NodeIndex(2));
    let cut = (2, Intervention::CutPair { one, other, one_way: true });
    assert!(check(&[crash(1, 0), cut.clone()]).is_err_and(since_2_s));
    assert_eq!(check(&[crash(1, 0), cut.clone(), (3, Intervention::Heal)]), Ok(()), "a heal ends cuts, too");
    assert_eq!(check(&[crash(1, 0), cut, (3, Intervention::MendPair { one: other, other: one })]), Ok(()));
    let partition = |second, groups| (second, Intervention::Partition(crate::Partition::Groups(groups)));
    let twice = [crash(1, 0), partition(2, vec![vec![one], vec![other]]), partition(3, Vec::new())];
    assert!(check(&twice).is_err_and(since_2_s), "a partition does not end an earlier one");
}

#[test]
fn a_plan_may_damage_only_one_disk() {
    let check = |faults: [Intervention; 2]| {
        let schedule = faults.map(|intervention| PlannedIntervention { at_micros: 1, intervention }).into();
        let plan = Plan::of_classes(&Seed::from_number(1), Classes::NONE, 3, MINUTE);
        Plan { schedule, ..plan }.check(3)
    };
    let (one, other) = (NodeIndex(0), NodeIndex(1));
    let flips = |node, per_million| Intervention::FlipBits { node, per_million };
    let rot = |node| Intervention::Rot { node, pick: 7 };
    for second in [flips(other, 1), rot(other), Intervention::ReplaceDisk(other)] {
        assert_eq!(check([flips(one, 1), second]), Err(PlanError::SecondDamagedDisk { one, other }));
    }
    assert_eq!(check([flips(one, 1), rot(one)]), Ok(()));
    assert_eq!(check([flips(one, 1), flips(other, 0)]), Ok(()), "the end of flips damages nothing");
}

#[test]
fn a_class_draws_the_same_whatever_else_is_on() {
    let seed = Seed::from_number(9);
    let crashes = |classes| -> Vec<PlannedIntervention> {
        let plan = Plan::of_classes(&seed, classes, 5, MINUTE);
        let is_crash = |planned: &PlannedIntervention| matches!(planned.intervention, Intervention::Crash(_));
        plan.schedule.into_iter().filter(is_crash).collect()
    };
    let alone = Classes { crashes: true, ..Classes::NONE };
    assert_eq!(crashes(alone), crashes(Classes::ALL));
    assert!(!crashes(alone).is_empty());
}

#[test]
fn classes_that_are_switched_off_leave_nothing_behind() {
    for number in 0..50 {
        let of = |classes| Plan::of_classes(&Seed::from_number(number), classes, 5, MINUTE);
        assert_eq!(of(Classes::ALL).restricted_to(Classes::NONE), of(Classes::NONE), "seed {number}");
    }
}

#[test]
fn faults_aim_at_every_mark_and_newer_marks_change_no_older_aim() {
    let mut marks = BTreeSet::new();
    for number in 0..1000 {
        let aims = plan(number).aims;
        let first = aims.iter().take_while(|aim| !aim.is_later()).count();
        let are_later = aims[first..].iter().all(|aim| aim.is_later());
        assert!(
            are_later && aims[first..].is_sorted_by(|a, b| a.mark < b.mark) && (first > 0 || aims.is_empty()),
            "{aims:?}"
        );
        marks.extend(aims.iter().map(|aim| usize::from(aim.mark)));
    }
    assert!(marks.into_iter().eq(0..gritmesh_core::Mark::ALL.len()));
}

#[test]
fn degenerate_plans_are_empty_or_harmless() {
    let seed = Seed::from_number(3);
    assert!(Plan::of_classes(&seed, Classes::ALL, 0, MINUTE).schedule.is_empty());
    assert!(Plan::of_classes(&seed, Classes::ALL, 5, Duration::ZERO).schedule.is_empty());
    assert!(Plan::of_classes(&seed, Classes::NONE, 5, MINUTE).schedule.is_empty());
    Plan::of_classes(&seed, Classes::ALL, 1, MINUTE);
    Plan::of_classes(&seed, Classes::ALL, 2, Duration::from_micros(1));
}

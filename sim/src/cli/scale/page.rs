//! The report page: measurements, goals and tables.

use std::fmt::Write;
use std::time::Duration;

use gritmesh_membership::measure::{GOAL_PERIODS, Scale, Spread};

/// Greatest allowed traffic of a member, relative to that of a member in the smallest cluster.
pub(super) const GROWTH_MAX: f64 = 1.5;

/// Selects the data of one kind of change from a measurement.
type SpreadOf = fn(&Scale) -> &Spread;

/// The kinds of changes, with their names on the page.
pub(super) const CHANGES: [(&str, SpreadOf); 3] = [
    ("a node joins", |scale| &scale.join),
    ("a process is killed", |scale| &scale.crash),
    ("a machine falls silent", |scale| &scale.silence),
];

/// Converts a duration to probe periods.
pub(super) fn periods(scale: &Scale, time: Duration) -> f64 {
    time.as_secs_f64() / scale.probe_period.as_secs_f64()
}

/// Describes every measurement that misses its goal.
pub(super) fn missed(measured: &[Scale]) -> Vec<String> {
    let mut missed = Vec::new();
    let Some(smallest) = measured.first() else { return missed };
    for scale in measured {
        let members = scale.members;
        for (change, spread) in CHANGES {
            let took = periods(scale, spread(scale).until(100));
            if took > f64::from(GOAL_PERIODS) {
                missed
                    .push(format!("{members} members: {change}, known to all after {took:.1} probe periods"));
            }
            let growth = spread(scale).bytes / spread(smallest).bytes;
            if growth > GROWTH_MAX {
                missed.push(format!(
                    "{members} members: {change}, and gossip is {growth:.2} times that of the smallest"
                ));
            }
        }
        let growth = scale.bytes_at_rest / smallest.bytes_at_rest;
        if growth > GROWTH_MAX {
            missed
                .push(format!("{members} members: gossip at rest is {growth:.2} times that of the smallest"));
        }
        if scale.false_deaths > 0 {
            missed.push(format!("{members} members: {} false deaths", scale.false_deaths));
        }
    }
    missed
}

/// The whole page. `plot` is the file name of the plot, which is in the same folder.
pub(super) fn markdown(measured: &[Scale], plot: Option<&str>) -> String {
    let mut page = String::from(
        "# Scale\n\nHow clusters of different sizes learn of a change, and what gossip costs them. `gritmesh sim scale \
         --report docs/scale.md` writes this\npage; the same seed gives the same figures on every machine.\n\n",
    );
    if let Some(plot) = plot {
        let _ = writeln!(page, "![Probe periods until all members know, and bytes per member]({plot})\n");
    }
    verdict(&mut page, &missed(measured));
    page.push_str("## Probe periods until members know\n\nA probe period is ");
    let period = measured.first().map_or(0, |scale| scale.probe_period.as_millis());
    let _ = writeln!(page, "{period} ms. Each change happens five times; the worst time counts.\n");
    page.push_str("| members | change | 50 % | 90 % | 99 % | 100 % |\n|---:|---|---:|---:|---:|---:|\n");
    for scale in measured {
        for (change, spread) in CHANGES {
            let shares = [50, 90, 99, 100].map(|percent| periods(scale, spread(scale).until(percent)));
            let [half, most, nearly, all] = shares.map(|periods| format!("{periods:.2}"));
            let _ = writeln!(page, "| {} | {change} | {half} | {most} | {nearly} | {all} |", scale.members);
        }
    }
    let _ = writeln!(
        page,
        "\n## Gossip\n\nBytes that a member sends in a second: at rest, and in the {GOAL_PERIODS} probe periods after a \
         change. A false death is a member that\nis declared down although it runs, or stood still for only 1.5 s.\n"
    );
    page.push_str("| members | at rest | a node joins | a process is killed | a machine falls silent | false deaths |\n");
    page.push_str("|---:|---:|---:|---:|---:|---:|\n");
    for scale in measured {
        let [join, crash, silence] = CHANGES.map(|(_, spread)| spread(scale).bytes);
        let (members, rest, deaths) = (scale.members, scale.bytes_at_rest, scale.false_deaths);
        let _ =
            writeln!(page, "| {members} | {rest:.0} | {join:.0} | {crash:.0} | {silence:.0} | {deaths} |");
    }
    page.push_str(HOW);
    page
}

fn verdict(page: &mut String, missed: &[String]) {
    let _ = writeln!(
        page,
        "**Goals.** All members know of a change within {GOAL_PERIODS} probe periods. A member sends at most {GROWTH_MAX} \
         times as\nmuch as one of the smallest cluster, at rest and after the same change. No running member is declared down.\n"
    );
    match missed {
        [] => page.push_str("All goals are met.\n\n"),
        _ => {
            page.push_str("Missed:\n\n");
            missed.iter().for_each(|goal| _ = writeln!(page, "- {goal}"));
            page.push('\n');
        }
    }
}

const HOW: &str = "
## How it is measured

The members are the real membership machines, not whole nodes: a thousand whole nodes take minutes to form a cluster.
Messages take 0.2 to 1 ms and none is lost. Every member is connected to every other one, as it is after some minutes in
production. So a killed process is noticed by the reset of its connections, and a silent machine only by probes.
";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_of_small_clusters_meets_the_goals() {
        let measured = [10, 12].map(|members| gritmesh_membership::measure::scale(1, members));
        let page = markdown(&measured, Some("scale.svg"));
        assert!(page.contains("All goals are met.") && page.contains("](scale.svg)"), "{page}");
        assert_eq!(page.matches("\n| 12 |").count(), 4, "{page}");
        let mut slow = measured;
        slow[1].bytes_at_rest *= 2.0;
        slow[1].join.bytes = slow[0].join.bytes * 1.75;
        slow[1].false_deaths = 3;
        let page = markdown(&slow, None);
        for goal in ["3 false deaths", "gossip at rest is 2", "a node joins, and gossip is 1.75 times"] {
            assert!(page.contains(&format!("- 12 members: {goal}")), "{page}");
        }
    }
}

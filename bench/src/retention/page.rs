//! The page about retention: the goals, a table of some samples, and a plot of all of them.

use std::fmt::Write;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use gritmesh_sim::plot::{self, Axis, Panel, Series};

use super::{GOALS, Sample};
use crate::page::Origin;

/// The maximum number of rows in the table.
const ROWS_MAX: usize = 12;
/// The number of labels on the axis of time, besides the first one.
const LABELS: u32 = 5;

/// Writes the page, and the plot next to it.
pub(super) fn write(path: &Path, samples: &[Sample], missed: &[String]) -> Result<()> {
    let picture = path.with_extension("svg");
    let name = picture.file_name().context("the page has a name")?.to_string_lossy().into_owned();
    // Read the commit first, because writing the plot gives the checkout uncommitted changes.
    let origin = Origin::here()?;
    fs::write(&picture, svg(samples))?;
    Ok(fs::write(path, markdown(&origin, samples, missed, &name))?)
}

fn markdown(origin: &Origin, samples: &[Sample], missed: &[String], plot: &str) -> String {
    let Origin { commit, date, machine } = origin;
    let minutes = samples.last().map_or(0.0, |sample| sample.seconds / 60.0);
    let [(_, to_live), (_, growth), ..] = GOALS;
    let mut page = format!(
        "# Retention\n\nWhat {minutes:.0} minutes of load leave on three nodes that keep the steps of actors for a minute. \
         `./run soak retention` writes this page.\n\n\
         ![Disk, memory and open files of a node]({plot})\n\n\
         * commit {commit}\n* date {date}\n* machine {machine}\n\n\
         **Goals.** After the first two minutes, a data directory takes less than {to_live} times the space of the live data. \
         From the first third of the remaining time to the last one, the disk, the memory and the number of open files grow by \
         less than {growth} times.\n\n"
    );
    match missed {
        [] => page.push_str("All goals are met.\n\n"),
        _ => {
            page.push_str("Missed:\n\n");
            missed.iter().for_each(|goal| _ = writeln!(page, "- {goal}"));
            page.push('\n');
        }
    }
    page.push_str("| minute | disk, MB | live data, MB | memory, MB | open files | calls/s | p99, ms |\n");
    page.push_str("|---:|---:|---:|---:|---:|---:|---:|\n");
    for sample in samples.iter().step_by(samples.len().div_ceil(ROWS_MAX).max(1)) {
        let Sample { seconds, disk_mb, live_mb, memory_mb, files, calls_per_second, p99_ms } = sample;
        let _ = writeln!(
            page,
            "| {:.1} | {disk_mb:.0} | {live_mb:.0} | {memory_mb:.0} | {files:.0} | {calls_per_second:.0} | {p99_ms:.1} |",
            seconds / 60.0
        );
    }
    page.push_str(HOW);
    page
}

const HOW: &str = "
## How it is measured

The sizes are the average of the three nodes. The live data is the size of all rows that a reader finds, without deleted ones
that still take space. The load is that of `./run bench mixed`, at a constant rate: calls with and without an idempotency key,
transfers and reads. Each call makes one step on average.

Here each account pays only four others. Two actors that have exchanged a message keep a cursor of about 130 bytes, and a step stores
the part of the mailbox that it changes, up to 4 KiB. Only an actor with [many peers](operating.md#actors-with-many-peers) forgets
the quiet ones. So accounts that pay ever new ones have more live data.
";

fn svg(samples: &[Sample]) -> String {
    let of = |value: fn(&Sample) -> f64| samples.iter().map(value).collect::<Vec<_>>();
    let panels = [
        Panel {
            title: "Disk of a node, MB",
            series: vec![
                Series { name: "data directory", values: of(|sample| sample.disk_mb) },
                Series { name: "live data", values: of(|sample| sample.live_mb) },
            ],
            goal: None,
        },
        Panel {
            title: "Memory of a node, MB",
            series: vec![Series { name: "resident memory", values: of(|sample| sample.memory_mb) }],
            goal: None,
        },
        Panel {
            title: "Open files of a node",
            series: vec![Series { name: "files and connections", values: of(|sample| sample.files) }],
            goal: None,
        },
    ];
    let points = of(|sample| sample.seconds / 60.0);
    let (first, last) = (points.first().copied().unwrap_or(0.0), points.last().copied().unwrap_or(0.0));
    let place = |label: u32| first + (last - first) * f64::from(label) / f64::from(LABELS);
    let labels = (0..=LABELS).map(|label| (place(label), format!("{:.0}", place(label)))).collect();
    plot::svg(&panels, &Axis { title: "minutes", points, labels })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::retention::tests::growing;

    #[test]
    fn the_page_has_some_samples_and_every_missed_goal() {
        let text = |text: &str| text.to_owned();
        let origin = Origin { commit: text("abc"), date: text("2026-12-01"), machine: text("a machine") };
        let page = markdown(&origin, &growing(), &[text("the disk grows")], "retention.svg");
        assert!(page.contains("What 10 minutes") && page.contains("](retention.svg)"), "{page}");
        assert!(page.contains("\n- the disk grows\n"), "{page}");
        assert_eq!(page.lines().filter(|line| line.starts_with("| ")).count(), 1 + ROWS_MAX, "{page}");
        assert!(markdown(&origin, &[], &[], "retention.svg").contains("All goals are met."));
    }

    #[test]
    fn the_plot_has_a_panel_for_each_resource() {
        assert_eq!(svg(&growing()).matches("<g ").count(), 3);
    }
}

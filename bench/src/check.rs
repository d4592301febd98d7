//! Checks whether Gritmesh became slower. Measures the ratios of its figures to the limits of the machine (floors) and
//! to other systems (peers). Then compares these ratios with those in `docs/figures.md`.
//!
//! The check compares ratios, never single figures, because the machine may be different or busier than
//! before. The two sides of a ratio are measured alternately.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::figures::{Figures, Row, show};
use crate::peers::Peers;
use crate::{durable, http, local, page, remote};

/// The maximum number of first runs for each figure, so that a check that passes takes only minutes.
pub(crate) const RUNS_MAX: usize = 3;
/// A ratio that is too low gets this many further runs for each first run. Single runs of some figures differ by a
/// factor of two, so the median of three runs is often too low by chance.
const FURTHER_RUNS_FACTOR: usize = 2;
/// The check fails if a ratio falls below this fraction of its value in the page of figures, `docs/figures.md`.
const SHARE_MIN: f64 = 0.8;

/// A comparison of a figure with a reference. The reference is a floor, a peer's figure or another figure.
struct Ratio {
    figure: &'static str,
    reference: &'static str,
    more_is_better: bool,
}

const fn more(figure: &'static str, reference: &'static str) -> Ratio {
    Ratio { figure, reference, more_is_better: true }
}

const fn less(figure: &'static str, reference: &'static str) -> Ratio {
    Ratio { figure, reference, more_is_better: false }
}

const RATIOS: [Ratio; 13] = [
    more("local_call_held_64", "floor_tokio_channels_64"),
    more("local_call_held_64", "peer_kameo_local_64"),
    more("local_call_held_64", "peer_ractor_local_64"),
    more("local_call_lookup_64", "peer_ractor_local_64"),
    more("local_call_spread_64", "local_call_held_1"),
    more("activations", "floor_tokio_channels_64"),
    less("remote_call_1_p50", "floor_stream_1_p50"),
    more("remote_call_64", "floor_stream_64"),
    more("remote_call_1024", "floor_stream_1024"),
    more("durable_1", "peer_etcd_1"),
    more("durable_64", "peer_etcd_64"),
    more("durable_256", "peer_etcd_256"),
    more("http_echo_64", "floor_stream_64"),
];

/// Measures both sides of every ratio, and compares the ratios with those in the Markdown page at `path`.
pub(crate) fn compare(runs: usize, peers: &Peers, path: &Path) -> Result<()> {
    let committed = std::fs::read_to_string(path)
        .with_context(|| format!("{}: `./run bench --report` writes it", path.display()))?;
    compare_runs(&RATIOS, &page::parse(&committed)?, runs, |figures| {
        figures.extend(local::measure(1)?);
        peers.actors(figures)?;
        figures.extend(remote::measure(1)?);
        figures.extend(durable::measure(1)?);
        peers.etcd(figures)?;
        figures.extend(http::measure(1)?);
        Ok(())
    })
}

/// Calls `measure` once for each run. If a ratio is too low after the first runs, further runs follow, and the medians
/// of all runs decide.
fn compare_runs(
    ratios: &[Ratio],
    committed: &[Row],
    first_runs: usize,
    mut measure: impl FnMut(&mut Figures) -> Result<()>,
) -> Result<()> {
    let mut figures = Figures::default();
    (0..first_runs).try_for_each(|_| measure(&mut figures))?;
    if too_low(ratios, committed, &figures)?.is_empty() {
        return Ok(());
    }
    let further_runs = FURTHER_RUNS_FACTOR * first_runs;
    println!(
        "A ratio is below {SHARE_MIN} of the committed one. {further_runs} further runs follow, and all runs count."
    );
    (0..further_runs).try_for_each(|_| measure(&mut figures))?;
    let slower = too_low(ratios, committed, &figures)?;
    ensure!(slower.is_empty(), "below {SHARE_MIN} of the committed ratio:\n{}", slower.join("\n"));
    Ok(())
}

/// Prints a line for each ratio. Returns the lines of the ratios that are too low.
fn too_low(ratios: &[Ratio], committed: &[Row], figures: &Figures) -> Result<Vec<String>> {
    let now: Vec<Row> = figures.rows().collect();
    let mut slower = Vec::new();
    for ratio in ratios {
        let (was, is) = (ratio.of(committed)?, ratio.of(&now)?);
        let (figure, reference) = (with_spread(&now, ratio.figure)?, with_spread(&now, ratio.reference)?);
        let share = is / was;
        let line = format!(
            "{figure} to {reference}: {is:.3}, committed {was:.3}, {share:.2} of the committed ratio"
        );
        println!("{line}");
        if share < SHARE_MIN {
            slower.push(line);
        }
    }
    Ok(slower)
}

/// The name of a figure with its lowest and highest sample, so that a reader can tell noise from a slower program.
fn with_spread(rows: &[Row], name: &str) -> Result<String> {
    row(rows, name).map(|row| format!("{name} ({}-{})", show(row.low), show(row.high)))
}

fn row<'a>(rows: &'a [Row], name: &str) -> Result<&'a Row> {
    rows.iter().find(|row| row.name == name).with_context(|| format!("there is no figure {name}"))
}

impl Ratio {
    /// Computes the ratio from the medians in `rows`. Inverts it if lower figures are better, so that a higher ratio is
    /// always better.
    fn of(&self, rows: &[Row]) -> Result<f64> {
        let ratio = row(rows, self.figure)?.median / row(rows, self.reference)?.median;
        let ratio = if self.more_is_better { ratio } else { 1.0 / ratio };
        ensure!(ratio.is_finite() && ratio > 0.0, "{} to {} is no ratio", self.figure, self.reference);
        Ok(ratio)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(figures: &[(&str, f64)]) -> Vec<Row> {
        let row = |(name, median): &(&str, f64)| Row {
            name: (*name).to_owned(),
            median: *median,
            unit: String::new(),
            low: *median,
            high: *median,
            runs: 1,
        };
        figures.iter().map(row).collect()
    }

    /// Checks a figure whose committed value is 100. Returns whether the check passed, and how many runs it took.
    fn check(samples: &[f64]) -> (bool, usize) {
        let mut runs = 0;
        let committed = rows(&[("a", 100.0), ("floor", 1.0)]);
        let verdict = compare_runs(&[more("a", "floor")], &committed, RUNS_MAX, |figures| {
            figures.add("a", "calls/s", samples[runs]);
            figures.add("floor", "calls/s", 1.0);
            runs += 1;
            Ok(())
        });
        (verdict.is_ok(), runs)
    }

    #[test]
    fn further_runs_follow_only_if_a_ratio_is_too_low() {
        assert_eq!(check(&[50.0, 80.0, 100.0]), (true, 3));
        assert_eq!(check(&[50.0, 50.0, 100.0, 100.0, 50.0, 100.0, 100.0, 50.0, 100.0]), (true, 9));
        assert_eq!(check(&[79.0; 9]), (false, 9));
    }

    #[test]
    fn the_first_runs_still_count_after_further_runs() {
        assert_eq!(check(&[50.0, 50.0, 50.0, 50.0, 50.0, 100.0, 100.0, 100.0, 100.0]), (false, 9));
    }

    #[test]
    fn a_ratio_is_turned_so_that_more_is_better() {
        let rows = rows(&[("a", 10.0), ("b", 5.0)]);
        assert_eq!(more("a", "b").of(&rows).unwrap(), 2.0);
        assert_eq!(less("a", "b").of(&rows).unwrap(), 0.5);
    }

    #[test]
    fn a_missing_figure_is_an_error_and_not_a_pass() {
        let rows = rows(&[("a", 10.0), ("zero", 0.0)]);
        assert!(more("a", "b").of(&rows).is_err());
        assert!(more("a", "zero").of(&rows).is_err());
    }
}

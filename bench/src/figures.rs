//! Figures: medians with their spread.

use std::collections::BTreeMap;

/// The samples of each figure, by the figure's name. The figures keep the order in which they were first added.
#[derive(Debug, Default)]
pub(crate) struct Figures {
    order: Vec<(String, &'static str)>,
    samples: BTreeMap<String, Vec<f64>>,
}

impl Figures {
    /// Adds one sample.
    pub(crate) fn add(&mut self, name: impl Into<String>, unit: &'static str, value: f64) {
        let name = name.into();
        if !self.samples.contains_key(&name) {
            self.order.push((name.clone(), unit));
        }
        self.samples.entry(name).or_default().push(value);
    }

    /// The median of a figure's samples; NaN if there are none.
    pub(crate) fn median(&self, name: &str) -> f64 {
        self.samples.get(name).map_or(f64::NAN, |samples| median(samples))
    }

    /// Describes the figures that miss their goal. A goal is an upper limit: a figure misses it if the median is not
    /// below the limit, or if the figure has no samples.
    pub(crate) fn missed(&self, goals: &[(&str, f64)]) -> Vec<String> {
        let medians = goals.iter().map(|&(name, goal)| (name, self.median(name), goal));
        let missed = medians.filter(|(_, median, goal)| median.is_nan() || median >= goal);
        missed.map(|(name, median, goal)| format!("{name} is {}, not below {goal}", show(median))).collect()
    }

    /// Describes the figures whose median is below its minimum, or that have no samples.
    pub(crate) fn too_low(&self, minima: &[(&str, f64)]) -> Vec<String> {
        let medians = minima.iter().map(|&(name, minimum)| (name, self.median(name), minimum));
        let low = medians.filter(|(_, median, minimum)| median.is_nan() || median < minimum);
        low.map(|(name, median, minimum)| format!("{name} is {}, below {minimum}", show(median))).collect()
    }

    /// Returns all figures, in the order of their first sample.
    pub(crate) fn rows(&self) -> impl Iterator<Item = Row> {
        self.order.iter().map(|(name, unit)| {
            let samples = &self.samples[name];
            Row {
                name: name.clone(),
                median: median(samples),
                unit: (*unit).to_owned(),
                low: samples.iter().copied().fold(f64::INFINITY, f64::min),
                high: samples.iter().copied().fold(f64::NEG_INFINITY, f64::max),
                runs: samples.len(),
            }
        })
    }

    /// Adds the samples of other figures.
    pub(crate) fn extend(&mut self, other: Self) {
        for (name, unit) in other.order {
            for sample in &other.samples[&name] {
                self.add(name.clone(), unit, *sample);
            }
        }
    }

    /// Prints every figure.
    pub(crate) fn print(&self) {
        for Row { name, median, unit, low, high, runs } in self.rows() {
            println!("{name}={} {unit} ({}-{}, n={runs})", show(median), show(low), show(high));
        }
    }
}

/// One figure: the median of its samples, and how far they spread.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Row {
    pub(crate) name: String,
    pub(crate) median: f64,
    pub(crate) unit: String,
    pub(crate) low: f64,
    pub(crate) high: f64,
    pub(crate) runs: usize,
}

/// The middle sample, or the mean of the two middle ones. NaN if there are none.
fn median(samples: &[f64]) -> f64 {
    let mut sorted = samples.to_vec();
    sorted.sort_by(f64::total_cmp);
    let Some(last) = sorted.len().checked_sub(1) else { return f64::NAN };
    sorted[last / 2].midpoint(sorted[sorted.len() / 2])
}

pub(crate) fn show(value: f64) -> String {
    match value.abs() {
        large if large >= 1000.0 => format!("{value:.0}"),
        small if small < 10.0 => format!("{value:.3}"),
        _ => format!("{value:.1}"),
    }
}

/// Returns a percentile of latencies in nanoseconds, converted to microseconds.
pub(crate) fn percentile_us(latencies_ns: &mut [u64], percent: usize) -> f64 {
    if latencies_ns.is_empty() {
        return f64::NAN;
    }
    latencies_ns.sort_unstable();
    let at = (latencies_ns.len() - 1) * percent / 100;
    latencies_ns[at] as f64 / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_of_two_runs_is_not_the_higher_one() {
        assert_eq!([median(&[3.0, 1.0]), median(&[9.0, 1.0, 2.0]), median(&[5.0])], [2.0, 2.0, 5.0]);
        assert!(median(&[]).is_nan());
    }

    #[test]
    fn a_figure_misses_its_goal_if_it_is_absent_or_not_below() {
        let mut figures = Figures::default();
        figures.add("low", "ms", 1.0);
        figures.add("equal", "ms", 5.0);
        assert!(figures.missed(&[("low", 5.0)]).is_empty());
        let missed = figures.missed(&[("low", 5.0), ("equal", 5.0), ("absent", 5.0)]);
        assert_eq!(missed, ["equal is 5.000, not below 5", "absent is NaN, not below 5"]);
        let low = figures.too_low(&[("low", 5.0), ("equal", 5.0), ("absent", 5.0)]);
        assert_eq!(low, ["low is 1.000, below 5", "absent is NaN, below 5"]);
    }
}

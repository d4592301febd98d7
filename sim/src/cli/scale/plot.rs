//! Plots time and traffic against the number of members, each with its goal.

use gritmesh_membership::measure::{GOAL_PERIODS, Scale};

use super::page::{CHANGES, GROWTH_MAX, periods};
use crate::plot::{self, Axis, Panel, Series};

/// Draws the measurements as SVG.
pub(super) fn svg(measured: &[Scale]) -> String {
    let of = |value: &dyn Fn(&Scale) -> f64| measured.iter().map(value).collect::<Vec<_>>();
    let mut traffic = vec![Series { name: "at rest", values: of(&|scale| scale.bytes_at_rest) }];
    let mut times = Vec::new();
    for (name, spread) in CHANGES {
        times.push(Series { name, values: of(&|scale| periods(scale, spread(scale).until(100))) });
        traffic.push(Series { name, values: of(&|scale| spread(scale).bytes) });
    }
    // A series gets its colour from its index. The rotation gives each kind of change one colour in both panels.
    traffic.rotate_left(1);
    let allowed = measured.first().map_or(0.0, |scale| scale.bytes_at_rest * GROWTH_MAX);
    let panels = [
        Panel {
            title: "Probe periods until all members know",
            series: times,
            goal: Some((f64::from(GOAL_PERIODS), "goal")),
        },
        Panel {
            title: "Bytes per member and second",
            series: traffic,
            goal: Some((allowed, "goal at rest")),
        },
    ];
    // The axis of members is logarithmic.
    let points = of(&|scale| f64::from(scale.members).ln());
    let labels = points.iter().copied().zip(measured.iter().map(|scale| scale.members.to_string()));
    let axis = Axis { title: "members", labels: labels.collect(), points };
    plot::svg(&panels, &axis)
}

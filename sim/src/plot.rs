//! Draws line charts as SVG, in panels side by side, for the pages with measurements.

use std::fmt::Write;

/// Width and height of a panel's plot area, and the margin around it.
const AREA: (f64, f64) = (340.0, 240.0);
const MARGIN: (f64, f64) = (60.0, 50.0);
/// Space below the plot areas, for the labels of the axis.
const FOOT: f64 = 50.0;
const COLOURS: [&str; 4] = ["#1b6ca8", "#c8553d", "#3b8132", "#6b6b6b"];
/// A line with at most this many points gets a marker at each point. More markers would hide the lines.
const MARKED_MAX: usize = 20;

/// The horizontal axis, which is the same in all panels.
#[derive(Clone, Debug)]
pub struct Axis {
    /// The quantity that the axis shows, with its unit.
    pub title: &'static str,
    /// The positions of the points on the axis, in ascending order and in any unit.
    pub points: Vec<f64>,
    /// The labels with their positions on the axis.
    pub labels: Vec<(f64, String)>,
}

/// A line of a panel.
#[derive(Clone, Debug)]
pub struct Series {
    /// The name in the legend.
    pub name: &'static str,
    /// The value at each point of the axis.
    pub values: Vec<f64>,
}

/// One panel: some lines, and the value that they must not exceed.
#[derive(Clone, Debug)]
pub struct Panel {
    /// The title above the panel.
    pub title: &'static str,
    /// At most four lines.
    pub series: Vec<Series>,
    /// A value that is drawn as a dashed line, with its name.
    pub goal: Option<(f64, &'static str)>,
}

/// Draws the panels as SVG.
pub fn svg(panels: &[Panel], axis: &Axis) -> String {
    let width = (AREA.0 + MARGIN.0) * panels.len() as f64 + 20.0;
    let height = AREA.1 + MARGIN.1 + FOOT;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" width=\"{width}\" \
         height=\"{height}\" font-family=\"sans-serif\" font-size=\"12\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n"
    );
    for (at, panel) in panels.iter().enumerate() {
        let left = MARGIN.0 + at as f64 * (AREA.0 + MARGIN.0);
        let _ = writeln!(svg, "<g transform=\"translate({left} {})\">", MARGIN.1);
        draw(&mut svg, panel, axis);
        svg.push_str("</g>\n");
    }
    svg.push_str("</svg>\n");
    svg
}

fn draw(svg: &mut String, panel: &Panel, axis: &Axis) {
    let (width, height) = AREA;
    let values = panel.series.iter().flat_map(|series| &series.values).copied();
    let step = step(values.fold(panel.goal.map_or(0.0, |(goal, _)| goal), f64::max));
    let top = step * 5.0;
    let y = |value: f64| height - value / top * height;
    let _ = writeln!(svg, "<text y=\"-28\" font-size=\"14\" font-weight=\"bold\">{}</text>", panel.title);
    for line in 0..=5 {
        let value = step * f64::from(line);
        let y = y(value);
        let _ = writeln!(svg, "<path d=\"M0 {y:.1}H{width}\" stroke=\"#ddd\"/>");
        let _ = writeln!(svg, "<text x=\"-6\" y=\"{:.1}\" text-anchor=\"end\">{value}</text>", y + 4.0);
    }
    let points = &axis.points;
    let (first, last) = (points.first().copied().unwrap_or(0.0), points.last().copied().unwrap_or(0.0));
    let x = |point: f64| 12.0 + (point - first) / (last - first).max(f64::EPSILON) * (width - 24.0);
    for (place, label) in &axis.labels {
        let (x, y) = (x(*place), height + 18.0);
        let _ = writeln!(svg, "<text x=\"{x:.1}\" y=\"{y}\" text-anchor=\"middle\">{label}</text>");
    }
    let (middle, below) = (width / 2.0, height + 36.0);
    let _ = writeln!(svg, "<text x=\"{middle}\" y=\"{below}\" text-anchor=\"middle\">{}</text>", axis.title);
    if let Some((goal, name)) = panel.goal {
        let (goal, above) = (y(goal), y(goal) - 5.0);
        let _ = writeln!(svg, "<path d=\"M0 {goal:.1}H{width}\" stroke=\"black\" stroke-dasharray=\"5 4\"/>");
        let _ = writeln!(svg, "<text x=\"{width}\" y=\"{above:.1}\" text-anchor=\"end\">{name}</text>");
    }
    for (series, colour) in panel.series.iter().zip(COLOURS) {
        let points: Vec<(f64, f64)> =
            points.iter().zip(&series.values).map(|(point, value)| (x(*point), y(*value))).collect();
        let line: Vec<String> = points.iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
        let line = line.join(" ");
        let _ = writeln!(
            svg,
            "<polyline points=\"{line}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2\"/>"
        );
        for (x, y) in points.iter().filter(|_| points.len() <= MARKED_MAX) {
            let _ = writeln!(svg, "<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"3\" fill=\"{colour}\"/>");
        }
    }
    legend(svg, panel);
}

/// Draws the legend, side by side above the plot area.
fn legend(svg: &mut String, panel: &Panel) {
    let mut x = 0.0;
    for (series, colour) in panel.series.iter().zip(COLOURS) {
        let _ = writeln!(svg, "<rect x=\"{x}\" y=\"-18\" width=\"9\" height=\"9\" fill=\"{colour}\"/>");
        let _ = writeln!(svg, "<text x=\"{}\" y=\"-10\" font-size=\"10\">{}</text>", x + 12.0, series.name);
        x += 16.0 + series.name.len() as f64 * 4.6;
    }
}

/// Chooses the distance between grid lines, a round number. Five such distances cover the greatest value.
fn step(greatest: f64) -> f64 {
    let least = (greatest / 5.0).max(f64::MIN_POSITIVE);
    let power = 10_f64.powf(least.log10().floor());
    let factor = [1.0, 2.0, 4.0, 5.0].into_iter().find(|factor| factor * power >= least);
    factor.unwrap_or(10.0) * power
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_round_and_hold_all() {
        assert_eq!([15.0, 26.0, 750.0, 1000.0, 1001.0].map(step), [4.0, 10.0, 200.0, 200.0, 400.0]);
    }

    #[test]
    fn only_few_points_are_marked() {
        let drawn = |count: u32| {
            let points: Vec<f64> = (0..count).map(f64::from).collect();
            let panel = Panel {
                title: "A",
                series: vec![Series { name: "a", values: points.clone() }],
                goal: Some((1.0, "goal")),
            };
            svg(&[panel], &Axis { title: "x", points, labels: vec![(0.0, "start".to_owned())] })
        };
        let marks = |text: &str| text.matches("<circle").count();
        assert_eq!((marks(&drawn(3)), marks(&drawn(100))), (3, 0));
        assert!(drawn(100).contains(">start<") && drawn(100).contains(">goal<"));
    }
}

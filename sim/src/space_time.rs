//! Renders a run as one HTML page: a lane for each node, messages as arrows, faults as shaded areas, and the findings.
//!
//! **Problem.** Forty lines of text show the last milliseconds. A failure often begins seconds earlier, on another
//! node.
//!
//! **Design.** The page is self-contained: the events as JSON, and a script that draws them. It loads nothing from a
//! server, so it can be attached to a bug report. The Rust side provides the data ([`data`]). The files in `space_time/`
//! define the presentation: `page.html`, `page.css`, and scripts for the rows, the drawing and the controls.
//!
//! **Deliberately absent.** The whole run: a browser draws about [`ITEMS_MAX`] arrows and events well. The page
//! has the last ones before the first finding, and shows how many earlier ones it omits.

mod data;
mod spans;

use std::io::{self, Write};

use gritmesh_runtime::Instant;

use crate::faults::Plan;
use crate::run::Report;
use crate::trace::Line;
use crate::world::RunFinding;

/// Maximum number of arrows and events on a page: some megabytes, which a browser draws without delay.
pub(crate) const ITEMS_MAX: usize = 20_000;

/// Maximum number of trace lines kept for a page. A typical run has less than a million. In a longer run, faults
/// that began before the first kept line are not shown.
pub(crate) const LINES_MAX: usize = 2_000_000;

const PAGE: &str = include_str!("space_time/page.html");
const STYLE: &str = include_str!("space_time/page.css");
const SCRIPTS: [&str; 3] = [
    include_str!("space_time/rows.js"),
    include_str!("space_time/drawing.js"),
    include_str!("space_time/controls.js"),
];

/// A page that shows a run, made from its report and its trace.
#[derive(Clone, Copy, Debug)]
pub struct SpaceTime<'a> {
    /// The result of the run.
    pub report: &'a Report,
    /// The lines of the trace, oldest first.
    pub lines: &'a [Line],
    /// The time at which the page ends. Later lines only show whether the last messages arrived.
    pub until: Instant,
}

impl SpaceTime<'_> {
    /// Writes the page.
    ///
    /// # Errors
    /// If the page cannot be written.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self { report, lines, until } = *self;
        let subject = Subject {
            title: format!("seed {}", report.seed),
            verdict: report.verdict().as_str(),
            report: report.to_string(),
            nodes: report.nodes,
            findings: &report.findings,
            plan: &report.plan,
            faults_begin: report.faults_begin,
        };
        subject.write_page(lines, until, out)
    }
}

/// The run that a page shows: a run of the simulator, or a test of a user's actors.
pub(crate) struct Subject<'a> {
    /// The name of the run, such as "seed 7".
    pub(crate) title: String,
    /// The result in one word.
    pub(crate) verdict: &'static str,
    /// The report as text.
    pub(crate) report: String,
    pub(crate) nodes: u16,
    pub(crate) findings: &'a [RunFinding],
    pub(crate) plan: &'a Plan,
    /// The virtual time at which the fault plan starts.
    pub(crate) faults_begin: Instant,
}

impl Subject<'_> {
    /// Writes the page. `lines` and `until` are as in [`SpaceTime`].
    pub(crate) fn write_page(&self, lines: &[Line], until: Instant, out: &mut dyn Write) -> io::Result<()> {
        let data = serde_json::to_string(&data::of(self, lines, until))?;
        // The data is inside a `<script>` element. A `<` in a text of the run could close the element, so it
        // is escaped.
        let data = data.replace('<', "\\u003c");
        let page = PAGE.replace("/* style */", STYLE).replace("/* scripts */", &SCRIPTS.join("\n"));
        let (before, after) = page.split_once("/* data */").expect("the page has a placeholder for the data");
        write!(out, "{before}{data}{after}")
    }
}

#[cfg(test)]
mod tests;

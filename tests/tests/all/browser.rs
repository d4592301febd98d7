//! The page that shows a simulated run works in a browser.
//!
//! The test adds `browser/driver.js` to the page of a failing run, and opens it in Chromium. The driver uses the controls
//! of the page, and reports what the page draws after each step.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::process::Command;
use std::time::Duration;

use gritmesh_core::Sabotage;
use gritmesh_sim::{
    Classes, Intervention, LimitChoice, NodeIndex, Partition, Plan, PlannedIntervention, Report, RunOptions,
    Seed, SpaceTime, TraceOptions, run_cluster,
};
use serde::Deserialize;

use crate::process::{Process, until_within};

const DRIVER: &str = include_str!("browser/driver.js");

/// The browser needs a few seconds. Its first start on a loaded machine takes much longer.
const BROWSER_TIMEOUT: Duration = Duration::from_secs(200);

/// The browser shows no window, and keeps away from the network.
const FLAGS: [&str; 9] = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--window-size=1400,900",
    "--dump-dom",
];

/// The invariant that the run breaks.
const BROKEN: &str = "ends_by_deadline";

/// How long the faults of the run last.
const FAULTS: Duration = Duration::from_secs(3);

/// The report of the driver.
#[derive(Debug, Deserialize)]
struct Observed {
    errors: Vec<String>,
    /// The diagram after each step, by the name of the step.
    pictures: BTreeMap<String, Picture>,
}

/// What the page has drawn on its canvas.
#[derive(Debug, PartialEq, Deserialize)]
struct Picture {
    texts: Vec<String>,
    /// The number of lines, by the name of their colour in the style sheet.
    lines: BTreeMap<String, usize>,
    /// The number of filled rectangles, by the name of their colour.
    areas: BTreeMap<String, usize>,
    /// The number of pixels that have the colour of a finding.
    red_pixels: usize,
}

impl Picture {
    fn says(&self, start: &str) -> bool {
        self.texts.iter().any(|text| text.starts_with(start))
    }

    fn lines(&self, colour: &str) -> usize {
        self.lines.get(colour).copied().unwrap_or(0)
    }

    fn envelopes(&self) -> usize {
        self.lines("consensus") + self.lines("calls")
    }
}

#[test]
fn the_page_draws_a_failing_run_and_follows_its_controls() {
    let Observed { errors, pictures } = open(&page(&failing_run()));
    assert!(errors.is_empty(), "{errors:#?}");
    let check = |step: &str, holds: &dyn Fn(&Picture) -> bool| {
        assert!(holds(&pictures[step]), "after the step {step:?}: {:?}", pictures[step]);
    };

    // The page opens at the finding, whose banner is some thousand pixels large.
    check("open", &|it| it.says(&format!("✖ {BROKEN}: call ")) && it.red_pixels > 5000);
    check("open", &|it| it.lines("lane") == 3 && ["n0", "n1", "n2"].iter().all(|node| it.says(node)));
    check("crash", &|it| it.says("killed") && it.says("n1 is down") && it.areas.contains_key("down"));
    check("cut", &|it| it.says("no link to n0, n1") && it.areas.contains_key("cut"));
    check("commit", &|it| it.says("shard ") && it.areas.contains_key("commit"));

    let usual = &pictures["commit"];
    check("zoom out", &|it| it.envelopes() > usual.envelopes() && it.lines("calls") > 0);
    check("zoom in", &|it| it.envelopes() < usual.envelopes());
    check("no commits", &|it| !it.areas.contains_key("commit") && it.envelopes() > 0);
    check("no consensus", &|it| it.lines("consensus") == 0 && it.lines("calls") > 0);
    check("no n1", &|it| it.lines("lane") == 2 && !it.says("n1") && it.envelopes() > 0);
    check("true time", &|it| it.envelopes() > 0 && it != &pictures["zoom out"]);
    check("no nodes", &|it| it.lines("lane") == 0 && it.envelopes() == 0);
}

/// A run with a crash and a partition, whose nodes forget the deadlines of calls.
fn failing_run() -> Report {
    let [n0, n1, n2] = [0, 1, 2].map(NodeIndex);
    let schedule = [
        (500_000, Intervention::Crash(n1)),
        (1_000_000, Intervention::Restart(n1)),
        (1_500_000, Intervention::Partition(Partition::Groups(vec![vec![n0, n1], vec![n2]]))),
        (2_900_000, Intervention::Heal),
    ];
    let schedule = schedule.map(|(at_micros, intervention)| PlannedIntervention { at_micros, intervention });
    let of_seed = |seed: u64| {
        let plan = Plan::of_classes(&Seed::from_number(seed), Classes::NONE, 3, FAULTS);
        run_cluster(RunOptions {
            nodes: 3,
            duration: FAULTS,
            plan: Some(Plan { schedule: schedule.to_vec(), ..plan }),
            limits: LimitChoice::Chosen(Vec::new()),
            sabotage: Sabotage::ForgetDeadlines,
            trace: TraceOptions { lines_kept: 1_000_000, ..TraceOptions::default() },
            ..RunOptions::of_seed(seed.to_string())
        })
    };
    let fails = |report: &Report| {
        let first = report.findings.first();
        first.is_some_and(|first| first.code == BROKEN && first.at < report.faults_begin + FAULTS)
    };
    (1..=20).map(of_seed).find(fails).expect("some call misses its deadline during the faults")
}

/// The page of a run, up to the end of its faults.
fn page(report: &Report) -> String {
    let mut page = Vec::new();
    let until = report.faults_begin + FAULTS;
    SpaceTime { report, lines: &report.last_lines, until }.write(&mut page).unwrap();
    String::from_utf8(page).unwrap()
}

/// Opens a page with the driver in Chromium.
fn open(page: &str) -> Observed {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("run.html");
    // The driver runs before the scripts of the page, so that it sees all their errors.
    fs::write(&path, page.replacen("</head>", &format!("<script>{DRIVER}</script></head>"), 1)).unwrap();
    let mut command = Command::new("chromium");
    command.args(FLAGS).arg(format!("--user-data-dir={}", folder.path().join("profile").display()));
    command.env("XDG_CONFIG_HOME", folder.path()).env("XDG_CACHE_HOME", folder.path());
    // Chromium refuses to start its sandbox as root. The new file belongs to the user of this process.
    if path.metadata().unwrap().uid() == 0 {
        command.arg("--no-sandbox");
    }
    let mut browser = Process::start(command.arg(&path), folder.path(), "chromium");
    until_within(BROWSER_TIMEOUT, "Chromium ends", || (!browser.is_running()).then_some(()));
    let document = browser.stdout();
    let (_, report) = document.split_once("id=\"observed\">").expect("the driver has reported");
    serde_json::from_str(report.split_once("</script>").unwrap().0).unwrap()
}

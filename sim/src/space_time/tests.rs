use std::time::Duration;

use gritmesh_core::Sabotage;
use gritmesh_runtime::Seed;

use super::*;
use crate::faults::{Classes, Plan};
use crate::options::TraceOptions;
use crate::run::{RunOptions, run_cluster};

fn page(report: &Report, lines: &[Line]) -> String {
    let mut page = Vec::new();
    SpaceTime { report, lines, until: Instant::MAX }.write(&mut page).unwrap();
    String::from_utf8(page).unwrap()
}

fn data(page: &str) -> serde_json::Value {
    let (_, after) = page.split_once("id=\"data\">").unwrap();
    serde_json::from_str(after.split_once("</script>").unwrap().0).unwrap()
}

fn failing(lines_kept: usize) -> Report {
    let trace = TraceOptions { lines_kept, ..TraceOptions::default() };
    let sabotage = Sabotage::RunRepeated;
    (1..50)
        .map(|seed| {
            let (nodes, duration) = (3, Duration::from_secs(5));
            let classes = Classes { duplicate: true, stalls: true, ..Classes::NONE };
            let plan = Some(Plan::of_classes(&Seed::from_number(seed), classes, nodes, duration));
            RunOptions { sabotage, duration, nodes, plan, ..RunOptions::of_seed(seed.to_string()) }
        })
        .find(|options| !run_cluster(options.again(TraceOptions::default())).findings.is_empty())
        .map(|options| run_cluster(RunOptions { trace, ..options }))
        .expect("a call that runs twice is found soon")
}

#[test]
fn a_page_has_all_in_it_and_asks_nobody_for_more() {
    let report = failing(LINES_MAX);
    let page = page(&report, &report.last_lines);
    for address in ["http://", "https://", "src=", "href=", "@import", "url("] {
        assert!(!page.contains(address), "the page has {address}");
    }
    assert_eq!(page.matches("<script").count(), 2);
    let data = data(&page);
    let codes: Vec<&str> = data["findings"]
        .as_array()
        .unwrap()
        .iter()
        .map(|finding| finding["code"].as_str().unwrap())
        .collect();
    assert_eq!(codes, report.findings.iter().map(|finding| finding.code).collect::<Vec<_>>());
    let messages = data["messages"].as_array().unwrap();
    let arrived = messages.iter().filter(|message| message[0].is_u64() && message[1].is_u64());
    assert!(arrived.count() * 10 > messages.len() * 8, "most messages arrive");
    assert!(messages.len() + data["events"].as_array().unwrap().len() <= 2 * ITEMS_MAX);
    assert!(data["spans"].as_array().unwrap().iter().all(|span| span[2].as_u64() <= span[3].as_u64()));
}

#[test]
fn text_of_a_run_cannot_end_the_element_that_it_stands_in() {
    let mut report = failing(0);
    report.findings[0].detail = "</script><script>alert(1)</script>".to_owned();
    let page = page(&report, &[]);
    assert_eq!(page.matches("</script").count(), 2);
    assert_eq!(data(&page)["findings"][0]["text"], report.findings[0].detail);
}

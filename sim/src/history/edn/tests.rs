use std::time::Duration;

use clojure_reader::edn::{Edn, read_string};

use super::*;
use crate::check::testing::Story;
use crate::run::{RunOptions, run_and_inspect};

fn written(history: &History) -> String {
    let mut out = Vec::new();
    write_edn(history, &mut out).unwrap();
    String::from_utf8(out).unwrap()
}

fn number(map: &Edn<'_>, key: &'static str) -> i64 {
    match map.get(&Edn::key(key)) {
        Some(Edn::Int(number)) => *number,
        other => panic!("{key} is {other:?} in {map}"),
    }
}

#[test]
fn operations_look_as_jepsen_writes_them() {
    let mut story = Story::new();
    story.done("r0", Action::Write, 1, 2, 0);
    story.done("r0", Action::CompareAndSet { expected: 1 }, 3, 4, 1);
    story.done("r0", Action::CompareAndSet { expected: 1 }, 5, 6, 2);
    story.failed("r0", Action::Write, 7, 9, FailureCode::Unknown);
    story.done("r0", Action::Read, 8, 10, 2);
    let text = written(&story.history);
    let lines: Vec<&str> = text.lines().collect();
    let expected = [
        "{:index 0, :time 1000000, :type :invoke, :process 0, :f :write, :key \"r0\", :value 1}",
        "{:index 1, :time 2000000, :type :ok, :process 0, :f :write, :key \"r0\", :value 1}",
        "{:index 2, :time 3000000, :type :invoke, :process 0, :f :cas, :key \"r0\", :value [1 2]}",
        "{:index 3, :time 4000000, :type :ok, :process 0, :f :cas, :key \"r0\", :value [1 2], :answer 1}",
        "{:index 4, :time 5000000, :type :invoke, :process 0, :f :cas, :key \"r0\", :value [1 3]}",
        "{:index 5, :time 6000000, :type :fail, :process 0, :f :cas, :key \"r0\", :value [1 3], :answer 2}",
        "{:index 6, :time 7000000, :type :invoke, :process 0, :f :write, :key \"r0\", :value 4}",
        "{:index 7, :time 8000000, :type :invoke, :process 1, :f :read, :key \"r0\", :value nil}",
        "{:index 8, :time 9000000, :type :info, :process 0, :f :write, :key \"r0\", :value 4, :error :unknown_outcome}",
        "{:index 9, :time 10000000, :type :ok, :process 1, :f :read, :key \"r0\", :value 2}",
    ];
    assert_eq!(lines, expected);
}

#[test]
fn processes_of_a_real_run_do_one_thing_at_a_time_and_end_with_a_doubt() {
    let mut text = String::new();
    let options = RunOptions { nodes: 3, duration: Duration::from_secs(10), ..RunOptions::of_seed("11") };
    run_and_inspect(RunOptions { only_cluster: true, ..options }, |history| text = written(history));
    // The last line of each process, with its operation.
    let mut last: BTreeMap<i64, (String, String)> = BTreeMap::new();
    let (mut time, mut doubts) = (0, 0);
    for (index, line) in text.lines().enumerate() {
        let map = read_string(line).unwrap_or_else(|error| panic!("{line}: {error:?}"));
        assert_eq!(number(&map, "index"), index as i64);
        assert!(number(&map, "time") >= time, "{line}");
        time = number(&map, "time");
        let text_of = |key| map.get(&Edn::key(key)).unwrap().to_string();
        let (kind, what) = (text_of("type"), text_of("f") + &text_of("key"));
        let before = last.insert(number(&map, "process"), (kind.clone(), what.clone()));
        match kind.as_str() {
            ":invoke" => assert!(before.is_none_or(|(kind, _)| kind == ":ok" || kind == ":fail"), "{line}"),
            ":ok" | ":fail" | ":info" => assert_eq!(before, Some((":invoke".to_owned(), what)), "{line}"),
            _ => panic!("{line}"),
        }
        doubts += u64::from(kind == ":info");
    }
    assert!(text.lines().count() > 200 && doubts > 0, "{} lines, {doubts} doubts", text.lines().count());
}

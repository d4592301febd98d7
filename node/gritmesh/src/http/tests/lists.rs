//! The lists of stuck work and of reminders, with their filters and pages, and the commands that use them.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Started, start, start_ready, until};
use crate::cli::App;
use crate::http_client::percent_encode;
use crate::{Context, ReminderError, Schedule, actor, handlers, samples};

/// An actor that must pay every month.
#[actor]
#[derive(Default, Serialize, Deserialize)]
struct Tenancy {
    paid: u64,
}

#[handlers]
impl Tenancy {
    async fn begin(&mut self, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
        let month = Duration::from_secs(30 * 24 * 60 * 60);
        ctx.remind("rent", Schedule::after(month).every(month), ctx.this::<Self>().pay())?;
        ctx.remind("deposit", Schedule::after(month), ctx.this::<Self>().pay())
    }

    fn pay(&mut self) {
        self.paid += 1;
    }
}

/// Runs a command of the stock program against a node.
fn run(node: &Started, command: &str) -> ExitCode {
    let address = node.node.http_address().unwrap().to_string();
    let words = ["gritmesh"].into_iter().chain(command.split(' ')).chain(["--node", &address]);
    App::new(samples::register).run(words.map(OsString::from))
}

/// Reads a list page by page. Returns the texts of one field of all entries.
fn pages(node: &Started, path: &str, list: &str, field: &str) -> Vec<String> {
    let (mut found, mut next) = (Vec::new(), String::new());
    loop {
        let page = node.get(&format!("{path}{next}")).value;
        let entries = page[list].as_array().unwrap_or_else(|| panic!("{page}"));
        assert!(entries.len() <= 5, "{page}");
        found.extend(entries.iter().map(|entry| entry[field].as_str().unwrap().to_owned()));
        let Some(after) = page["next"].as_str() else { return found };
        next = format!("&after={}", percent_encode(after));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_are_filtered_listed_page_by_page_and_replayed() {
    let node = start_ready().await;
    let accounts: BTreeSet<String> = (0..12).map(|number| format!("account/a{number}")).collect();
    for account in &accounts {
        assert_eq!(node.post(&format!("/v1/send/{account}/withdraw"), "1").status, 202);
    }
    let total = |query: &str| node.get(&format!("/v1/stuck?kind=letter{query}")).value["total"].clone();
    until("all messages are dead letters", || total("") == json!(12)).await;
    for (query, expected) in [
        ("&type=account&method=withdraw&code=actor_error&older_than=0s", 12),
        ("&type=counter", 0),
        ("&method=deposit", 0),
        ("&code=panicked", 0),
        ("&older_than=1h", 0),
    ] {
        assert_eq!(total(query), json!(expected), "{query}");
    }
    for bad in ["older_than=soon", "after=5"] {
        assert_eq!(node.get(&format!("/v1/stuck?{bad}")).problem(), (400, "bad_request"), "{bad}");
    }
    let listed = pages(&node, "/v1/stuck?kind=letter&limit=5", "stuck", "actor");
    assert_eq!((listed.len(), listed.into_iter().collect()), (12, accounts.clone()));

    assert_eq!(run(&node, "stuck replay --all --dry-run"), ExitCode::SUCCESS);
    assert_eq!(total(""), json!(12), "nothing has run");
    for account in &accounts {
        assert_eq!(node.post(&format!("/v1/call/{account}/deposit"), "1").value, json!(1));
    }
    assert_eq!(run(&node, "stuck replay --limit 2 --method withdraw"), ExitCode::SUCCESS);
    until("two have run", || total("") == json!(10)).await;
    assert_eq!(run(&node, "stuck replay --all --type counter"), ExitCode::SUCCESS);
    assert_eq!(run(&node, "stuck replay --all --type account"), ExitCode::SUCCESS);
    until("all have run", || total("") == json!(0)).await;
    assert_eq!(run(&node, "stuck replay --all --limit 5"), ExitCode::from(2), "one excludes the other");
}

#[tokio::test(flavor = "multi_thread")]
async fn all_waiting_messages_are_skipped_by_one_command() {
    let node = start_ready().await;
    assert_eq!(node.post("/v1/actors/account/bob/pause", "").status, 200);
    for _ in 0..3 {
        assert_eq!(node.post("/v1/send/account/bob/deposit", "1").status, 202);
    }
    let total = |kind: &str| node.get(&format!("/v1/stuck?kind={kind}")).value["total"].clone();
    until("all messages wait", || total("message") == json!(3)).await;
    assert_eq!(run(&node, "stuck skip --all --method withdraw"), ExitCode::SUCCESS);
    assert_eq!(run(&node, "stuck skip --limit 1"), ExitCode::SUCCESS);
    until("one message is a letter", || total("letter") == json!(1)).await;
    assert_eq!(total("message"), json!(2), "no other message was skipped");
    assert_eq!(run(&node, "stuck skip --all"), ExitCode::SUCCESS);
    until("all messages are letters", || total("letter") == json!(3)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reminders_are_listed_page_by_page() {
    let node = start(|builder| builder.register::<Tenancy>()).await;
    node.ready().await;
    for number in 0..6 {
        assert_eq!(node.post(&format!("/v1/call/tenancy/t{number}/begin"), "").value, Value::Null);
    }
    // A delayed message from outside is stored like a reminder, but must not be listed as one.
    assert_eq!(node.post("/v1/send/counter/a/add?delay=1h", "1").status, 202);
    let names = |path: &str| pages(&node, path, "reminders", "name");
    let all = names("/v1/reminders?limit=5");
    assert_eq!(all, ["deposit", "rent"].repeat(6), "those of one actor follow each other");
    assert_eq!(names("/v1/reminders?type=tenancy&tenant=default&limit=5").len(), 12);
    assert!(names("/v1/reminders?type=counter").is_empty() && names("/v1/reminders?tenant=acme").is_empty());
    let of_one = node.get("/v1/reminders?actor=tenancy/t3").value;
    let [deposit, rent] = of_one["reminders"].as_array().unwrap().as_slice() else { panic!("{of_one}") };
    assert_eq!((&deposit["every_ms"], &rent["every_ms"]), (&Value::Null, &json!(2_592_000_000_u64)));
    assert_eq!((&rent["actor"], &rent["method"]), (&json!("tenancy/t3"), &json!("pay")));
    for bad in ["actor=t3", "after=t3", "limit=many"] {
        assert_eq!(node.get(&format!("/v1/reminders?{bad}")).problem(), (400, "bad_request"), "{bad}");
    }
    assert_eq!(run(&node, "reminder ls --type tenancy --limit 7"), ExitCode::SUCCESS);
}

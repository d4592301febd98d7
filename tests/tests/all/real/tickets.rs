//! Checks the example `tickets`. During the sale, all nodes are upgraded to the next build, rolled back to
//! the first build, and killed. The auditor's totals must still be exact.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use crate::process::{Cluster, Node, Web, example, until, until_equal, until_equal_within};

/// The number of rolling updates in the suite. Each switches all nodes to the other build. `TICKETS_ROLLS`
/// overrides the number; see `docs/contributing.md`.
const ROLLS: usize = 2;

/// The number of customers that buy at the same time.
const CUSTOMERS: usize = 6;

/// The pause of a customer after each cart. Customers do not wait until a cart is paid for, because some charges
/// wait until a node has the next build.
const PAUSE: Duration = Duration::from_millis(200);

/// The number of concerts. It is high enough that they belong to several shards.
const CONCERTS: u64 = 4;

const PRICE: u64 = 4500;

/// The number of carts that must be paid for after each restart and each kill.
const SALES_EACH: u64 = 10;

/// How long messages and reminders may still run after the sale. A reminder that no build can run is retried
/// once a minute. So it may wait another minute after a node has got the next build.
const SETTLING: Duration = Duration::from_secs(180);

/// The state that all threads of the sale share.
struct Sale {
    nodes: Vec<Web>,
    customers: AtomicU64,
    /// The number of carts whose payment has started. Each has one seat.
    ordered: AtomicU64,
    closed: AtomicBool,
}

impl Sale {
    fn open(cluster: &Cluster) -> Self {
        let nodes = cluster.nodes.iter().map(|node| node.web.clone()).collect();
        let (customers, ordered) = (AtomicU64::new(0), AtomicU64::new(0));
        let sale = Self { nodes, customers, ordered, closed: AtomicBool::new(false) };
        for concert in 0..CONCERTS {
            let announced = sale.call(0, &format!("concert/{concert}"), "announce", &json!([100_000, PRICE]));
            assert_eq!(announced, Ok(Value::Null));
        }
        sale
    }

    /// Serves one customer after the other.
    fn serve(&self) {
        while !self.closed.load(Relaxed) {
            self.buy(self.customers.fetch_add(1, Relaxed));
            thread::sleep(PAUSE);
        }
    }

    /// Tries to buy a seat that another customer wants, too. Only one of the two customers gets it.
    fn buy(&self, customer: u64) {
        let (cart, pair) = (format!("cart/{customer}"), customer / 2);
        let wanted = json!([(pair % CONCERTS).to_string(), pair / CONCERTS + 1]);
        match self.call(customer, &cart, "choose", &wanted) {
            Ok(price) => assert_eq!(price, PRICE),
            // The seat is taken, or the concert did not answer the cart.
            Err(code) => return assert_eq!(code, "actor_error"),
        }
        assert_eq!(self.call(customer, &cart, "pay", &json!([])), Ok(json!(PRICE)));
        self.ordered.fetch_add(1, Relaxed);
    }

    /// Calls a method of an actor through one node after the other until there is an answer. The call runs
    /// once.
    fn call(&self, first: u64, actor: &str, method: &str, arguments: &Value) -> Result<Value, String> {
        let mut nodes = self.nodes.iter().cycle().skip(first as usize % self.nodes.len());
        until(&format!("{actor} answers"), || {
            let node = nodes.next().expect("a cycle has no end");
            let answer = node.keyed(actor, method, arguments, method);
            let passes = |code: &String| Cluster::PASSING.contains(&code.as_str());
            (!answer.as_ref().is_err_and(passes)).then_some(answer)
        })
    }

    /// Reads a number from an actor, through the first node that answers.
    fn read(&self, actor: &str, query: &str) -> Option<u64> {
        let read = |node: &Web| node.call(actor, query, &json!([])).ok()?.as_u64();
        self.nodes.iter().find_map(read)
    }

    fn until_more_is_sold(&self) {
        let total = || self.read("auditor/books", "total");
        let enough = until("the auditor answers", total) + SALES_EACH * PRICE;
        until("more payments are recorded", || total().filter(|total| *total >= enough));
    }

    /// The number of sold seats, the total of all payments, and what `gritmesh stuck` lists: the stuck work, the
    /// nodes that did not answer, and the number of shards without a leader.
    fn books(&self) -> (u64, u64, [Value; 3]) {
        let sold = |concert: u64| {
            let seats = self.nodes[0].call(&format!("concert/{concert}"), "seats", &json!([]));
            seats.unwrap_or_default()["sold"].as_u64().unwrap_or_default()
        };
        let list = self.nodes[0].get("/v1/stuck").expect("the node answers").value();
        let stuck = ["stuck", "unreachable", "shards_without_leader"].map(|part| list[part].clone());
        let total = self.read("auditor/books", "total").unwrap_or_default();
        ((0..CONCERTS).map(sold).sum(), total, stuck)
    }
}

/// Restarts a node with a program.
fn update(cluster: &mut Cluster, index: usize, program: &Path) {
    cluster.nodes[index].process().signal("TERM");
    assert_eq!(cluster.nodes[index].process().ended().code(), Some(0));
    cluster.nodes[index].program = program.to_owned();
    cluster.nodes[index].start();
    cluster.until_whole();
}

/// Restarts all nodes in turn with another build. Kills one node while both builds run.
fn roll(cluster: &mut Cluster, sale: &Sale, number: usize, program: &Path) {
    for index in 0..cluster.nodes.len() {
        update(cluster, index, program);
        sale.until_more_is_sold();
        if index == 1 {
            let victim = number % cluster.nodes.len();
            cluster.nodes[victim].kill();
            sale.until_more_is_sold();
            cluster.nodes[victim].start();
            cluster.until_whole();
        }
    }
}

#[test]
fn the_auditors_books_are_exact_after_updates_rollbacks_and_kills() {
    let rolls = std::env::var("TICKETS_ROLLS").ok().and_then(|rolls| rolls.parse().ok()).unwrap_or(ROLLS);
    let [first, next] = ["tickets", "tickets_next"].map(example);
    let mut cluster = Cluster::new(3, &[]);
    for node in &mut cluster.nodes {
        node.program = first.clone();
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.until_whole();
    let sale = Sale::open(&cluster);
    thread::scope(|scope| {
        for _ in 0..CUSTOMERS {
            scope.spawn(|| sale.serve());
        }
        let rolled = catch_unwind(AssertUnwindSafe(|| {
            sale.until_more_is_sold();
            for number in 0..rolls {
                let program = if number % 2 == 0 { &next } else { &first };
                roll(&mut cluster, &sale, number, program);
            }
        }));
        sale.closed.store(true, Relaxed);
        if let Err(why) = rolled {
            resume_unwind(why);
        }
    });
    // Some messages and reminders of the next build have waited since the last node returned to the first build. One
    // node with the next build is enough to run them.
    update(&mut cluster, 0, &next);
    let ordered = sale.ordered.load(Relaxed);
    let nothing_stuck = [json!([]), json!([]), json!(0)];
    until_equal_within(SETTLING, &(ordered, ordered * PRICE, nothing_stuck), || sale.books());
    let receipts = until("the auditor answers", || sale.read("auditor/books", "receipts"));
    assert!(receipts > 0, "the next build has charged some of the carts");
    until_equal(&Some(receipts), || sale.read("printer/office", "printed"));
}

//! The payments match the sold seats, even if nodes crash or get another build during the sale.

use std::sync::Arc;
use std::time::Duration;

use gritmesh::CallError;
use gritmesh_examples::tickets::{
    AUDITOR_ID, Auditor, CardService, Cart, CartRef, Concert, Seats, TicketError, next, types,
};
use gritmesh_sim::{BlockError, Sim};

const PRICE: u64 = 4500;
const SEATS: u32 = 8;
const CUSTOMERS: u32 = 12;

/// Retries a call until there is an answer. The idempotency key in `call` makes it run only once.
fn retry<T, E>(
    sim: &mut Sim,
    call: impl Fn(&mut Sim) -> Result<Result<T, CallError<E>>, BlockError>,
) -> Result<T, E> {
    loop {
        match call(sim) {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(CallError::Failed(error))) => return Err(error),
            Ok(Err(_)) | Err(_) => sim.advance(Duration::from_millis(200)),
        }
    }
}

#[test]
fn payments_match_sold_seats_after_crashes() {
    for seed in 1..=4 {
        let card_service = Arc::new(CardService::default());
        let mut sim = Sim::new(seed).nodes(3).types(types(Arc::clone(&card_service))).start();
        retry(&mut sim, |sim| {
            let concert = sim.actor::<Concert>("opera");
            sim.block_on(async { concert.announce(SEATS, PRICE).key("first").await })
        })
        .unwrap();
        for customer in 0..CUSTOMERS {
            let (cart, seat) = (format!("cart {customer}"), customer % SEATS + 1);
            // Some customers want the same seat.
            let chosen = retry(&mut sim, |sim| {
                let cart = sim.actor::<Cart>(&cart);
                sim.block_on(async { cart.choose("opera".into(), seat).key("choose").await })
            });
            match chosen {
                Ok(cents) => assert_eq!(cents, PRICE),
                Err(error) => assert_eq!(error, TicketError::Taken { seat }),
            }
            let victim = (customer as u16 + seed as u16) % 3;
            sim.crash(victim);
            // Every third customer forgets to pay.
            if customer % 3 > 0 {
                retry(&mut sim, |sim| {
                    let cart = sim.actor::<Cart>(&cart);
                    sim.block_on(async { cart.pay().key("pay").await })
                })
                .unwrap();
            }
            sim.restart(victim);
            assert!(sim.run_until(Duration::from_secs(60), Sim::is_ready));
        }
        // After this time, held seats are free again and all payments are complete.
        sim.advance(Duration::from_secs(150));
        let (concert, auditor) = (sim.actor::<Concert>("opera"), sim.actor::<Auditor>(AUDITOR_ID));
        let seats = sim.block_on(async { concert.seats().await }).unwrap().unwrap();
        let total = sim.block_on(async { auditor.total().await }).unwrap().unwrap();
        assert_eq!((seats.free + seats.sold, seats.held), (SEATS, 0), "seed {seed}: {seats:?}");
        assert!(seats.sold > 0 && seats != Seats::default());
        assert_eq!(total, u64::from(seats.sold) * PRICE, "seed {seed}: {seats:?}");
        assert_eq!(card_service.total(), total, "seed {seed}: the total charge of the cards");
    }
}

/// The index of the first build, with which all nodes start.
const FIRST: usize = 0;

/// The index of the next build.
const NEXT: usize = 1;

/// The number of carts that are filled before each update of a node, and paid for after it.
const CARTS_EACH: u32 = 4;

type Answer = Result<u64, CallError<TicketError>>;

/// A cluster whose nodes can have different builds.
struct MixedCluster {
    sim: Sim,
    /// The build of each node.
    builds: [usize; 3],
}

impl MixedCluster {
    /// Puts a seat into a cart. Each cart gets a different seat.
    fn choose(&mut self, cart: u32) {
        self.call(
            cart,
            async |it: CartRef| it.choose("opera".into(), cart + 1).key("choose").await,
            async |it: next::CartRef| it.choose("opera".into(), cart + 1).key("choose").await,
        );
    }

    fn pay(&mut self, cart: u32) {
        self.call(
            cart,
            async |it: CartRef| it.pay().key("pay").await,
            async |it: next::CartRef| it.pay().key("pay").await,
        );
    }

    /// Calls a cart through a node. A node accepts only references with the types of its own build, so there is
    /// one call for each build.
    fn call(
        &mut self,
        cart: u32,
        of_first: impl AsyncFn(CartRef) -> Answer,
        of_next: impl AsyncFn(next::CartRef) -> Answer,
    ) {
        let (id, through) = (cart.to_string(), cart as u16 % 3);
        let build = self.builds[usize::from(through)];
        let price = retry(&mut self.sim, |sim| {
            let node = Arc::clone(sim.node(through).expect("all nodes run"));
            match build {
                FIRST => sim.block_on(of_first(node.actor::<Cart>(&id))),
                _ => sim.block_on(of_next(node.actor::<next::Cart>(&id))),
            }
        });
        assert_eq!(price, Ok(PRICE), "cart {cart} through node {through} with build {build}");
    }

    fn update(&mut self, node: u16, build: usize) {
        self.sim.roll(node, build);
        self.builds[usize::from(node)] = build;
    }
}

#[test]
fn payments_match_sold_seats_after_updates_and_a_rollback() {
    let card_service = Arc::new(CardService::default());
    let builds = [types(Arc::clone(&card_service)), next::types(Arc::clone(&card_service))];
    let sim = Sim::new(1).nodes(3).builds(builds).start();
    let mut cluster = MixedCluster { sim, builds: [FIRST; 3] };
    let size = 1000;
    retry(&mut cluster.sim, |sim| {
        let concert = sim.actor::<Concert>("opera");
        sim.block_on(async { concert.announce(size, PRICE).key("first").await })
    })
    .unwrap();
    let mut sold = 0;
    for build in [NEXT, FIRST, NEXT] {
        for node in 0..3 {
            let carts = sold..sold + CARTS_EACH;
            carts.clone().for_each(|cart| cluster.choose(cart));
            cluster.update(node, build);
            carts.for_each(|cart| cluster.pay(cart));
            sold += CARTS_EACH;
        }
    }
    let mut sim = cluster.sim;
    // Some reminders have waited for the next build. They are retried once a minute.
    sim.advance(Duration::from_secs(150));
    let (concert, auditor) = (sim.actor::<Concert>("opera"), sim.actor::<next::Auditor>(AUDITOR_ID));
    let seats = sim.block_on(async { concert.seats().await }).unwrap().unwrap();
    assert_eq!(seats, Seats { free: size - sold, held: 0, sold });
    let total = sim.block_on(async { auditor.total().await }).unwrap().unwrap();
    let price = u64::from(sold) * PRICE;
    assert_eq!((total, card_service.total()), (price, price), "the books, and the total charge of the cards");
    let receipts = sim.block_on(async { auditor.receipts().await }).unwrap().unwrap();
    let printer = sim.actor::<next::Printer>(next::PRINTER_ID);
    let printed = sim.block_on(async { printer.printed().await }).unwrap().unwrap();
    assert!(receipts > 0 && receipts == printed, "{receipts} receipts were ordered, and {printed} printed");
}

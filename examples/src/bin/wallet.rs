//! A rolling update that changes how a wallet stores its state. This program contains both builds of the
//! wallet.
//!
//! The first build stores euros, the next build stores cents. Start two nodes of the first build:
//!
//! ```sh
//! WALLET_BUILD=1 cargo run --bin wallet -- up --name a --data a --listen 127.0.0.1:7946 --http 127.0.0.1:8080
//! WALLET_BUILD=1 cargo run --bin wallet -- up --name b --data b --listen 127.0.0.1:7947 --http 127.0.0.1:8081 --seeds 127.0.0.1:7946
//! ```
//!
//! Use the wallet in another terminal:
//!
//! ```sh
//! cargo run --bin wallet -- call wallet/ann pay_in 250 --node 127.0.0.1:8080,127.0.0.1:8081
//! cargo run --bin wallet -- call wallet/ann pay_in 300 --node 127.0.0.1:8080,127.0.0.1:8081
//! ```
//!
//! The first build counts whole euros only, so the result is 500. Stop one node with `Ctrl-C`, restart it
//! with `WALLET_BUILD=2`, and continue to pay, whole euros or not. Once the node is ready, do the same with
//! the other node. Only the new build has the method `pay_out`: it works as soon as one node has the new
//! build.

use std::process::ExitCode;

use gritmesh::Registry;

/// The build in production.
mod first {
    use gritmesh::prelude::*;
    use serde::{Deserialize, Serialize};

    #[actor]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Wallet {
        pub(super) euros: u64,
    }

    #[handlers]
    impl Wallet {
        /// Adds whole euros, and returns the balance in cents.
        async fn pay_in(&mut self, cents: u64) -> u64 {
            self.euros += cents / 100;
            self.euros * 100
        }

        #[query]
        fn cents(&self) -> u64 {
            self.euros * 100
        }
    }
}

/// The next build.
mod second {
    use gritmesh::prelude::*;
    use serde::{Deserialize, Serialize};

    #[actor(version = 1)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Wallet {
        cents: u64,
    }

    #[handlers]
    impl Wallet {
        fn migrate(from: u32, old: StoredState<'_>) -> Result<Self, StateError> {
            match from {
                0 => Ok(Self { cents: old.read::<super::first::Wallet>()?.euros * 100 }),
                // A later version also calls this function for states that already count cents.
                _ => old.read(),
            }
        }

        /// Adds money, and returns the balance in cents.
        async fn pay_in(&mut self, cents: u64) -> u64 {
            self.cents += cents;
            self.cents
        }

        /// Subtracts money, and returns the paid amount. The first build does not have this method.
        async fn pay_out(&mut self, cents: u64) -> u64 {
            let paid = cents.min(self.cents);
            self.cents -= paid;
            paid
        }

        #[query]
        fn cents(&self) -> u64 {
            self.cents
        }
    }
}

fn main() -> ExitCode {
    let types = match std::env::var("WALLET_BUILD").as_deref() {
        Ok("1") => Registry::new().with::<first::Wallet>(),
        _ => Registry::new().with::<second::Wallet>(),
    };
    gritmesh::main(move |node| node.types(types.clone()))
}

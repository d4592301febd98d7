//! The cart of the next build, which also orders a receipt.

use std::time::Duration;

use gritmesh::prelude::*;
use serde::{Deserialize, Serialize};

use super::auditor::Auditor;
use super::printer::{PRINTER_ID, Printer};
use crate::tickets::auditor::AUDITOR_ID;
use crate::tickets::card_service::CardService;
use crate::tickets::cart::{Choice, Stage};
use crate::tickets::concert::Concert;
use crate::tickets::error::TicketError;

/// The cart of one customer.
///
/// The first build stores version 1 of the state, and can also read version 2. So nodes can return to the first
/// build.
#[actor(version = 2, readable_from = 1)]
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Cart {
    stage: Stage,
    /// The first build calls this field `choices`.
    #[serde(rename = "choices")]
    seats: Vec<Choice>,
    /// The price of all seats.
    cents: u64,
}

#[handlers]
impl Cart {
    /// Migrates a cart that the first build wrote, by computing the total price of its seats. The first build does not
    /// know the price field. It preserves a price that this build has stored, but does not update it when it adds a
    /// seat. So a stored price may be too low, and is ignored.
    fn migrate(from: u32, old: StoredState<'_>) -> Result<Self, StateError> {
        let mut cart: Self = old.read()?;
        if from < 2 {
            cart.cents = cart.seats.iter().map(|choice| choice.cents).sum();
        }
        Ok(cart)
    }

    /// Adds a seat to the cart, and returns the price of all seats in the cart.
    pub async fn choose(
        &mut self,
        concert: String,
        seat: u32,
        ctx: &mut Context<'_>,
    ) -> Result<u64, TicketError> {
        if self.stage != Stage::Open {
            return Err(TicketError::Closed);
        }
        let cents = ctx.actor::<Concert>(&concert).hold(seat, ctx.address().id().to_owned()).await?;
        let choice = Choice { concert, seat, cents };
        if !self.seats.contains(&choice) {
            self.seats.push(choice);
            self.cents += cents;
        }
        Ok(self.cents)
    }

    /// Starts the payment for all seats, and returns the amount. The payment continues in the background.
    pub async fn pay(&mut self, ctx: &mut Context<'_>) -> Result<u64, TicketError> {
        if self.stage == Stage::Open {
            self.stage = Stage::Paying;
            ctx.remind("charge", Schedule::after(Duration::ZERO), ctx.this::<Self>().collect())?;
        }
        Ok(self.cents)
    }

    /// Charges the card, and orders a receipt. A failed charge is retried under the same key.
    #[alias("charge")]
    #[on_error(retry = 1000)]
    pub async fn collect(&mut self, ctx: &mut Context<'_>) -> Result<(), TicketError> {
        let card_service = ctx.resource::<CardService>().ok_or(TicketError::Cards)?;
        let key = ctx.invocation().ok_or(TicketError::Cards)?.to_vec();
        card_service.charge(&key, self.cents)?;
        self.stage = Stage::Paid;
        let cart = ctx.address().id().to_owned();
        for Choice { concert, seat, .. } in &self.seats {
            ctx.actor::<Concert>(concert).sell(*seat, cart.clone()).send()?;
        }
        ctx.actor::<Printer>(PRINTER_ID).print(cart.clone(), self.cents).send()?;
        ctx.actor::<Auditor>(AUDITOR_ID).record_payment(cart, self.cents, 1).send()?;
        Ok(())
    }

    /// Removes a seat that was sold to somebody else, and refunds its price.
    pub async fn refund(
        &mut self,
        concert: String,
        seat: u32,
        ctx: &mut Context<'_>,
    ) -> Result<(), TicketError> {
        let card_service = ctx.resource::<CardService>().ok_or(TicketError::Cards)?;
        let key = ctx.invocation().ok_or(TicketError::Cards)?.to_vec();
        let refunded = |choice: &mut Choice| choice.concert == concert && choice.seat == seat;
        let cents: u64 = self.seats.extract_if(.., refunded).map(|choice| choice.cents).sum();
        card_service.refund(&key, cents);
        self.cents -= cents;
        let cart = ctx.address().id().to_owned();
        ctx.actor::<Auditor>(AUDITOR_ID).record_payment(cart, self.cents, 0).send()?;
        Ok(())
    }

    /// Whether the seats are paid for.
    #[query]
    pub fn is_paid(&self) -> bool {
        self.stage == Stage::Paid
    }
}

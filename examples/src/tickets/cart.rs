//! The seats that a customer has chosen, and their payment.

use std::time::Duration;

use gritmesh::prelude::*;
use serde::{Deserialize, Serialize};

use super::auditor::{AUDITOR_ID, Auditor};
use super::card_service::CardService;
use super::concert::Concert;
use super::error::TicketError;

/// A seat in a cart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Choice {
    pub(super) concert: String,
    pub(super) seat: u32,
    pub(super) cents: u64,
}

/// The progress of a cart's payment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Stage {
    #[default]
    Open,
    Paying,
    Paid,
}

/// The cart of one customer.
///
/// The first build already declares a version of its state. So the [next build](super::next::Cart) can store
/// version 2, and declare that the first build can read that version.
#[actor(version = 1)]
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Cart {
    stage: Stage,
    choices: Vec<Choice>,
}

#[handlers]
impl Cart {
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
        if !self.choices.contains(&choice) {
            self.choices.push(choice);
        }
        Ok(self.cents())
    }

    /// Starts the payment for all seats, and returns the amount. The payment continues in the background.
    pub async fn pay(&mut self, ctx: &mut Context<'_>) -> Result<u64, TicketError> {
        if self.stage == Stage::Open {
            self.stage = Stage::Paying;
            ctx.remind("charge", Schedule::after(Duration::ZERO), ctx.this::<Self>().charge())?;
        }
        Ok(self.cents())
    }

    /// Charges the card. A failed charge is retried under the same key.
    #[on_error(retry = 1000)]
    pub async fn charge(&mut self, ctx: &mut Context<'_>) -> Result<(), TicketError> {
        let card_service = ctx.resource::<CardService>().ok_or(TicketError::Cards)?;
        let key = ctx.invocation().ok_or(TicketError::Cards)?.to_vec();
        card_service.charge(&key, self.cents())?;
        self.stage = Stage::Paid;
        let cart = ctx.address().id().to_owned();
        for Choice { concert, seat, .. } in &self.choices {
            ctx.actor::<Concert>(concert).sell(*seat, cart.clone()).send()?;
        }
        ctx.actor::<Auditor>(AUDITOR_ID).record_payment(cart, self.cents()).send()?;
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
        let cents = self.choices.extract_if(.., refunded).map(|choice| choice.cents).sum();
        card_service.refund(&key, cents);
        ctx.actor::<Auditor>(AUDITOR_ID)
            .record_payment(ctx.address().id().to_owned(), self.cents())
            .send()?;
        Ok(())
    }

    /// Whether the seats are paid for.
    #[query]
    pub fn is_paid(&self) -> bool {
        self.stage == Stage::Paid
    }
}

impl Cart {
    fn cents(&self) -> u64 {
        self.choices.iter().map(|choice| choice.cents).sum()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use gritmesh::testing::{Request, TestActor};

    use super::*;

    #[test]
    fn a_cart_buys_its_seats_once_its_card_is_charged() {
        let mut cart = TestActor::<Cart>::new("ann").provide(Arc::new(CardService::default()));
        let (concert, auditor) = (cart.actor::<Concert>("opera"), cart.actor::<Auditor>(AUDITOR_ID));
        cart.answer(concert.hold(7, "ann".into()), Ok(4500));
        assert_eq!(cart.call(|cart| cart.choose("opera".into(), 7)), Ok(4500));
        // Each of these calls has another invocation identifier, so the card service sees three charges. It
        // answers only the third.
        for _ in 0..2 {
            assert_eq!(cart.call(|cart| cart.charge()), Err(CallError::Failed(TicketError::Cards)));
            assert_eq!((cart.state().stage, cart.sent()), (Stage::Open, vec![]));
        }
        assert_eq!(cart.call(|cart| cart.charge()), Ok(()));
        let payment = auditor.record_payment("ann".into(), 4500);
        assert_eq!(cart.sent(), [Request::of(concert.sell(7, "ann".into())), Request::of(payment)]);
        assert_eq!(cart.state().stage, Stage::Paid);
    }

    #[test]
    fn a_seat_of_somebody_else_is_not_added() {
        let mut cart = TestActor::<Cart>::new("ann");
        let taken = TicketError::Taken { seat: 7 };
        let concert = cart.actor::<Concert>("opera");
        cart.answer(concert.hold(7, "ann".into()), Err(CallError::Failed(taken.clone())));
        let chosen = cart.call(|cart| cart.choose("opera".into(), 7));
        assert_eq!(chosen, Err(CallError::Failed(taken)));
        assert!(cart.state().choices.is_empty());
    }
}

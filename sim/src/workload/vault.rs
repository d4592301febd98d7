//! A durable account.

use std::collections::BTreeMap;

use gritmesh_actor::{Context, Map, StateError, actor, handlers};
use serde::{Deserialize, Serialize};

use super::answer::Answer;
use super::failure::{Refusal, panic_quietly};
use super::observer::Observer;
use super::recorder::Recorder;
use crate::history::Violation;

/// Maximum number of entries in one read of a [`Map`]. A run creates fewer, so one read returns all entries.
const ENTRIES_MAX: usize = 100_000;

/// At every n-th transfer, the receiver panics on the first delivery of the credit.
const PANICS_EVERY: u64 = 16;

/// At every n-th transfer, the receiver refuses the credit twice.
const REFUSES_EVERY: u64 = 9;

/// Every n-th transfer also sends greetings to two vaults: the receiver, and one of the first [`GREETED`] vaults.
const GREETS_EVERY: u64 = 3;
const GREETED: u64 = 8;

/// The reason for an entry in a vault's records. The entry's key is this reason and the number of the operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Entry {
    /// The vault executed the operation itself.
    Own,
    /// The vault received the money of a transfer.
    Credited,
    /// Another vault pulled the first half of an amount from this one.
    Drawn,
    /// Another vault pulled the rest of an amount from this one.
    DrawnRest,
}

/// Holds money, and records each operation that has changed the balance. Half of the vaults use a plain field for the
/// records, the others a collection.
#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Vault {
    balance: u64,
    plain: BTreeMap<(Entry, u64), u32>,
    ledger: Map<(Entry, u64), u32>,
    /// The number of messages that this vault has sent to each other vault.
    sent: BTreeMap<String, u64>,
    /// The sequence number of the last message from each other vault.
    heard: BTreeMap<String, u64>,
}

/// A vault's balance and records, as the vault reports them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Statement {
    pub(crate) balance: u64,
    pub(crate) entries: Vec<((Entry, u64), u32)>,
}

#[handlers(crate = gritmesh_actor)]
impl Vault {
    async fn deposit(&mut self, number: u64, amount: u64, ctx: &mut Context<'_>) -> Result<Answer, Refusal> {
        self.balance += amount;
        self.note((Entry::Own, number), ctx)?;
        Ok((number, self.balance))
    }

    async fn withdraw(&mut self, number: u64, amount: u64, ctx: &mut Context<'_>) -> Result<Answer, Refusal> {
        self.note((Entry::Own, number), ctx)?;
        self.take(amount)?;
        Ok((number, self.balance))
    }

    /// Withdraws money and sends it to another vault.
    async fn transfer(
        &mut self,
        number: u64,
        to: String,
        amount: u64,
        ctx: &mut Context<'_>,
    ) -> Result<Answer, Refusal> {
        self.note((Entry::Own, number), ctx)?;
        let own = ctx.address().id().to_owned();
        let turn = self.next_turn(&to);
        ctx.actor::<Self>(&to).credit(number, amount, own.clone(), turn).send()?;
        if number.is_multiple_of(GREETS_EVERY) {
            // The step sends several messages. The first and the last have the same receiver.
            for greeted in [format!("v{}", number % GREETED), to.clone()] {
                let turn = self.next_turn(&greeted);
                ctx.actor::<Self>(&greeted).greet(own.clone(), turn).send()?;
            }
        }
        ctx.actor::<Recorder>("w").hear(ctx.address().id().to_owned(), number).send()?;
        // The vault withdraws the money last, to test that a refusal for lack of money discards the messages above.
        self.take(amount)?;
        Ok((number, self.balance))
    }

    /// Receives the money of a transfer.
    async fn credit(
        &mut self,
        number: u64,
        amount: u64,
        from: String,
        turn: u64,
        ctx: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        self.hear(&from, turn, ctx);
        self.balance += amount;
        self.note((Entry::Credited, number), ctx)?;
        if number.is_multiple_of(REFUSES_EVERY)
            && ctx.resource::<Observer>().is_some_and(|it| it.is_first_or_second(number))
        {
            return Err(Refusal::Requested);
        }
        if number.is_multiple_of(PANICS_EVERY)
            && ctx.resource::<Observer>().is_some_and(|it| it.is_first(number))
        {
            panic_quietly("it has never seen such money");
        }
        Ok(())
    }

    /// Receives a message that only tests the order of delivery.
    async fn greet(&mut self, from: String, turn: u64, ctx: &mut Context<'_>) {
        self.hear(&from, turn, ctx);
    }

    /// Calls another vault for money, and deposits it.
    async fn pull(
        &mut self,
        number: u64,
        from: String,
        amount: u64,
        ctx: &mut Context<'_>,
    ) -> Result<Answer, Refusal> {
        // The handler calls two methods of the same vault, which must not mistake the second call for a duplicate of
        // the first.
        let half = amount / 2;
        ctx.actor::<Self>(&from).draw(number, half).await?;
        ctx.actor::<Self>(&from).draw_rest(number, amount - half).await?;
        self.balance += amount;
        self.note((Entry::Own, number), ctx)?;
        Ok((number, self.balance))
    }

    /// Pays the first half to a vault that pulls money.
    async fn draw(&mut self, number: u64, amount: u64, ctx: &mut Context<'_>) -> Result<(), Refusal> {
        self.note((Entry::Drawn, number), ctx)?;
        self.take(amount)
    }

    /// Pays the rest of the amount to a vault that pulls money.
    async fn draw_rest(&mut self, number: u64, amount: u64, ctx: &mut Context<'_>) -> Result<(), Refusal> {
        self.note((Entry::DrawnRest, number), ctx)?;
        self.take(amount)
    }

    #[query]
    fn statement(&self) -> Result<Statement, StateError> {
        let mut entries: Vec<_> = self.plain.iter().map(|(key, times)| (*key, *times)).collect();
        entries.extend(self.ledger.page(None, ENTRIES_MAX)?);
        Ok(Statement { balance: self.balance, entries })
    }
}

impl Vault {
    fn take(&mut self, amount: u64) -> Result<(), Refusal> {
        let short = Refusal::Short { balance: self.balance };
        self.balance = self.balance.checked_sub(amount).ok_or(short)?;
        Ok(())
    }

    /// Returns the sequence number for the next message to the vault `to`.
    fn next_turn(&mut self, to: &str) -> u64 {
        let turn = self.sent.entry(to.to_owned()).or_default();
        *turn += 1;
        *turn
    }

    /// Reports a violation if a message does not directly follow the previous message of its sender.
    fn hear(&mut self, from: &str, turn: u64, ctx: &Context<'_>) {
        let last = self.heard.insert(from.to_owned(), turn).unwrap_or(0);
        if turn != last + 1
            && let Some(observer) = ctx.resource::<Observer>()
        {
            let detail = format!("{} got message {turn} of {from} after message {last}", ctx.address());
            observer.report_violation(Violation::Order, detail);
        }
    }

    /// Records an entry, in the plain field or in the collection, depending on the vault's id.
    fn note(&mut self, key: (Entry, u64), ctx: &Context<'_>) -> Result<(), StateError> {
        let in_ledger = ctx.address().id().ends_with(['1', '3', '5', '7', '9']);
        if in_ledger {
            let before = self.ledger.get(&key)?.unwrap_or(0);
            return self.ledger.insert(&key, &(before + 1));
        }
        *self.plain.entry(key).or_default() += 1;
        Ok(())
    }
}

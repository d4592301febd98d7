//! A durable register.

use std::time::Duration;

use gritmesh_actor::{Context, actor, handlers};
use serde::{Deserialize, Serialize};

use super::answer::{Answer, Ran, count};
use super::recorder::Recorder;
use crate::history::Operation;

/// Holds one value.
#[actor(idle_after = "1s", crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Register {
    value: u64,
    ran: Ran,
}

#[handlers(crate = gritmesh_actor)]
impl Register {
    #[query]
    fn read(&self, number: u64) -> Answer {
        (number, self.value)
    }

    /// Returns the value. Unlike a query, this handler is allowed to change the state. It changes nothing, so it
    /// commits no step. Its answer still waits until earlier steps are committed.
    async fn fetch(&mut self, number: u64) -> Answer {
        (number, self.value)
    }

    async fn write(&mut self, number: u64, millis: u64, ctx: &mut Context<'_>) -> Answer {
        if millis > 0 {
            ctx.sleep(Duration::from_millis(millis)).await;
        }
        self.set(number);
        (number, 0)
    }

    /// Like `write`, but first reports the previous write to the recorder. The previous write may not be committed yet
    /// when the handler begins. The call to the recorder must wait for that commit.
    async fn report_and_write(&mut self, number: u64, millis: u64, ctx: &mut Context<'_>) -> Answer {
        if let Some(last) = self.ran.keys().copied().find(|last| Operation::written(*last) == self.value) {
            // The write takes place even if the recorder cannot be reached.
            let _ = ctx.actor::<Recorder>("w").hear(ctx.address().id().to_owned(), last).await;
        }
        self.write(number, millis, ctx).await
    }

    async fn swap(&mut self, number: u64) -> Answer {
        (number, self.set(number))
    }

    async fn compare_and_set(&mut self, number: u64, expected: u64) -> Answer {
        let held = self.value;
        if held == expected {
            self.set(number);
        }
        (number, held)
    }

    #[query]
    fn ran(&self) -> Ran {
        self.ran.clone()
    }
}

impl Register {
    /// Stores the value of an operation, and returns the previous value.
    fn set(&mut self, number: u64) -> u64 {
        count(&mut self.ran, number);
        std::mem::replace(&mut self.value, Operation::written(number))
    }
}

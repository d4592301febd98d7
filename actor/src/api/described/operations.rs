//! The operations for which a handler of a described type waits.

use std::future::poll_fn;
use std::task::Poll;

use futures::FutureExt;
use gritmesh_runtime::{BoxFuture, Failure, FailureCode};

use crate::api::described::request::EndedOperation;

/// Maximum number of operations that one handler runs at the same time. Each of them holds a call and its arguments in
/// memory.
const AT_ONCE_MAX: usize = 100;

/// An operation that ends with an encoded answer.
type Operation = BoxFuture<Result<Vec<u8>, Failure>>;

/// The operations that a handler has started and that have not ended.
#[derive(Default)]
pub(super) struct Operations {
    /// The number of the latest operation.
    latest: u32,
    running: Vec<(u32, Operation)>,
}

impl Operations {
    /// Fails if the handler may start no further operation now.
    pub(super) fn check_room(&self) -> Result<(), Failure> {
        if self.running.len() >= AT_ONCE_MAX {
            let detail = format!("a handler runs at most {AT_ONCE_MAX} operations at the same time");
            return Err(Failure::new(FailureCode::Overloaded, detail));
        }
        Ok(())
    }

    /// Adds an operation after [`Self::check_room`], and returns its number. It begins when the handler waits.
    pub(super) fn start(&mut self, operation: Operation) -> u32 {
        self.latest += 1;
        self.running.push((self.latest, operation));
        self.latest
    }

    /// Drops an operation, because the handler no longer waits for it.
    pub(super) fn forget(&mut self, number: u32) {
        self.running.retain(|(running, _)| *running != number);
    }

    /// Runs all operations until one of them ends. `None` if there are no operations.
    pub(super) async fn next(&mut self) -> Option<EndedOperation> {
        if self.running.is_empty() {
            return None;
        }
        poll_fn(|cx| {
            for (index, (number, operation)) in self.running.iter_mut().enumerate() {
                if let Poll::Ready(result) = operation.poll_unpin(cx) {
                    let ended = EndedOperation { number: *number, result };
                    drop(self.running.remove(index));
                    return Poll::Ready(Some(ended));
                }
            }
            Poll::Pending
        })
        .await
    }
}

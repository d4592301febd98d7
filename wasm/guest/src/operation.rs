//! Operations of the node for which a handler waits: calls, sleeps, and transfers of large objects.
//!
//! While a handler waits, the guest does not run. The node resumes it with the answer to one operation.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use crate::call::failure::Failure;
use crate::frames::{OperationFrame, PartFrame};
use crate::node;

/// The answer to an operation, as the node encodes it.
pub(crate) type Answer = Result<Vec<u8>, Failure>;

thread_local! {
    /// The operations that have begun and that a handler still waits for.
    static BEGUN: RefCell<BTreeMap<u32, Begun>> = const { RefCell::new(BTreeMap::new()) };
}

enum Begun {
    Running(Waker),
    Ended(Answer),
}

/// An operation of the node. It begins when it is first polled. If it is dropped, nobody waits for its end.
#[derive(Debug)]
pub(crate) struct Operation(Stage);

#[derive(Debug)]
enum Stage {
    /// The operation has not begun. Contains its frame or a failure, and the import that begins the operation.
    New(Answer, fn(&[u8]) -> Result<u32, Failure>),
    Begun(u32),
    Ended,
}

impl Operation {
    pub(crate) fn new(frame: &OperationFrame<'_>) -> Self {
        Self(Stage::New(node::encoded(frame), node::start))
    }

    /// The operation that writes a part of a large object.
    pub(crate) fn of_part(frame: &PartFrame<'_>) -> Self {
        Self(Stage::New(node::encoded(frame), node::write_part))
    }

    /// An operation that fails at once.
    pub(crate) const fn failed(failure: Failure) -> Self {
        Self(Stage::New(Err(failure), node::start))
    }
}

impl Future for Operation {
    type Output = Answer;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Answer> {
        let stage = &mut self.get_mut().0;
        let number = match std::mem::replace(stage, Stage::Ended) {
            Stage::New(frame, start) => match frame.and_then(|frame| start(&frame)) {
                Ok(number) => number,
                Err(failure) => return Poll::Ready(Err(failure)),
            },
            Stage::Begun(number) => number,
            Stage::Ended => panic!("an operation is polled after its end"),
        };
        BEGUN.with_borrow_mut(|begun| match begun.remove(&number) {
            Some(Begun::Ended(answer)) => Poll::Ready(answer),
            Some(Begun::Running(_)) | None => {
                begun.insert(number, Begun::Running(cx.waker().clone()));
                *stage = Stage::Begun(number);
                Poll::Pending
            }
        })
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        if let Stage::Begun(number) = self.0 {
            // When the thread ends, the thread-local `BEGUN` may be destroyed before this operation is dropped.
            let ended = BEGUN.try_with(|begun| begun.borrow_mut().remove(&number));
            if matches!(ended, Ok(Some(Begun::Running(_)))) {
                node::forget(number);
            }
        }
    }
}

/// Ends an operation. Has no effect if nobody waits for it any more.
pub(crate) fn end(number: u32, answer: Answer) {
    let waker = BEGUN.with_borrow_mut(|begun| {
        let waiting = begun.get_mut(&number)?;
        match std::mem::replace(waiting, Begun::Ended(answer)) {
            Begun::Running(waker) => Some(waker),
            Begun::Ended(_) => None,
        }
    });
    // The waker may poll or drop operations, so it is called after the table is released.
    if let Some(waker) = waker {
        waker.wake();
    }
}

/// Whether a handler waits for an operation.
pub(crate) fn is_any_running() -> bool {
    BEGUN.with_borrow(|begun| begun.values().any(|begun| matches!(begun, Begun::Running(_))))
}

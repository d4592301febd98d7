//! Hooks around every poll of application code. With them, a simulator detects handlers that read the system
//! clock or block the thread.
//!
//! **Problem.** A simulator cannot tell whether a handler or the node around it reads the system clock or
//! blocks the thread: both run on one stack.
//!
//! **Design.** A host may provide a [`HandlerWatch`]. Each poll of a handler then passes through it, with the
//! names of the actor type and the method. Without a watch, as in production, a poll costs one additional
//! branch.

use std::pin::Pin;
use std::task::{Context as TaskContext, Poll};

use gritmesh_runtime::{ActorAddress, Failure};

/// Observes every poll of application code.
pub trait HandlerWatch: Send + Sync {
    /// Called when a handler starts.
    fn begins(&self, address: &ActorAddress, method: &'static str);

    /// Called for each poll of a handler. Must call `poll` exactly once. Calls to this function nest if a
    /// handler calls an actor on its own node.
    fn polls(&self, actor_type: &'static str, method: &'static str, poll: &mut dyn FnMut());

    /// Called when a handler has panicked.
    fn panicked(&self, address: &ActorAddress, message: &str);

    /// Called when a stored state does not fit its type, or when its migration fails or panics. Not called for a
    /// state of a newer version, or for an error of the disk.
    fn state_is_unfit(&self, _address: &ActorAddress, _failure: &Failure) {}

    /// Called when the application's function for failed messages has panicked.
    fn failed_message_hook_panicked(&self, _message: &str) {}
}

/// Polls application code. If there is a watch, the poll runs inside [`HandlerWatch::polls`]. `future` must catch its
/// own panics, because this function does not.
pub(crate) fn poll_watched<F: Future>(
    watch: Option<&dyn HandlerWatch>,
    (actor_type, method): (&'static str, &'static str),
    mut future: Pin<&mut F>,
    cx: &mut TaskContext<'_>,
) -> Poll<F::Output> {
    let Some(watch) = watch else { return future.poll(cx) };
    let mut polled = Poll::Pending;
    watch.polls(actor_type, method, &mut || polled = future.as_mut().poll(cx));
    polled
}

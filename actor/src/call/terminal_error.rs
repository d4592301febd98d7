//! Errors of handlers after which a retry is useless.

use std::error::Error;

/// A handler's error that would occur again on a retry. If a handler refuses a message or reminder with a terminal
/// error, the message or reminder becomes a dead letter immediately. Errors that do not implement this trait are not
/// terminal.
///
/// ```
/// use gritmesh_actor::TerminalError;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Debug, Serialize, Deserialize, thiserror::Error)]
/// enum PaymentError {
///     #[error("the card is blocked")]
///     Blocked,
///     #[error("the bank does not answer")]
///     NoAnswer,
/// }
///
/// impl TerminalError for PaymentError {
///     fn is_terminal(&self) -> bool {
///         matches!(self, Self::Blocked)
///     }
/// }
/// # assert!(PaymentError::Blocked.is_terminal() && !PaymentError::NoAnswer.is_terminal());
/// ```
pub trait TerminalError: Error {
    /// Whether a retry is useless after this error. The default implementation returns true for every error of
    /// the type.
    fn is_terminal(&self) -> bool {
        true
    }
}

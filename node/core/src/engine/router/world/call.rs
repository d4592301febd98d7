//! A call that the model can copy.

use std::sync::Arc;

use gritmesh_actor::{Envelope, Header, Payload, Recipient};
use gritmesh_runtime::{Failure, FailureCode};

use crate::engine::{Caller, RoutedCall};

#[derive(Clone)]
pub(super) struct Call {
    pub(super) id: usize,
    pub(super) header: Header,
    pub(super) arguments: Arguments,
    pub(super) attempts: u32,
    pub(super) hops: u8,
    pub(super) relayed: bool,
    pub(super) from: Option<Caller>,
    pub(super) awaited: Option<u64>,
}

impl Call {
    pub(super) fn routed(&self) -> RoutedCall {
        let envelope: Envelope = Envelope { header: self.header.clone(), payload: Box::new(self.arguments) };
        RoutedCall {
            envelope,
            attempts: self.attempts,
            hops: self.hops,
            relayed: self.relayed,
            from: self.from,
            awaited: self.awaited,
        }
    }

    pub(super) fn retried(self) -> Self {
        Self { attempts: self.attempts + 1, ..self }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Arguments {
    pub(super) bytes: usize,
    /// The failure of the attempt to encode them.
    pub(super) failure: Option<FailureCode>,
}

impl Payload for Arguments {
    fn encode(&self) -> Result<Vec<u8>, Failure> {
        match self.failure {
            Some(code) => Err(Failure::new(code, "the arguments cannot be encoded")),
            None => Ok(vec![0; self.bytes]),
        }
    }

    fn bytes(&self) -> usize {
        self.bytes
    }

    fn deliver(self: Box<Self>, _: Header, _: Arc<dyn Recipient>) {
        unreachable!("an engine delivers through effects");
    }

    fn answer(self: Box<Self>, _: Result<Vec<u8>, Failure>) {
        unreachable!("an engine answers through effects");
    }
}

//! Sends the messages of queries. A query makes no step, so its messages are delivered at most once.

use std::sync::Arc;

use crate::activation::encoded_payload::EncodedPayload;
use crate::activation::host::Host;
use crate::activation::host::step::Outgoing;
use crate::call::caller::Caller;
use crate::call::chain::Chain;
use crate::call::envelope::Envelope;
use crate::call::header::Header;
use crate::call::reply_to::ReplyTo;

/// Sends a message to an actor, at most once.
pub(crate) fn send(host: &Arc<dyn Host>, message: Outgoing) {
    let Outgoing { from, to, method, arguments, .. } = message;
    let deadline = host.clock().now() + host.default_deadline();
    let header = Header::new(to, method, deadline).one_way(true);
    let header = header.with_chain(Chain::sent_by(Caller::Actor(from)));
    let payload = EncodedPayload::new(arguments, ReplyTo::None, Arc::clone(host));
    Arc::clone(host).submit(Envelope { header, payload: Box::new(payload) });
}

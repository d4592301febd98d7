//! Marks the errors that occur before a connection is open.
//!
//! Only after such an error is it certain that the request has not run. The kind of an error does not tell: a
//! damaged TLS record or a lost route gives the same kind during the handshake and while the answer is awaited.

use ureq::Error;
use ureq::unversioned::transport::{ConnectionDetails, Connector, DefaultConnector, Transport};

/// Opens TCP and TLS connections. Each of its errors is a [`NotConnected`].
#[derive(Debug, Default)]
pub(super) struct MarkingConnector(DefaultConnector);

/// No connection was opened, so nothing of the request was sent.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(super) struct NotConnected(Error);

impl Connector for MarkingConnector {
    type Out = Box<dyn Transport>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        chained: Option<()>,
    ) -> Result<Option<Self::Out>, Error> {
        self.0.connect(details, chained).map_err(|error| Error::Other(Box::new(NotConnected(error))))
    }
}

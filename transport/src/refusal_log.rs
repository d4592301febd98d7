//! The log lines about connections that this node or a peer refused.

use std::fmt::Display;
use std::time::Instant;

use gritmesh_runtime::admission::Refusal;

use crate::connection::Connection;
use crate::metrics::LogRateLimit;
use crate::warning_limiter::WarningLimiter;

/// Writes the log lines about refused connections, and limits their number.
#[derive(Debug, Default)]
pub(crate) struct RefusalLog {
    lines: LogRateLimit,
    warnings: WarningLimiter,
}

impl RefusalLog {
    /// Whether one more line about unknown peers is allowed now.
    pub(crate) fn allows_line(&self) -> bool {
        self.lines.allows_line()
    }

    /// Logs an inbound connection that ended before it was admitted or refused.
    pub(crate) fn rejected(&self, from: &dyn Display, cause: &dyn Display) {
        if self.lines.allows_line() {
            tracing::info!(%from, %cause, "an inbound connection was rejected");
        }
    }

    /// Logs a refused connection. `address` is the dialled address, if this node dialled.
    pub(crate) fn refused(
        &self,
        address: Option<&str>,
        connection: &Connection,
        by_us: bool,
        refusal: &Refusal,
    ) {
        let Connection { peer, remote, .. } = *connection;
        let code = refusal.as_str();
        // Each inbound connection comes from a new port. So the peer is identified by its IP address and key,
        // without the port.
        let whom = address.map_or_else(|| format!("{} {peer}", remote.ip()), str::to_owned);
        let suppressed = self.warnings.warn(Instant::now(), whom, code, || self.lines.allows_line());
        let (peer, shown) = (peer.short(), address.map_or_else(|| remote.to_string(), str::to_owned));
        match suppressed {
            Some(suppressed) => tracing::warn!(
                %peer, address = shown, by_us, code, %refusal, suppressed, "a connection was refused"
            ),
            None => tracing::debug!(
                %peer, address = shown, by_us, code, %refusal, "a connection was refused again"
            ),
        }
    }
}

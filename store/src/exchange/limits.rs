//! The limits of the exchange of pieces.

use std::time::Duration;

use gritmesh_runtime::limits;

limits! {
    /// Limits of the exchange of pieces.
    pub struct ExchangeLimits in "exchange" {
        /// The maximum number of pieces that a node sends to their holders at once. Further pieces wait. Memory
        /// holds one copy of each piece that is being sent, plus one copy in the queue to each holder.
        writes: usize = 128, small ["1", "3"];
        /// The timeout for storing a piece on a majority of its holders. It outlasts the restart of a holder.
        write_time: Duration = Duration::from_secs(20), small ["5s"];
        /// The maximum time that a holder may take to write a piece. It is several times the time that a busy disk
        /// needs.
        answer_time: Duration = Duration::from_secs(5), small ["500ms"];
        /// The pause before a holder that failed or was busy gets the piece again.
        again: Duration = Duration::from_millis(100), small ["5ms"];
        /// The maximum time that a node may take to send a piece. Then the next node is asked.
        read_time: Duration = Duration::from_secs(2), small ["200ms"];
        /// The maximum time that a node may take to answer an offer.
        offer_time: Duration = Duration::from_secs(10), small ["1s"];
    }
}

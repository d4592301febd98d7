//! The progress of a round through the pieces of large objects.
//!
//! A round offers all pieces of this node to their holders, and learns only then what they lack. So it cannot know in
//! advance how much it must send. But the ids of pieces are hashes, and a round goes through them in order. So the
//! pieces offered so far are a random sample, from which the round estimates the remaining work.

use gritmesh_runtime::Token;
use gritmesh_store::LEAF_BYTES;

/// The number of copies of pieces that other nodes lacked in the current round, or in the last one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::node) struct RoundProgress {
    /// The token of the last piece that the round has passed.
    passed: u64,
    /// The number of missing copies among the pieces up to the token `passed`.
    sampled: u64,
    /// The number of missing copies among all pieces so far, including the page of pieces that is being
    /// offered.
    lacking: u64,
    sent: u64,
    sent_bytes: u64,
}

impl RoundProgress {
    /// Records that a new round begins.
    pub(in crate::node) fn begin(&mut self) {
        *self = Self::default();
    }

    /// Records that holders lack this number of offered copies.
    pub(in crate::node) const fn lacks(&mut self, copies: usize) {
        self.lacking += copies as u64;
    }

    /// Records that a copy is on the disk of its holder.
    pub(in crate::node) const fn sent(&mut self, bytes: usize) {
        self.sent += 1;
        self.sent_bytes += bytes as u64;
    }

    /// Records that the round has passed all pieces up to this token.
    pub(in crate::node) const fn passed(&mut self, token: Token) {
        self.passed = token.0;
        self.sampled = self.lacking;
    }

    /// The estimated number of copies that other nodes still lack, and their size.
    pub(super) fn left(&self) -> (u64, u64) {
        let (ahead, passed) = (u128::from(u64::MAX - self.passed), u128::from(self.passed.max(1)));
        let ahead = u128::from(self.sampled) * ahead / passed;
        let copies = u128::from(self.lacking.saturating_sub(self.sent)) + ahead;
        let bytes = match self.sent {
            0 => copies.saturating_mul(LEAF_BYTES as u128),
            sent => copies.saturating_mul(u128::from(self.sent_bytes)) / u128::from(sent),
        };
        let limited = |number: u128| u64::try_from(number).unwrap_or(u64::MAX);
        (limited(copies), limited(bytes))
    }
}

/// Which holders have confirmed all pieces of this node.
#[derive(Debug, Default)]
pub(in crate::node) struct Confirmation {
    /// The hash of the holders in the last round. `None` if that round was incomplete.
    holders: Option<blake3::Hash>,
    /// Whether the last call of `ask` returned false. Then its caller waits for another round, which should begin soon.
    is_awaited: bool,
}

impl Confirmation {
    pub(in crate::node) const fn end_round(&mut self, holders: Option<blake3::Hash>) {
        *self = Self { holders, is_awaited: false };
    }

    /// Whether the last round has confirmed that the current holders have all of this node's pieces. `holders` is the
    /// hash of these holders. If not, records that the caller waits for another round.
    pub(in crate::node) fn ask(&mut self, holders: blake3::Hash) -> bool {
        self.is_awaited = self.holders != Some(holders);
        !self.is_awaited
    }

    /// Whether a caller of `ask` waits for another round. Resets the flag.
    pub(in crate::node) fn take_awaited(&mut self) -> bool {
        std::mem::take(&mut self.is_awaited)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_follows_from_what_was_passed() {
        let mut round = RoundProgress::default();
        assert_eq!(round.left(), (0, 0));
        round.lacks(100);
        (0..90).for_each(|_| round.sent(1_000));
        assert_eq!(round.left(), (10, 10_000), "nothing is known about the rest");
        round.passed(Token(u64::MAX / 4));
        let (copies, bytes) = round.left();
        assert_eq!(copies, 310, "ten failed, and three quarters of all pieces follow");
        assert_eq!(bytes, 310_000);
        round.passed(Token(u64::MAX));
        assert_eq!(round.left(), (10, 10_000));
    }

    #[test]
    fn only_the_holders_of_the_last_complete_round_have_confirmed() {
        let ([old, new], mut confirmation) =
            ([[1], [2]].map(|it| blake3::hash(&it)), Confirmation::default());
        confirmation.end_round(Some(old));
        assert!(confirmation.ask(old) && !confirmation.take_awaited());
        assert!(!confirmation.ask(new) && confirmation.take_awaited() && !confirmation.take_awaited());
        confirmation.end_round(None);
        assert!(!confirmation.ask(old));
    }

    #[test]
    fn no_progress_overflows() {
        let most = u64::MAX;
        let most = RoundProgress { passed: 0, sampled: most, lacking: most, sent: 1, sent_bytes: most };
        assert_eq!(most.left(), (u64::MAX, u64::MAX));
    }
}

//! The idempotency keys of 0.1.2 and 0.1.3, which were request IDs.

use crate::entry::RequestId;

/// A write that a client has numbered.
///
/// The origin is a digest of the client's name. The sequence has, from its highest bit down: [`Self::MARK`], the
/// client's number, and a digest of the statements, which shows a number that is used for two different writes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NumberedWrite(RequestId);

impl NumberedWrite {
    /// The sequences of members count from 1, and never reach this bit.
    const MARK: u64 = 1 << 63;
    const DIGEST_BITS: u32 = 20;

    /// The lowest sequence with this number: a client sends a write once it has the responses to all earlier ones.
    pub fn completed_below(self) -> u64 {
        self.0.sequence >> Self::DIGEST_BITS << Self::DIGEST_BITS
    }

    pub fn of(id: RequestId) -> Option<NumberedWrite> {
        (id.sequence & Self::MARK != 0).then_some(NumberedWrite(id))
    }
}

//! The idempotency keys of 0.1.2 and 0.1.3, which were request IDs. A numbered key still names the ID that it would
//! have had, so that a retry across the conversion gets the first outcome.

use sha2::{Digest, Sha256};

use crate::entry::{Body, Error, RequestId};

/// A write that a client has numbered. Each member makes the same id of it, so a retry can go to any member.
///
/// The origin is a digest of the client's name. The sequence has, from its highest bit down: [`Self::MARK`], the
/// client's number, and a digest of the statements, which shows a number that is used for two different writes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NumberedWrite(RequestId);

impl NumberedWrite {
    /// The sequences of members count from 1, and never reach this bit.
    const MARK: u64 = 1 << 63;
    const DIGEST_BITS: u32 = 20;
    /// Enough for the milliseconds since 1970.
    const NUMBER_MAX: u64 = (Self::MARK >> Self::DIGEST_BITS) - 1;

    /// # Errors
    /// [`Error::Refused`] if the number is too large.
    pub fn new(client: &str, number: u64, body: &Body) -> Result<NumberedWrite, Error> {
        if number > Self::NUMBER_MAX {
            let message = format!("the number of a write is at most {}; count from 1", Self::NUMBER_MAX);
            return Err(Error::Refused { message });
        }
        let digest =
            |bytes: &[u8]| Sha256::digest(bytes).iter().take(8).fold(0, |all, byte| all << 8 | u64::from(*byte));
        let statements = digest(&postcard::to_vec(body).map_err(Error::other)?) >> (u64::BITS - Self::DIGEST_BITS);
        let sequence = Self::MARK | number << Self::DIGEST_BITS | statements;
        Ok(NumberedWrite(RequestId { origin: digest(client.as_bytes()), sequence }))
    }

    pub fn id(self) -> RequestId {
        self.0
    }

    /// The lowest sequence with this number: a client sends a write once it has the responses to all earlier ones.
    pub fn completed_below(self) -> u64 {
        self.0.sequence >> Self::DIGEST_BITS << Self::DIGEST_BITS
    }

    pub fn of(id: RequestId) -> Option<NumberedWrite> {
        (id.sequence & Self::MARK != 0).then_some(NumberedWrite(id))
    }
}

//! Renews the idempotency key of a repeated write, so that the key cannot expire while a client keeps repeating it.

use super::Applier;
use crate::entry::{Outcome, Request};
use crate::state::error::ApplyError;
use crate::state::outcomes::idempotency;
use crate::state::versions::feature_level::{Level, level};

impl Applier {
    /// Stores the `outcome` of an earlier attempt as that of this request, in the open transaction or in its own.
    ///
    /// The key's row moves to the end of its table, because expiry looks only at the first rows. The session records
    /// the request too, so a member that applies the entry again after a crash does not move the row twice.
    pub(super) fn renew_key(&mut self, request: &Request, index: u64, outcome: &Outcome) -> Result<(), ApplyError> {
        let Some(key) = &request.write.key else { return Ok(()) };
        if self.sessions.earlier_outcome(request.id).is_some()
            || !idempotency::is_repetition(&self.executor, key)?
            || self.executor.as_engine(level)?.internal < Level::RENEWED_KEYS
        {
            return Ok(());
        }
        if self.executor.is_in_transaction() {
            return Ok(self.remember(request, index, outcome)?);
        }
        self.executor.engine_execute("BEGIN IMMEDIATE", [])?;
        self.remember(request, index, outcome)?;
        self.sessions.save(&self.executor)?;
        Ok(self.executor.commit()?)
    }
}

//! Holds the application's reads and writes back while [restored tables](RestoreEpoch) wait for their migrations,
//! or until this member has the cluster's time.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout_at};

use super::Forwarder;
use super::access_checks::INLINE_MAX;
use crate::entry::{Error, Scope};
use crate::state::RestoreEpoch;
use crate::support::tasks;
use crate::write::WriteContext;

const UNMIGRATED: Error = Error::Busy { detail: "restored tables are waiting for their migrations" };

impl Forwarder {
    /// Must precede a read or a write. Returns the epoch for [`Forwarder::check_epoch`].
    pub async fn await_migrations(&self, caller: &WriteContext) -> Result<Option<RestoreEpoch>, Error> {
        if !caller.needs_migrations() {
            return Ok(None);
        }
        match self.known_epoch().filter(|epoch| !epoch.awaits_migrations()) {
            Some(epoch) => Ok(Some(epoch)),
            None => self.migrated_epoch().await.map(Some),
        }
    }

    /// Must follow a read. Fails if it may have seen tables without their migrations.
    pub async fn check_epoch(&self, before: Option<RestoreEpoch>) -> Result<(), Error> {
        match before {
            Some(before) if self.known_epoch() != Some(before) && self.read_epoch().await? != before => Err(UNMIGRATED),
            _ => Ok(()),
        }
    }

    /// The epoch of the local replica, on a thread that may block.
    pub fn epoch_blocking(&self) -> Result<RestoreEpoch, Error> {
        self.known_epoch().map_or_else(|| self.shared.read_restore_epoch(self.timeout), Ok)
    }

    fn known_epoch(&self) -> Option<RestoreEpoch> {
        self.shared.restore_epoch.get(self.shared.access_index.current())
    }

    fn migrated_epoch(&self) -> BoxFuture<'_, Result<RestoreEpoch, Error>> {
        Box::pin(async move {
            let deadline = Instant::now() + self.timeout;
            let mut applied = self.shared.applied.subscribe();
            loop {
                let epoch = self.read_epoch().await?;
                if !epoch.awaits_migrations() {
                    return Ok(epoch);
                }
                tokio::select! {
                    () = self.cancelled.cancelled() => return Err(Error::ShuttingDown),
                    changed = timeout_at(deadline, applied.changed()) => drop(changed.map_err(|_| UNMIGRATED)?),
                }
            }
        })
    }

    fn read_epoch(&self) -> BoxFuture<'_, Result<RestoreEpoch, Error>> {
        Box::pin(async move {
            if let Ok(epoch) = self.shared.read_restore_epoch(INLINE_MAX) {
                return Ok(epoch);
            }
            let (shared, limit) = (Arc::clone(&self.shared), self.timeout);
            tasks::caught(move || shared.read_restore_epoch(limit)).await.unwrap_or_else(|panic| resume_unwind(panic))
        })
    }
}

/// The comparison takes one round trip, or its own timeout if a voter hangs.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(2);

impl Forwarder {
    /// Waits for the first comparison of the clocks, if one is coming. Fails without a quorum.
    pub async fn await_time(&self, caller: &WriteContext) -> Result<(), Error> {
        if caller.scope == Scope::User && !self.shared.clock.is_compared() {
            Box::pin(async { self.read_index().await.map(drop) }).await?;
            Box::pin(self.clock_compared()).await;
        }
        Ok(())
    }

    /// The same for a caller that knows that there is a quorum.
    pub async fn clock_compared(&self) {
        let clock = &self.shared.clock;
        if !clock.is_compared() && tokio::time::timeout(COMPARISON_TIMEOUT, clock.compared()).await.is_err() {
            clock.set_compared(true);
        }
    }
}

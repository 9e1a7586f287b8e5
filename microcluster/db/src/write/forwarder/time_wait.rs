//! Holds the application's first transactions and linearizable reads back until this member has the cluster's time.

use std::time::Duration;

use super::Forwarder;
use crate::entry::{Error, Scope};
use crate::write::Caller;

/// The comparison takes one round trip, or its own timeout if a voter hangs.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(2);

impl Forwarder {
    /// Waits for the first comparison of the clocks, if one is coming. Fails without a quorum.
    pub async fn await_time(&self, caller: &Caller) -> Result<(), Error> {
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

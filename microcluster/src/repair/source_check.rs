//! Checks this member's replica before a rebuild or a scheduled backup relies on it.
//!
//! An index that does not match its table is corruption only if another member lacks the mismatch, so it takes a
//! comparison of the replicas to decide.

use std::sync::Arc;
use std::time::Duration;

use microcluster_client::Backoff;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::db::{self, AsInternal, Findings, Verdict};
use crate::membership::local::LocalMember;
use crate::membership::upgrade::Upgrades;
use crate::repair::divergence_check;
use crate::supervisor::{RetryPolicy, Task};

/// The minimum time before the same mismatches trigger another comparison.
const COMPARISON_LIFETIME: Duration = Duration::from_mins(1);
/// The delay before repeating a comparison that some member has missed.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_hours(1));

pub(crate) struct SourceCheck {
    local: Arc<LocalMember>,
    upgrades: Arc<Upgrades>,
    compared: Mutex<Option<(Findings, Instant)>>,
}

impl SourceCheck {
    pub fn new(local: Arc<LocalMember>, upgrades: Arc<Upgrades>) -> SourceCheck {
        SourceCheck { local, upgrades, compared: Mutex::default() }
    }

    /// Reads the whole replica. Fails with [`db::Error::Damaged`] if it is corrupt, or has lost a file.
    pub async fn run(&self) -> Result<(), db::Error> {
        let system_db = &self.local.system_db;
        let findings = system_db.internal().replica_check().run().await?;
        if !findings.mismatches.is_empty() {
            let mut compared = self.compared.lock().await;
            if !compared.as_ref().is_some_and(|(known, at)| *known == findings && at.elapsed() < COMPARISON_LIFETIME) {
                self.compare().await?;
                *compared = Some((findings, Instant::now()));
            }
        }
        system_db.internal().corruption().of_state().map_or(Ok(()), |message| Err(db::Error::Damaged { message }))
    }

    /// Compares the replicas whenever a background check finds new mismatches.
    pub async fn compare_mismatches(self: Arc<Self>, task: Arc<Task>) {
        task.set_policy(RetryPolicy { backoff: BACKOFF, ..RetryPolicy::WARNING });
        let (system_db, mut known) = (&self.local.system_db, Findings::default());
        loop {
            known = system_db.internal().replica_check().other_mismatches(&known).await;
            while !known.mismatches.is_empty() && !system_db.internal().corruption().is_known() {
                match self.compare().await {
                    Ok(true) => break,
                    Ok(false) => task.failed("the indexes of some members could not be compared"),
                    Err(error) => task.failed(&error.to_string()),
                }
                task.retry_due().await;
            }
            task.succeeded();
        }
    }

    /// Returns whether all members were compared.
    async fn compare(&self) -> Result<bool, db::Error> {
        let found = divergence_check::verify(&self.local, &self.upgrades).await?.verification;
        Ok(!found.members.iter().any(|(_, _, verdict)| matches!(verdict, Verdict::Unknown(_))))
    }
}

//! Finds the writes in a prefix that this cluster lacks, which a takeover would hide from a restore, and words the
//! advice about them.
//!
//! Heartbeats and changes of users or certificates do not count as writes, because a restore would not bring them back.

use std::sync::Arc;
use std::time::Duration;

use microcluster_client::Timestamp;

use super::ledger::Ledger;
use super::survey::Survey;
use super::{ShipError, Shipping};
use crate::db::offline_recovery::{RecoveryId, recoveries};
use crate::db::{self, AsInternal, Consistency};
use crate::error::Chain;
use crate::membership::tables::members::last_recovery::LastRecovery;
use crate::modules::backup::bucket::{BucketError, Full, NewestState, Surplus, timestamp};
use crate::modules::backup::cluster_identity::ClusterIdentity;
use crate::modules::backup::last_restore::restored_state;
use crate::node::Node;
use crate::support::logging::escape::shell_word;

const CHUNK_BYTES: u64 = 1 << 20;
/// The least time between two looks at the cluster's own log.
const PAUSE: Duration = Duration::from_millis(100);

/// Saves the repeated attempts of a leader from reading the same logs again.
#[derive(Default)]
pub(super) struct Comparisons {
    /// With the [`Survey::version`] of the prefix.
    newest: Option<(String, Arc<NewestState>)>,
    /// The cluster's log has no write of the application between its recovery and this index.
    checked_index: u64,
    /// What the last advice was based on.
    own: Option<OwnData>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct OwnData {
    /// Whether the application may have written since the last recovery, or since the bootstrap.
    has_writes: bool,
    restored: Option<Timestamp>,
}

/// The newest state of a prefix, if it has or may have log entries that this cluster lacks.
pub(super) struct Displaced {
    /// Quoted for a shell.
    address: String,
    /// The flag that the commands need for an encrypted prefix.
    key_flag: &'static str,
    pub state: Arc<NewestState>,
    has_own_writes: bool,
    /// Whether a point in time will still select the state after a takeover.
    stays_selectable: bool,
}

impl Shipping {
    /// Compares a prefix that this cluster does not own with the cluster's data.
    pub(super) async fn displaced(
        &self,
        node: &Node,
        identity: &ClusterIdentity,
        ledger: &Ledger,
        survey: &Survey,
        comparisons: &mut Comparisons,
    ) -> Result<Option<Displaced>, ShipError> {
        let Some((version, newest)) = survey.version().zip(survey.newest.as_ref()) else { return Ok(None) };
        let state = match &comparisons.newest {
            Some((known, state)) if *known == version => state.clone(),
            _ => Arc::new(self.compare_logs(node, identity, ledger, survey, newest).await?),
        };
        comparisons.newest = Some((version, state.clone()));
        let own = comparisons.own_data(node).await?;
        comparisons.own = Some(own);
        // The name of a full backup has the next whole second.
        let is_restored = own.restored.is_some_and(|made_at| {
            made_at == timestamp(state.time_ms) || (made_at.unix_seconds() + 1) * 1000 == state.time_ms
        });
        Ok((state.surplus != Surplus::Nothing && !is_restored).then(|| Displaced {
            address: shell_word(&self.bucket),
            key_flag: if survey.is_encrypted() { " --backup-key KEY" } else { "" },
            has_own_writes: own.has_writes,
            stays_selectable: state.has_exact_time && state.time_ms < node.system_db.internal().now_ms() + 1000,
            state,
        }))
    }

    async fn compare_logs(
        &self,
        node: &Node,
        identity: &ClusterIdentity,
        ledger: &Ledger,
        survey: &Survey,
        newest: &Full,
    ) -> Result<NewestState, ShipError> {
        let history = node.system_db.read(Consistency::Local, recoveries).await?;
        let record = node.system_db.read(Consistency::Local, LastRecovery::read).await?;
        let mut ancestors = history.iter().copied().chain([RecoveryId::default()]).map(|it| it.to_string());
        // After a rollback, the two logs differ before the recovery too.
        let is_ancestor = survey.owner.as_ref().filter(|_| !ledger.is_rolled_back).is_some_and(|owner| {
            let incarnation = owner.incarnation.as_ref();
            owner.cluster == identity.cluster && incarnation.is_none_or(|other| ancestors.any(|own| own == *other))
        });
        let last_common = |term: u64| {
            // Each recovery starts a new range of terms, and the history has the last one first.
            let next = history.iter().rfind(|recovery| recovery.term > term).filter(|_| is_ancestor)?;
            let record = record.as_ref().filter(|record| record.index == next.index);
            Some((record.map_or(u64::MAX, |record| record.previous_term), next.index - 1))
        };
        let mut state = match self.bucket.newest_state(last_common).await {
            Ok(state) => state,
            Err(error @ BucketError::S3(_)) => return Err(error.into()),
            // Corrupt objects, or those with another key, must not prevent a takeover.
            Err(error) => {
                tracing::warn!(error = %Chain(&error), "cannot compare the bucket with this cluster");
                NewestState {
                    full: newest.clone(),
                    time_ms: survey.until_ms.unwrap_or(newest.made_at_ms),
                    has_exact_time: false,
                    surplus: Surplus::Unknown,
                    common_index: 0,
                }
            }
        };
        if survey.fit.is_continuation() {
            state.surplus = Surplus::Nothing;
        }
        Ok(state)
    }

    /// How long retention keeps a backup.
    pub(super) fn retention_period(&self) -> Duration {
        self.schedule.interval.saturating_mul(u32::try_from(self.schedule.kept).unwrap_or(u32::MAX))
    }
}

impl Comparisons {
    /// Forgets the basis of the last advice.
    pub fn start_attempt(&mut self) {
        self.own = None;
    }

    /// Returns once a write or a restore has outdated the last advice.
    pub async fn outdated(&mut self, node: &Node) {
        let mut applied = node.system_db.applied_index_watch();
        while let Some(known) = self.own {
            applied.mark_unchanged();
            match self.own_data(node).await {
                Ok(own) if own != known => return,
                Ok(_) if applied.changed().await.is_ok() => tokio::time::sleep(PAUSE).await,
                _ => break,
            }
        }
        std::future::pending().await
    }

    async fn own_data(&mut self, node: &Node) -> Result<OwnData, db::Error> {
        Ok(OwnData { has_writes: self.has_own_writes(node).await?, restored: restored_state(node).await? })
    }

    async fn has_own_writes(&mut self, node: &Node) -> Result<bool, db::Error> {
        if self.own.is_some_and(|own| own.has_writes) {
            return Ok(true);
        }
        // The log does not show what was written before the last recovery.
        let history = node.system_db.read(Consistency::Local, recoveries).await?;
        let common_index = self.newest.as_ref().map_or(0, |(_, state)| state.common_index);
        if history.first().is_some_and(|last| last.index != common_index + 1) {
            return Ok(true);
        }
        let applied = *node.system_db.applied_index_watch().borrow();
        self.checked_index = self.checked_index.max(history.first().map_or(0, |last| last.index));
        while self.checked_index < applied {
            let entries = node.system_db.internal().log_outline(self.checked_index, applied, CHUNK_BYTES).await?;
            match entries.last().filter(|_| !entries.iter().any(|entry| entry.is_application_write)) {
                Some(last) => self.checked_index = last.index,
                None => return Ok(true),
            }
        }
        Ok(false)
    }
}

impl Displaced {
    /// The steps that lose least, before a takeover. `None` if the application's tables are not affected.
    pub fn advice(&self) -> Option<String> {
        let Displaced { address, key_flag, .. } = self;
        let surplus = self.surplus();
        match (self.state.surplus, self.has_own_writes) {
            (Surplus::Nothing | Surplus::SystemEntries, _) => None,
            (_, false) => Some(format!(
                "{surplus}. A restore drops this cluster's own writes, so stop its clients, and check that this advice \
                 still holds. If so, first run `microctl restore {address}{key_flag}`, and then `microctl backup \
                 take-over`"
            )),
            (_, true) => Some(format!(
                "{surplus}, and this cluster has writes that it lacks. Save both with `microctl backup FILE` and \
                 `microctl backup fetch {address} FILE{key_flag}`, merge what you need, and then run `microctl backup \
                 take-over`"
            )),
        }
    }

    /// What a takeover does to these writes, and how to get them back.
    pub fn warning(&self, retention: Duration) -> String {
        let Displaced { address, key_flag, .. } = self;
        let hours = retention.as_secs() / 3600;
        let period = if hours > 0 { format!("{hours} h") } else { format!("{} s", retention.as_secs()) };
        let way_back = match self.stays_selectable {
            true => format!(
                "They stay in the bucket for at least {period}; to get them back, run `microctl backup fetch \
                 {address} FILE --at {}{key_flag}`",
                timestamp(self.state.time_ms)
            ),
            false => format!(
                "Because a clock was wrong or the log cannot be read, --at may not find them either; only `microctl \
                 backup fetch {address} FILE{key_flag}` before the takeover saves them"
            ),
        };
        format!("{}. After the takeover, a restore from {address} omits them. {way_back}", self.surplus())
    }

    fn surplus(&self) -> String {
        let until = timestamp(self.state.time_ms / 1000 * 1000);
        match self.state.surplus {
            Surplus::ApplicationWrites => {
                format!("the bucket is ahead: it has writes up to {until} that this cluster lacks")
            }
            Surplus::Unknown => format!("the bucket may be ahead, with writes up to {until} that this cluster lacks"),
            Surplus::Nothing | Surplus::SystemEntries => format!(
                "the bucket has log entries up to {until} that this cluster lacks, such as heartbeats or changes of \
                 users, but none for the application's tables"
            ),
        }
    }
}

//! Reads what a prefix contains, and how this member's log relates to it.

use super::ledger::Ledger;
use super::{ShipError, Shipping};
use crate::db::AsInternal;
use crate::modules::backup::bucket::{BucketOwner, Full, Part, Run};
use crate::node::Node;

/// How many of the previous leader's full backups may be too recent to be listed.
const UNLISTED_FULLS_MAX: usize = 16;

/// What a prefix contains.
pub(super) struct Survey {
    pub owner: Option<BucketOwner>,
    /// The newest full backup by a leader, and the newest manual one if there is none.
    pub newest: Option<Full>,
    pub fit: Fit,
    /// Whether the newest run has a full backup other than fragments.
    pub has_full: bool,
    /// The end of the newest run that has one.
    pub until_ms: Option<i64>,
}

/// How the log of this member relates to the newest run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fit {
    /// The log continues the run after this entry.
    Follows(Run, u64),
    /// A restore has ended the run.
    Restored,
    /// The run cannot be continued: there is none, the log is compacted, or the key has changed.
    Unknown,
    /// The run has entries that this log never had.
    LogDiverged,
}

impl Survey {
    /// Changes with the newest state of the prefix. `None` if it has no backup.
    pub fn version(&self) -> Option<String> {
        Some(format!("{:?} {} {:?}", self.owner, self.newest.as_ref()?.object.name, self.until_ms))
    }

    pub fn is_encrypted(&self) -> bool {
        self.owner.as_ref().is_some_and(|owner| owner.key.is_some())
    }
}

impl Fit {
    /// Whether this member's log has all entries of the run.
    pub fn is_continuation(self) -> bool {
        matches!(self, Fit::Follows(..) | Fit::Restored)
    }
}

impl Shipping {
    /// Reads the prefix, and changes nothing.
    pub(super) async fn survey(&self, node: &Node, ledger: &Ledger) -> Result<Survey, ShipError> {
        ledger.fulls.iter().rev().take(UNLISTED_FULLS_MAX).for_each(|name| self.bucket.s3.expect_listed(name));
        let owner = self.bucket.owner().await?;
        let fulls = self.bucket.fulls().await?;
        let Some((run, newest)) = fulls.last().and_then(|full| Some((full.run?, full))) else {
            let newest = self.bucket.manuals().await?.pop();
            return Ok(Survey { owner, newest, fit: Fit::Unknown, has_full: false, until_ms: None });
        };
        // The name of a fragment still shows how far the log had come.
        let stored = self.bucket.last_stored(&fulls).await?;
        let in_run = stored.filter(|full| full.run == Some(run));
        let full = in_run.unwrap_or(newest);
        let last = self.log_end(full).await?;
        let end = match (stored, in_run) {
            (Some(earlier), None) => self.log_end(earlier).await?,
            _ => last.clone(),
        };
        let until_ms = stored.map(|full| end.map_or(0, |part| part.until_ms).max(full.made_at_ms));
        let is_closed = owner.as_ref().is_some_and(|owner| run.number < owner.first_run);
        let fit = if is_closed { Fit::Unknown } else { self.fit(node, run, newest.index, full, last).await? };
        Ok(Survey { owner, newest: Some(newest.clone()), fit, has_full: in_run.is_some(), until_ms })
    }

    /// The last segment in the run of a full backup that is not a fragment. The earlier ones need no check: each leader
    /// resumes from this one, and continues only after an acknowledgement.
    async fn log_end(&self, full: &Full) -> Result<Option<Part>, ShipError> {
        let (Some(run), mut fragments) = (full.run, Vec::new()) else { return Ok(None) };
        // The full backup may be ahead of the log.
        for index in [full.index, 0] {
            while let Some(last) = self.bucket.last_part(run, index, &fragments).await? {
                if !self.bucket.is_fragment(&last).await? {
                    return Ok(Some(last));
                }
                tracing::warn!(
                    object = self.bucket.s3.address.url(&last.object.name),
                    "ignoring an incomplete segment"
                );
                fragments.push(last.object);
            }
        }
        Ok(None)
    }

    /// `index` is that of the newest name of a full backup in the run.
    async fn fit(&self, node: &Node, run: Run, index: u64, full: &Full, last: Option<Part>) -> Result<Fit, ShipError> {
        let applied = *node.system_db.applied_index_watch().borrow();
        if last.as_ref().map_or(0, |part| part.last).max(index) > applied {
            return Ok(Fit::LogDiverged);
        }
        // The digest of a segment depends on the key.
        let has_same_key = self.bucket.has_same_key(&full.object).await?;
        let Some(last) = last.filter(|_| has_same_key) else { return Ok(Fit::Unknown) };
        let Some(entry) = node.system_db.internal().log_chunk(last.last, last.last, 0).await? else {
            return Ok(Fit::Unknown);
        };
        if Part::digest_of(&entry.last_digest, self.bucket.key_id()) != last.digest {
            return Ok(Fit::LogDiverged);
        }
        Ok(match node.system_db.internal().log_chunk(last.last, applied, 0).await? {
            None => Fit::Unknown,
            Some(next) if next.restore_time_ms.is_some() && next.last == last.last => Fit::Restored,
            Some(_) => Fit::Follows(run, last.last),
        })
    }
}

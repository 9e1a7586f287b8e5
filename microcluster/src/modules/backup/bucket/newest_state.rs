//! Describes the newest state in a bucket, for a cluster that is about to displace it.

use std::ops::ControlFlow;

use super::object_names::Full;
use super::{BackupBucket, BucketError};
use crate::db::LogChunk;
use crate::tasks::blocking;

/// The most log segments that are read to find a write of the application.
const SEGMENTS_MAX: usize = 200;

/// The state that a restore without a point in time returns.
#[derive(Debug)]
pub(in crate::modules::backup) struct NewestState {
    /// The full backup that it starts from.
    pub full: Full,
    /// Its time, in milliseconds since 1970.
    pub time_ms: i64,
    /// Whether that point in time selects it.
    pub has_exact_time: bool,
    pub surplus: Surplus,
    /// The index of the last entry that the cluster has from the same log; 0 if that is unknown.
    pub common_index: u64,
}

/// What the bucket's log has and a cluster lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::modules::backup) enum Surplus {
    Nothing,
    /// Only the cluster's own entries, such as heartbeats or changes of users.
    SystemEntries,
    ApplicationWrites,
    /// The logs cannot be compared.
    Unknown,
}

impl BackupBucket {
    /// `last_common` returns the term and the index of the last entry that the cluster has from the log of a term.
    pub(in crate::modules::backup) async fn newest_state(
        &self,
        last_common: impl Fn(u64) -> Option<(u64, u64)>,
    ) -> Result<NewestState, BucketError> {
        let route = match self.route(None).await {
            Err(BucketError::LacksPart { reached, .. }) => {
                self.route(Some(super::object_names::milliseconds(reached))).await?
            }
            route => route?,
        };
        let has_exact_time = match self.route(Some(route.last_ms)).await {
            Ok(by_time) => by_time.full.run == route.full.run && by_time.last_index() == route.last_index(),
            Err(error @ BucketError::S3(_)) => return Err(error),
            Err(_) => false,
        };
        let mut comparison = Comparison { last_common, common: None, surplus: Surplus::Nothing };
        let mut flow = ControlFlow::Continue(());
        for part in route.parts.iter().rev().take(SEGMENTS_MAX) {
            let entries = match self.read_segment(part).await {
                Ok(bytes) => blocking("log segment", move || LogChunk::outline(bytes)).await?,
                Err(error @ BucketError::S3(_)) => return Err(error),
                Err(_) => None,
            };
            flow = entries.map_or(ControlFlow::Break(Surplus::Unknown), |entries| {
                entries.iter().rev().try_for_each(|it| comparison.add(it.term, it.index, it.is_application_write))
            });
            if flow.is_break() {
                break;
            }
        }
        let surplus = match flow {
            ControlFlow::Break(surplus) => surplus,
            ControlFlow::Continue(()) if route.parts.len() > SEGMENTS_MAX => Surplus::Unknown,
            // The full backup may have anything that the cluster lacks.
            ControlFlow::Continue(()) => match self.description(&route.full).await {
                Ok(Some(backup)) if comparison.has(backup.log_term, backup.log_index) => comparison.surplus,
                Err(error @ BucketError::S3(_)) => return Err(error),
                _ => Surplus::Unknown,
            },
        };
        let common_index = comparison.common.map_or(0, |(_, index)| index);
        Ok(NewestState { full: route.full, time_ms: route.last_ms, has_exact_time, surplus, common_index })
    }
}

/// Follows the bucket's log backwards, until an entry decides.
struct Comparison<F> {
    last_common: F,
    /// The result of `last_common` for the newest entry.
    common: Option<(u64, u64)>,
    surplus: Surplus,
}

impl<F: Fn(u64) -> Option<(u64, u64)>> Comparison<F> {
    fn add(&mut self, term: u64, index: u64, is_application_write: bool) -> ControlFlow<Surplus> {
        if self.has(term, index) {
            return ControlFlow::Break(self.surplus);
        }
        self.surplus = Surplus::SystemEntries;
        match self.common {
            None => ControlFlow::Break(Surplus::Unknown),
            Some(_) if is_application_write => ControlFlow::Break(Surplus::ApplicationWrites),
            Some(_) => ControlFlow::Continue(()),
        }
    }

    /// A later term counts too, because the cluster may have kept uncommitted entries at the same indexes.
    fn has(&mut self, term: u64, index: u64) -> bool {
        self.common = self.common.or_else(|| (self.last_common)(term));
        self.common.is_some_and(|(last_term, last_index)| term <= last_term && index <= last_index)
    }
}

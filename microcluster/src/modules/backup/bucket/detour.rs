//! Finds another route to the same state if a restore meets a corrupt object: an earlier full backup of the same log,
//! or a segment that was uploaded again.

use microcluster_client::Timestamp;

use super::encryption::Unreadable;
use super::object_names::timestamp;
use super::point_in_time_selection::Route;
use super::{BackupBucket, BucketError};
use crate::error::chain;
use crate::modules::backup::checksummed_archive::ArchiveError;
use crate::modules::backup::restore_source::SourceError;

impl BucketError {
    /// The address of the object, if its content is the cause, and not the key, the server or the local disk.
    pub(super) fn corrupt_object(&self) -> Option<&String> {
        match self {
            BucketError::Unpack { source: SourceError::Space(_) | SourceError::Copy(_), .. }
            | BucketError::Unpack {
                source: SourceError::Archive(ArchiveError::Format { .. } | ArchiveError::Write(_)),
                ..
            } => None,
            BucketError::Unpack { url, .. } | BucketError::Decrypt { url, source: Unreadable::Corrupt } => Some(url),
            _ => None,
        }
    }
}

impl BackupBucket {
    /// A route to the state of `wanted` without the `corrupt` objects. `cause` is the error of the last one.
    pub(super) async fn detour(
        &self,
        wanted: &Route,
        at_ms: Option<i64>,
        corrupt: &[String],
        cause: &BucketError,
    ) -> Result<Route, BucketError> {
        // Another run can cover the same time with other data, as after a takeover.
        let is_same_log = |route: &Route| wanted.full.run.is_some() && route.full.run == wanted.full.run;
        let reached = match self.route_without(at_ms, corrupt).await {
            Ok(route) if is_same_log(&route) && (at_ms.is_some() || route.last_index() >= wanted.last_index()) => {
                return Ok(route);
            }
            Ok(route) => at_ms.is_none().then(|| timestamp(route.last_ms)),
            Err(BucketError::LacksPart { reached, .. }) => Some(reached),
            Err(BucketError::NotCovered { reached, .. }) => reached,
            Err(BucketError::Empty { .. }) => None,
            Err(error) => return Err(error),
        };
        Err(self.dead_end(cause, reached))
    }

    fn dead_end(&self, cause: &BucketError, reached: Option<Timestamp>) -> BucketError {
        let advice = match reached {
            Some(reached) => format!("the last recoverable time before it is --at {reached}"),
            None => format!("`microctl backup list {self}` shows the other times"),
        };
        BucketError::NoDetour { cause: chain(cause), advice }
    }
}

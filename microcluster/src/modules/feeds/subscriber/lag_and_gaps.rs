//! A subscriber that is too far behind the retained changes, or ahead of the cluster, gets an error instead of a gap.

use super::Follower;
use crate::db::Error;

/// The reason why a subscriber cannot continue.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FollowError {
    /// Some of the next changes are no longer retained.
    #[error(
        "the changes after {after} are no longer retained, the oldest one is {oldest}; read the data again, and \
         resume from its sequence number"
    )]
    TooLate {
        /// The last number that the subscriber has seen.
        after: i64,
        /// The number of the oldest change.
        oldest: i64,
    },
    /// The cluster never issued this number: it was restored from an older backup, or the number comes from another
    /// cluster.
    #[error(
        "the cluster has no change {after}, the newest one is {newest}; read the data again, and resume from its \
         sequence number"
    )]
    NeverGiven {
        /// The last number that the subscriber has seen.
        after: i64,
        /// The number of the newest change.
        newest: i64,
    },
    /// The database is unavailable. The subscriber can resume later.
    #[error(transparent)]
    Database(#[from] Error),
}

impl<T: Send + Sync + 'static> Follower<T> {
    pub(super) async fn read_page(&mut self) -> Result<(), FollowError> {
        let page = self.history.page_behind(&self.database, self.after).await?;
        if page.after > self.after {
            return Err(FollowError::TooLate { after: self.after, oldest: page.after + 1 });
        }
        self.page.extend(page.changes.into_iter().map(|(change, _)| change));
        if self.page.is_empty() {
            // The history was replaced a moment ago, and the reader is about to find out.
            self.changed().await?;
        }
        Ok(())
    }

    /// The reader may be behind this member, and this member behind the one that gave the number. Once it has all that
    /// was acknowledged before this call, it knows the number, if the cluster does.
    pub(super) async fn confirm(&mut self) -> Result<(), FollowError> {
        if self.history.newest(&self.database).await? < self.after {
            self.database.linearize().await?;
            let newest = self.history.newest(&self.database).await?;
            if newest < self.after {
                return Err(FollowError::NeverGiven { after: self.after, newest });
            }
        }
        self.is_given = true;
        Ok(())
    }
}

impl From<FollowError> for crate::error::Error {
    fn from(error: FollowError) -> Self {
        match error {
            FollowError::Database(source) => source.into(),
            gone => Self::new(http::StatusCode::GONE, gone.to_string()),
        }
    }
}

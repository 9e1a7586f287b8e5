//! A subscriber to a history. It reads changes from memory, or from the table if it has fallen behind.

mod lag_and_gaps;

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use futures_util::{Stream, stream};
use tokio::sync::{OwnedSemaphorePermit, watch};

use super::history::History;
use super::ring_buffer::{BufferPosition, Head};
use super::topics::Subscription;
use crate::db::{AsInternal, Authorization, Database, Error};

pub use lag_and_gaps::FollowError;

/// A subscriber to a history, which yields each change once, in order. Returned by [`History::follow`] and
/// [`State::feed`](crate::State::feed). It is unrelated to a Raft follower.
#[doc(alias("Subscriber", "Subscription"))]
pub struct Follower<T> {
    history: History<T>,
    database: Database,
    /// The number of the last change that the caller has.
    after: i64,
    alarm: Alarm<T>,
    /// The changes that follow `after`, if they were read from the table.
    page: VecDeque<Arc<T>>,
    /// The leader has confirmed that the cluster gave the number `after`, and this member will have it soon.
    is_given: bool,
    _place: OwnedSemaphorePermit,
}

/// What wakes a follower.
enum Alarm<T> {
    /// Every change.
    All(watch::Receiver<Head>),
    Topics(Subscription<T>),
}

impl<T> fmt::Debug for Follower<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Follower").field("history", &self.history).field("after", &self.after).finish_non_exhaustive()
    }
}

impl<T: Send + Sync + 'static> Follower<T> {
    /// Without `topics` it follows all changes.
    pub(super) async fn begin(
        history: History<T>,
        database: Database,
        after: i64,
        topics: Option<Vec<String>>,
    ) -> Result<Self, FollowError> {
        let place = Arc::clone(&history.inner().followers).try_acquire_owned();
        let place = place.map_err(|_| Error::Busy { detail: "this member has too many subscribers" })?;
        let alarm = match topics {
            None => Alarm::All(history.inner().ring.subscribe()),
            Some(topics) => Alarm::Topics(Subscription::new(history.clone(), topics)),
        };
        let page = VecDeque::new();
        let mut subscriber = Follower { history, database, after, alarm, page, is_given: false, _place: place };
        while subscriber.page.is_empty() && matches!(subscriber.find().await?, BufferPosition::Behind) {
            subscriber.read_page().await?;
        }
        Ok(subscriber)
    }

    /// Waits for the next change. This method is cancel safe: dropping the future loses no change.
    ///
    /// # Errors
    /// [`FollowError::TooLate`] if the subscriber fell so far behind that changes were deleted. After
    /// [`FollowError::Database`], the next call resumes.
    pub async fn next(&mut self) -> Result<Arc<T>, FollowError> {
        loop {
            if let Some(change) = self.page.pop_front() {
                self.after += 1;
                if self.wants(&change) && !self.history.hides(&change) {
                    return Ok(change);
                }
            } else if let Some(change) = self.next_in_memory().await? {
                return Ok(change);
            } else {
                self.read_page().await?;
            }
        }
    }

    /// Like [`Follower::next`], but returns `None` where that would read the changes of all topics from the table. A
    /// caller that can query its own changes does so from [`Follower::number`] on, and then subscribes again.
    ///
    /// # Errors
    /// Same as [`Follower::next`].
    pub async fn next_in_memory(&mut self) -> Result<Option<Arc<T>>, FollowError> {
        while self.page.is_empty() {
            match self.find().await? {
                BufferPosition::Next(number, change) if self.history.hides(&change) => self.after = number,
                BufferPosition::Next(number, change) => {
                    // Another task has read the change.
                    if let Some(check) =
                        Authorization::current().and_then(|it| self.database.internal().access_check(&it))
                    {
                        check.await?;
                    }
                    self.after = number;
                    return Ok(Some(change));
                }
                BufferPosition::Other(number) => self.after = number,
                BufferPosition::End(_) | BufferPosition::Ahead => self.changed().await?,
                BufferPosition::Behind => break,
            }
        }
        Ok(None)
    }

    /// Returns the number of the last change that [`Follower::next`] returned or, before the first one, the starting
    /// number. For a topic subscriber, it also advances past skipped changes of other topics.
    #[must_use]
    pub fn number(&self) -> i64 {
        self.after
    }

    /// Converts the subscriber into a stream, which terminates after the first error.
    pub fn into_stream(self) -> impl Stream<Item = Result<Arc<T>, FollowError>> + Send {
        stream::unfold(Some(self), |subscriber| async {
            let mut subscriber = subscriber?;
            match subscriber.next().await {
                Ok(change) => Some((Ok(change), Some(subscriber))),
                Err(error) => Some((Err(error), None)),
            }
        })
    }

    /// Finds the next change in memory. Fails if the cluster never gave the subscriber's number.
    async fn find(&mut self) -> Result<BufferPosition<T>, FollowError> {
        loop {
            let ring = &self.history.inner().ring;
            let (head, topics) = match &mut self.alarm {
                Alarm::All(head) => (*head.borrow_and_update(), None),
                Alarm::Topics(subscription) => (ring.head(), Some(subscription.topics.as_slice())),
            };
            match head {
                Head::At(_) => {}
                Head::Closed => return Err(Error::ShuttingDown.into()),
                Head::Unknown => {
                    self.changed().await?;
                    continue;
                }
            }
            let place = ring.after(self.after, topics);
            self.is_given &= matches!(place, BufferPosition::Ahead);
            match place {
                BufferPosition::End(end) => self.after = end,
                BufferPosition::Ahead if !self.is_given => {
                    self.confirm().await?;
                    continue;
                }
                _ => {}
            }
            return Ok(place);
        }
    }

    async fn changed(&mut self) -> Result<(), Error> {
        match &mut self.alarm {
            // The sender lives as long as the history.
            Alarm::All(head) => head.changed().await.map_err(|_| Error::ShuttingDown),
            Alarm::Topics(subscription) => {
                subscription.wake.notified().await;
                Ok(())
            }
        }
    }

    fn wants(&self, change: &T) -> bool {
        let Alarm::Topics(Subscription { topics, .. }) = &self.alarm else { return true };
        self.history.inner().ring.has_topic(change, topics)
    }
}

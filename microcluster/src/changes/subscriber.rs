//! A subscriber to a history. It reads changes from memory, or from the table if it has fallen behind.

mod lag_and_gaps;

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use futures_util::{Stream, stream};
use tokio::sync::{OwnedSemaphorePermit, watch};

use super::history::History;
use super::ring_buffer::{Head, Place};
use super::topics::Subscription;
use crate::db::{Database, Error};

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
    /// The next changes with their numbers, if they are known.
    next: VecDeque<(i64, Arc<T>)>,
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
        let next = VecDeque::new();
        let mut subscriber = Follower { history, database, after, alarm, next, is_given: false, _place: place };
        subscriber.find().await?;
        Ok(subscriber)
    }

    /// Waits for the next change. This method is cancel safe: dropping the future loses no change.
    ///
    /// # Errors
    /// [`FollowError::TooLate`] if the subscriber fell so far behind that changes were deleted. After
    /// [`FollowError::Database`], the next call resumes.
    pub async fn next(&mut self) -> Result<Arc<T>, FollowError> {
        loop {
            if let Some((number, change)) = self.next.pop_front() {
                self.after = number;
                if self.wants(&change) {
                    return Ok(change);
                }
                continue;
            }
            self.find().await?;
            if self.next.is_empty() {
                self.changed().await?;
            }
        }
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

    /// Finds the next changes, if there are any already.
    async fn find(&mut self) -> Result<(), FollowError> {
        while self.next.is_empty() {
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
            self.is_given &= matches!(place, Place::Ahead);
            match place {
                Place::Next(number, change) => self.next.push_back((number, change)),
                Place::End(end) => {
                    self.after = end;
                    break;
                }
                Place::Behind => self.read_page().await?,
                Place::Ahead if self.is_given => break,
                Place::Ahead => self.confirm().await?,
            }
        }
        Ok(())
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
        self.history.inner().ring.topics(change).iter().any(|topic| topics.contains(topic))
    }
}

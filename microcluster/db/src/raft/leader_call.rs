//! Calls the leader, and retries across leader changes until one responds.
//!
//! Writes, linearizable reads and API requests all use this loop. They differ in their transport, and in what is safe
//! to retry.

use std::future::Future;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use super::Status;

/// Something that only the leader can do.
pub trait LeaderCall {
    /// How the leader is reached.
    type Leader;
    /// What the caller gets, be it a result or an error that no other attempt would change.
    type Response;
    /// Why an attempt brought no response.
    type Error;

    /// Pause between two attempts. News of the leadership end it.
    const PAUSE: Duration;

    /// The leader of this status, if the call can go to it.
    fn leader(&self, status: &Status) -> Option<Self::Leader>;

    /// The leader that has the call already. The first attempt then goes to it, whatever the status says.
    fn first_leader(&self) -> Option<Self::Leader> {
        None
    }

    /// The deadline after an [`Attempt::NotDone`], if attempts can extend it.
    fn deadline(&self) -> Option<Instant> {
        None
    }

    /// Asks the leader. `status` shows when another member leads. `maybe_done` says whether an earlier attempt may have
    /// done it.
    fn attempt(
        &mut self,
        leader: Self::Leader,
        status: &mut watch::Receiver<Status>,
        maybe_done: bool,
    ) -> impl Future<Output = Attempt<Self::Response, Self::Error>>;
}

/// How an attempt ended.
#[allow(missing_docs)]
pub enum Attempt<T, E> {
    /// The leader has responded.
    Responded(T),
    /// The leader has not done it.
    NotDone(E),
    /// The leader was lost while it had the call. Other leaders are tried until `deadline`.
    MaybeDone { error: E, deadline: Instant },
}

/// Why no leader has responded.
#[allow(missing_docs)]
pub enum NoResponse<E> {
    /// The time was over. `error` is of the last attempt; `None` if no leader was known.
    Late { maybe_done: bool, error: Option<E> },
    /// The database of this member has stopped.
    ShutDown { maybe_done: bool },
}

/// Makes the call at one leader after the other, until one has responded or the deadline has passed.
pub async fn call_leader<C: LeaderCall>(
    mut call: C,
    mut status: watch::Receiver<Status>,
    mut deadline: Instant,
) -> Result<C::Response, NoResponse<C::Error>> {
    let (mut maybe_done, mut last, mut first) = (false, None, call.first_leader());
    loop {
        let leader_of = |status: &Status| if status.is_shut_down() { None } else { call.leader(status) };
        let mut leader = first.take().or_else(|| leader_of(&status.borrow_and_update()));
        if leader.is_none() {
            let known = status.wait_for(|status| {
                leader = leader_of(status);
                leader.is_some() || status.is_shut_down()
            });
            if timeout_at(deadline, known).await.is_err() {
                return Err(NoResponse::Late { maybe_done, error: last });
            }
        }
        let Some(leader) = leader else { return Err(NoResponse::ShutDown { maybe_done }) };
        match call.attempt(leader, &mut status, maybe_done).await {
            Attempt::Responded(response) => return Ok(response),
            Attempt::NotDone(error) => (last, deadline) = (Some(error), call.deadline().unwrap_or(deadline)),
            Attempt::MaybeDone { error, deadline: later } => {
                (maybe_done, last, deadline) = (true, Some(error), later);
            }
        }
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(NoResponse::Late { maybe_done, error: last });
        }
        let _ = timeout(C::PAUSE.min(left), status.changed()).await;
    }
}

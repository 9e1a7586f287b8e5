//! The timeout of a call: a fixed one, or by default one that restarts whenever a body makes progress.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Either, Full};
use hyper::body::{Body, Frame, SizeHint};

use super::{Client, ConnectionPool, RequestBody};
use crate::Error;
use crate::activity::Activity;

const CHUNK_BYTES: usize = 16 << 10;

tokio::task_local! {
    static CURRENT: Activity;
    /// The member that the call of a client with failover has asked last.
    static MEMBER: Arc<Mutex<Option<Arc<ConnectionPool>>>>;
}

/// A request body that records how the connection accepts it.
struct Chunks {
    rest: Bytes,
    activity: Activity,
}

impl Client {
    /// Limits the total time of every call, overriding [`Client::idle_timeout`] and
    /// [`TIMEOUT_INIT`](crate::TIMEOUT_INIT).
    #[must_use]
    pub fn timeout(&self, timeout: Duration) -> Self {
        Client { timeout: Some(timeout), ..self.clone() }
    }

    /// Sets how long a call may wait without sending or receiving any part of a body, and removes a
    /// [`Client::timeout`]. The default is [`TIMEOUT_DEFAULT`](crate::TIMEOUT_DEFAULT).
    #[must_use]
    pub fn idle_timeout(&self, timeout: Duration) -> Self {
        Client { timeout: None, idle_timeout: timeout, ..self.clone() }
    }

    pub(super) async fn within_timeout<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let (activity, member) = (Activity::default(), Arc::new(Mutex::new(None)));
        let after = tokio::select! {
            biased;
            result = MEMBER.scope(Arc::clone(&member), CURRENT.scope(activity.clone(), call)) => return result,
            after = self.expired(&activity) => after,
        };
        let member = member.lock().unwrap_or_else(PoisonError::into_inner).take();
        Err(Error::Timeout { server: member.as_deref().unwrap_or_else(|| self.current()).server().clone(), after })
    }

    async fn expired(&self, activity: &Activity) -> Duration {
        match self.timeout {
            Some(timeout) => tokio::time::sleep(timeout).await,
            None => activity.none_for(self.idle_timeout).await,
        }
        self.timeout.unwrap_or(self.idle_timeout)
    }
}

/// Restarts the idle timeout of the current call.
pub(super) fn note_progress() {
    CURRENT.try_with(Activity::note).ok();
}

/// Records the member that a timeout of the current call names.
pub(super) fn note_member(member: &Arc<ConnectionPool>) {
    MEMBER.try_with(|noted| *noted.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(member))).ok();
}

/// A body whose progress restarts the idle timeout of the current call.
pub(super) fn request_body(bytes: Bytes) -> RequestBody {
    match CURRENT.try_with(Activity::clone) {
        Ok(activity) if bytes.len() > CHUNK_BYTES => Either::Right(Chunks { rest: bytes, activity }.boxed_unsync()),
        _ => Either::Left(Full::new(bytes)),
    }
}

impl Body for Chunks {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        self.activity.note();
        let length = self.rest.len().min(CHUNK_BYTES);
        Poll::Ready((length > 0).then(|| Ok(Frame::data(self.rest.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_configured_timeout_stops_an_upload_that_makes_progress() {
        let upload = async |pause_seconds| {
            let mut body = request_body(vec![0; 10 * CHUNK_BYTES].into());
            while body.frame().await.is_some() {
                tokio::time::sleep(Duration::from_secs(pause_seconds)).await;
            }
            Ok(())
        };
        let client = Client::unix("unused");
        assert!(client.within_timeout(upload(29)).await.is_ok());
        assert!(client.within_timeout(upload(31)).await.is_err());
        assert!(client.timeout(Duration::from_secs(100)).within_timeout(upload(29)).await.is_err());
    }
}

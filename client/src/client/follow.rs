//! Server-sent events that go on after a lost connection: a feed of a product, from the client's side.

use std::fmt;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use http::header::ACCEPT;
use http::{HeaderName, HeaderValue, Method};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde::de::DeserializeOwned;

use super::{Client, refusal};
use crate::Error;

/// The number of the last event that a client has, also in the head of the answer.
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// A daemon says something every 15 s. After this time without a byte, the connection is dead.
const SILENCE_MAX: Duration = Duration::from_secs(45);
/// Pause before the first new connection. It doubles with each failure.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// A stream of events that connects again by itself: see [`Client::follow`].
pub struct Follow<T> {
    client: Client,
    path: String,
    /// The number of the last event that the caller has.
    number: Option<i64>,
    body: Option<Incoming>,
    received: Received,
    pause: Duration,
    kind: PhantomData<fn() -> T>,
}

impl Client {
    /// Follows a feed, or other server-sent events whose data is JSON: those after a number, or `None` for all that
    /// come after this call. The client's timeout is for each connection until its head is there.
    ///
    /// ```no_run
    /// use microcluster_client::{Change, Client, Error};
    ///
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let mut changes = client.follow::<Change>("/1.0/watch", None).await?;
    /// loop {
    ///     let change = changes.next().await?;
    ///     println!("{} {} {}", change.number, change.table, change.key);
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Status`] with the code 410 if events after that number are not kept any more: read the data again, and
    /// follow from the number that it has. The others when there is no connection.
    pub async fn follow<T: DeserializeOwned>(&self, path: &str, after: Option<i64>) -> Result<Follow<T>, Error> {
        let mut follow = Follow {
            client: self.header(ACCEPT, HeaderValue::from_static("text/event-stream")),
            path: path.to_owned(),
            number: after,
            body: None,
            received: Received::default(),
            pause: PAUSE,
            kind: PhantomData,
        };
        follow.open().await?;
        Ok(follow)
    }
}

impl<T: DeserializeOwned> Follow<T> {
    /// The next event, as soon as there is one: each once, in order. When the connection ends, or the daemon has no
    /// quorum, it connects again and goes on after the last event. Dropping the future loses nothing.
    ///
    /// # Errors
    /// When the daemon refuses, with 410 as in [`Client::follow`], or when an event cannot be understood.
    pub async fn next(&mut self) -> Result<T, Error> {
        loop {
            if let Some(Event { number, data }) = self.received.take() {
                self.number = number.or(self.number);
                if data.is_empty() {
                    continue;
                }
                return serde_json::from_str(&data).map_err(|source| Error::Body {
                    server: self.client.server().clone(),
                    path: self.path.clone(),
                    source,
                });
            }
            if self.received.bytes.len() > self.client.response_limit {
                let (server, limit) = (self.client.server().clone(), self.client.response_limit);
                return Err(Error::TooLarge { server, limit });
            }
            match self.read().await {
                Some(bytes) => {
                    self.pause = PAUSE;
                    self.received.bytes.extend_from_slice(&bytes);
                }
                None => self.open_again().await?,
            }
        }
    }

    /// The number of the last event that [`Follow::next`] has returned; before that, the one to follow from.
    #[must_use]
    pub fn number(&self) -> Option<i64> {
        self.number
    }

    /// What comes next over the connection; `None` when that has ended.
    async fn read(&mut self) -> Option<Bytes> {
        let frame = tokio::time::timeout(SILENCE_MAX, self.body.as_mut()?.frame()).await;
        // What is no data are headers behind it, with which an answer ends.
        let bytes = frame.ok().flatten().and_then(Result::ok).and_then(|frame| frame.into_data().ok());
        if bytes.is_none() {
            self.body = None;
        }
        bytes
    }

    async fn open_again(&mut self) -> Result<(), Error> {
        loop {
            // At random, so that the clients of a daemon do not come back all at once.
            let random = RandomState::new().build_hasher().finish() % 1000;
            tokio::time::sleep(self.pause.mul_f64(0.5 + random as f64 / 2000.0)).await;
            self.pause = (self.pause * 2).min(PAUSE_MAX);
            match self.open().await {
                Err(Error::Status { code: 408 | 429 | 502..=504, retry_after, .. }) => {
                    self.pause = self.pause.max(retry_after.unwrap_or_default()).min(PAUSE_MAX);
                }
                Err(Error::Unreachable { .. } | Error::Interrupted { .. } | Error::Timeout { .. }) => {}
                opened => return opened,
            }
        }
    }

    async fn open(&mut self) -> Result<(), Error> {
        let client = match self.number {
            Some(number) => self.client.header(LAST_EVENT_ID, number.into()),
            None => self.client.clone(),
        };
        let (head, body) = client.query_raw(Method::GET, &self.path, Bytes::new()).await?.into_parts();
        if !head.status.is_success() {
            let body = client.within_timeout(client.read(body)).await?;
            return Err(refusal(head.status, &head.headers, &body));
        }
        let begins_after = head.headers.get(LAST_EVENT_ID).and_then(|number| number.to_str().ok()?.parse().ok());
        self.number = self.number.or(begins_after);
        (self.body, self.received) = (Some(body), Received::default());
        Ok(())
    }
}

impl<T> fmt::Debug for Follow<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Follow").field("path", &self.path).field("number", &self.number).finish_non_exhaustive()
    }
}

/// Bytes of events, of which the last one may not be complete.
#[derive(Debug, Default)]
struct Received {
    bytes: Vec<u8>,
    /// There is no end of an event before this place.
    searched: usize,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Event {
    number: Option<i64>,
    data: String,
}

impl Received {
    /// The next complete event, as the HTML standard has them; lines end with a line feed, perhaps after a carriage
    /// return.
    fn take(&mut self) -> Option<Event> {
        let is_end = |at: &usize| matches!(&self.bytes[*at..], [b'\n', b'\n', ..] | [b'\n', b'\r', b'\n', ..]);
        let Some(end) = (self.searched..self.bytes.len()).find(is_end) else {
            self.searched = self.bytes.len().saturating_sub(2);
            return None;
        };
        let length = end + if self.bytes[end + 1] == b'\n' { 2 } else { 3 };
        let rest = self.bytes.split_off(length);
        let event = std::mem::replace(&mut self.bytes, rest);
        self.searched = 0;
        let mut parsed = Event::default();
        for line in String::from_utf8_lossy(&event).lines() {
            let (field, value) = line.split_once(':').unwrap_or((line, ""));
            let value = value.strip_prefix(' ').unwrap_or(value);
            match field {
                "id" => parsed.number = value.parse().ok(),
                "data" => {
                    if !parsed.data.is_empty() {
                        parsed.data.push('\n');
                    }
                    parsed.data.push_str(value);
                }
                // Comments have no name.
                _ => {}
            }
        }
        Some(parsed)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn events_are_complete_in_whatever_pieces_they_come() {
        let text = b"id: 7\n\n:\n\nid: 8\r\nevent: x\r\ndata: {\"a\":\r\ndata:1}\r\n\r\ndata: \xff\n\ndata: rest";
        for size in 1..text.len() {
            let (mut received, mut events) = (Received::default(), Vec::new());
            for piece in text.chunks(size) {
                received.bytes.extend_from_slice(piece);
                events.extend(std::iter::from_fn(|| received.take()).map(|event| (event.number, event.data)));
            }
            let expected = [(Some(7), ""), (None, ""), (Some(8), "{\"a\":\n1}"), (None, "\u{fffd}")];
            assert_eq!(events, expected.map(|(number, data)| (number, data.to_owned())), "{size}");
        }
    }
}

//! Subscriptions to change feeds: server-sent events that resume after a lost connection.

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use http::header::ACCEPT;
use http::{HeaderName, HeaderValue, Method};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde::de::DeserializeOwned;

use super::{Client, rejection};
use crate::{Backoff, Error};

/// The sequence number of the last event that the client received. Also a response header.
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// After this long without data, the connection is considered dead.
const IDLE_TIMEOUT: Duration = crate::activity::FEED_KEEPALIVE.saturating_mul(3);
const RECONNECT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// An event subscription that reconnects automatically. See [`Client::follow`].
#[doc(alias("Subscription", "Subscriber"))]
pub struct Follow<T> {
    client: Client,
    path: String,
    /// The number of the last event that the caller has.
    number: Option<i64>,
    body: Option<Incoming>,
    received: Received,
    backoff: Backoff,
    kind: PhantomData<fn() -> T>,
}

impl Client {
    /// Subscribes to a change feed, or to other server-sent events with JSON data, starting after the
    /// sequence number `after`. With `None`, only new events are delivered. The client's timeout
    /// applies to each connection until its response headers arrive.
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
    /// [`Error::Status`] with code 410 if the events after `after` are no longer retained: read the
    /// data again and subscribe from its sequence number. Another [`Error`] if the connection fails.
    #[doc(alias("subscribe", "watch", "cdc"))]
    pub async fn follow<T: DeserializeOwned>(&self, path: &str, after: Option<i64>) -> Result<Follow<T>, Error> {
        let mut follow = Follow {
            client: self.header(ACCEPT, HeaderValue::from_static("text/event-stream")),
            path: path.to_owned(),
            number: after,
            body: None,
            received: Received::default(),
            backoff: RECONNECT_BACKOFF,
            kind: PhantomData,
        };
        follow.open().await?;
        Ok(follow)
    }
}

impl<T: DeserializeOwned> Follow<T> {
    /// Waits for the next event. Events are delivered in order, each exactly once. If the connection
    /// closes or the daemon loses quorum, this reconnects and resumes after the last event. This method
    /// is cancel safe.
    ///
    /// # Errors
    /// Fails if the daemon rejects the subscription (410 as for [`Client::follow`]), or if an event
    /// cannot be decoded.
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
                    self.backoff.reset();
                    self.received.bytes.extend_from_slice(&bytes);
                }
                None => self.open_again().await?,
            }
        }
    }

    /// The sequence number of the last event that [`Follow::next`] returned, or the starting position
    /// before the first one.
    #[must_use]
    pub fn number(&self) -> Option<i64> {
        self.number
    }

    /// The next chunk from the connection; `None` once it has closed.
    async fn read(&mut self) -> Option<Bytes> {
        let frame = tokio::time::timeout(IDLE_TIMEOUT, self.body.as_mut()?.frame()).await;
        // A frame that is not data holds the trailers, which end the response.
        let bytes = frame.ok().flatten().and_then(Result::ok).and_then(|frame| frame.into_data().ok());
        if bytes.is_none() {
            self.body = None;
        }
        bytes
    }

    async fn open_again(&mut self) -> Result<(), Error> {
        loop {
            self.backoff.wait().await;
            match self.open().await {
                Err(Error::Status { code: 408 | 429 | 502..=504, retry_after, .. }) => {
                    self.backoff.raise_to(retry_after.unwrap_or_default());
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
            return Err(rejection(head.status, &head.headers, &body));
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
    /// No event ends before this offset.
    searched: usize,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Event {
    number: Option<i64>,
    data: String,
}

impl Received {
    /// Parses the next complete event according to the HTML standard. Lines end with LF or CRLF.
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
mod tests {
    use super::*;

    #[test]
    fn events_are_complete_in_whatever_chunks_they_come() {
        let text = b"id: 7\n\n:\n\nid: 8\r\nevent: x\r\ndata: {\"a\":\r\ndata:1}\r\n\r\ndata: \xff\n\ndata: rest";
        for size in 1..text.len() {
            let (mut received, mut events) = (Received::default(), Vec::new());
            for chunk in text.chunks(size) {
                received.bytes.extend_from_slice(chunk);
                events.extend(std::iter::from_fn(|| received.take()).map(|event| (event.number, event.data)));
            }
            let expected = [(Some(7), ""), (None, ""), (Some(8), "{\"a\":\n1}"), (None, "\u{fffd}")];
            assert_eq!(events, expected.map(|(number, data)| (number, data.to_owned())), "{size}");
        }
    }
}

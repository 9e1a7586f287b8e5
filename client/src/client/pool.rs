//! The connections to one daemon. Slow calls and unread responses never block other calls: streams share no window, and
//! the pool opens another HTTP/2 connection before one runs out of streams.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use http::{Request, Version};
use hyper::body::Body;
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};

use super::transport::{ConnectError, Connector};
use super::{RawResponse, RequestBody};
use crate::activity::{Activity, PING_INTERVAL, PING_TIMEOUT, WINDOW_MAX};
use crate::call_scope::Effect;
use crate::{Error, Server};

const STREAMS_MAX: usize = crate::activity::STREAMS_PER_CONNECTION as usize - 16;
/// A response up to this size arrives in full, and frees its stream, even if nobody reads it.
const STREAM_WINDOW: u32 = 2 << 20;
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct ConnectionPool {
    pub connector: Connector,
    /// Scheme and authority of every request.
    pub origin: String,
    channels: Mutex<Vec<Arc<Channel>>>,
}

/// One HTTP/2 connection, or any number of HTTP/1.1 connections. Each call that waits for a response holds a reference.
#[derive(Debug)]
struct Channel {
    http: legacy::Client<Connector, RequestBody>,
    /// The responses that may still hold their streams. The count never decreases, because a [`RawResponse`] does not
    /// report when it is complete.
    streamed: AtomicUsize,
}

impl ConnectionPool {
    pub fn new(connector: Connector, origin: String) -> Arc<ConnectionPool> {
        Arc::new(ConnectionPool { connector, origin, channels: Mutex::default() })
    }

    pub fn server(&self) -> &Server {
        self.connector.server()
    }

    pub async fn request(&self, request: Request<RequestBody>) -> Result<RawResponse, Error> {
        let (channel, effect) = (self.channel(), Effect::of_call(request.method()));
        let result = channel.http.request(request).await.map_err(|e| self.no_response(e));
        match &result {
            Ok(response) => {
                let is_streamed = response.body().size_hint().upper().is_none_or(|bytes| bytes > STREAM_WINDOW.into());
                if is_streamed && response.version() == Version::HTTP_2 {
                    channel.streamed.fetch_add(1, Ordering::Relaxed);
                }
                effect.responded(response.status());
            }
            Err(error) if !error.outcome_unknown() => effect.withdraw(),
            Err(_) => {}
        }
        result
    }

    fn channel(&self) -> Arc<Channel> {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        let streamed = |channel: &Channel| channel.streamed.load(Ordering::Relaxed);
        // Concurrent calls may all need another channel. The first shares no handshake, which would delay a failover.
        let is_busy = !channels.is_empty();
        // The connection of a dropped channel closes after its last response.
        channels.retain(|channel| streamed(channel) < STREAMS_MAX);
        if let Some(free) = channels.iter().find(|it| Arc::strong_count(it) + streamed(it) <= STREAMS_MAX) {
            return Arc::clone(free);
        }
        let activity = Activity::default();
        let http = legacy::Client::builder(TokioExecutor::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_timer(TokioTimer::new())
            .timer(activity.clone())
            .http2_initial_stream_window_size(STREAM_WINDOW)
            .http2_initial_connection_window_size(WINDOW_MAX)
            .http2_keep_alive_interval(PING_INTERVAL)
            .http2_keep_alive_timeout(PING_TIMEOUT)
            .http2_keep_alive_while_idle(true)
            .build(self.connector.for_channel(activity, is_busy));
        let channel = Arc::new(Channel { http, streamed: AtomicUsize::new(0) });
        channels.push(Arc::clone(&channel));
        channel
    }

    /// Turns an error of the HTTP library into that of the call.
    fn no_response(&self, error: legacy::Error) -> Error {
        let server = self.server().clone();
        let mut source = std::error::Error::source(&error);
        while let Some(cause) = source {
            if let Some(cause) = cause.downcast_ref::<ConnectError>() {
                return cause.to_error(server);
            }
            source = cause.source();
        }
        Error::Interrupted { server, source: error.into() }
    }
}

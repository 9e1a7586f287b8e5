//! Watches over WebSocket, which some clients try first. Each event is one message.

use futures_util::StreamExt as _;
use microcluster::axum::extract::FromRequestParts as _;
use microcluster::axum::extract::ws::{self, Message};
use microcluster::axum::http::header::{ACCEPT, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use microcluster::axum::http::request::Parts;
use microcluster::axum::http::{HeaderValue, StatusCode};
use microcluster::axum::response::{IntoResponse as _, Response};
use microcluster::{ClientAddress, WebSocket, WebSocketUpgrade};

use crate::auth::non_resource_action::NonResourceAction;
use crate::auth::rbac::Action;
use crate::wire::request::Path;

/// The messages of a client are ignored.
const CLIENT_MESSAGE_BYTES_MAX: usize = 64 << 10;

/// A watch that is to become a websocket.
pub(crate) struct Socket {
    upgrade: Upgrade,
    /// The protocol that the client offers. It expects the same in the response.
    protocol: Option<HeaderValue>,
}

enum Upgrade {
    OfDaemon(WebSocketUpgrade),
    /// The connection belongs to a test server, which has a listener of its own.
    Plain(ws::WebSocketUpgrade),
}

impl Socket {
    /// `None` if the request wants something else. Its events are JSON then.
    pub async fn of(parts: &mut Parts) -> Option<Socket> {
        let is_asked = parts.headers.get(UPGRADE).is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(b"websocket"));
        // The application has websockets of its own.
        if !is_asked || parts.extensions.get::<NonResourceAction>().is_some() {
            return None;
        }
        if Action::of(parts, &Path::parse(parts.uri.path())).verb != "watch" {
            return None;
        }
        let upgrade = match parts.extensions.get::<ClientAddress>() {
            None => Upgrade::Plain(ws::WebSocketUpgrade::from_request_parts(parts, &()).await.ok()?),
            Some(_) => Upgrade::OfDaemon(WebSocketUpgrade::from_request_parts(parts, &()).await.ok()?),
        };
        let accepted = parts.headers.get(ACCEPT).and_then(|accepted| accepted.to_str().ok()).unwrap_or_default();
        if accepted.contains("protobuf") {
            parts.headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
        }
        Some(Socket { upgrade, protocol: parts.headers.get(SEC_WEBSOCKET_PROTOCOL).cloned() })
    }

    /// Sends the events of the watch. A rejection stays an ordinary response.
    pub fn send(self, watch: Response) -> Response {
        if watch.status() != StatusCode::OK {
            return watch;
        }
        let deadline = watch.extensions().get::<microcluster::WatchDeadline>().copied();
        let relay = |mut socket: WebSocket| async move {
            let (mut chunks, mut line) = (watch.into_body().into_data_stream(), Vec::new());
            loop {
                let chunk = tokio::select! {
                    chunk = chunks.next() => chunk,
                    // The client only says that it is there, or that it goes.
                    received = socket.recv() => match received {
                        Some(Ok(_)) => continue,
                        _ => return,
                    },
                };
                let Some(Ok(chunk)) = chunk else { return };
                for part in chunk.split_inclusive(|byte| *byte == b'\n') {
                    line.extend_from_slice(part);
                    if let Some(event) = line.strip_suffix(b"\n") {
                        if socket.send(Message::text(String::from_utf8_lossy(event).into_owned())).await.is_err() {
                            return;
                        }
                        line.clear();
                    }
                }
            }
        };
        let mut response = match self.upgrade {
            Upgrade::OfDaemon(upgrade) => {
                upgrade.message_limit(CLIENT_MESSAGE_BYTES_MAX).on_upgrade(relay).into_response()
            }
            Upgrade::Plain(upgrade) => upgrade.on_upgrade(relay),
        };
        if let Some(deadline) = deadline {
            response.extensions_mut().insert(deadline);
        }
        if let Some(protocol) = self.protocol {
            response.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, protocol);
        }
        response
    }
}

//! Streams and WebSockets that stay open while their member changes.

use futures_util::FutureExt;
use http_body_util::BodyExt;
use microcluster_client::Message;

use super::application::Rule;
use super::credentials::{Credential, Listener};
use super::table::{Open, Outcome, Transport, send};
use crate::sdk::users::ENDED;

/// A stream and a WebSocket for each credential.
pub struct OpenRequests(Vec<(String, Open)>);

impl OpenRequests {
    pub async fn new(credentials: &[Credential], listener: &Listener) -> OpenRequests {
        let mut requests = Vec::new();
        for credential in credentials {
            let rule = if credential.owner().is_some() { Rule::Group } else { Rule::Open };
            let caller = credential.owner().unwrap_or_else(|| credential.bearer_alone());
            for transport in [Transport::Stream, Transport::WebSocket] {
                let (outcome, open) = send(&credential.client(listener), rule, transport, String::new()).await;
                assert_eq!(outcome, Outcome::Served(caller.clone()));
                requests.push((caller.clone(), open.unwrap()));
            }
        }
        OpenRequests(requests)
    }

    /// Each WebSocket still writes for its caller, and each stream is open.
    pub async fn assert_working(&mut self, state: &str) {
        for (caller, open) in &mut self.0 {
            match open {
                Open::Stream(response) => assert!(response.frame().now_or_never().is_none(), "{state}: {caller}"),
                Open::WebSocket(socket) => {
                    socket.send(Message::text("open")).await.unwrap();
                    assert_eq!(socket.next().await.unwrap().unwrap(), Message::text(caller.as_str()), "{state}");
                }
            }
        }
    }

    /// The daemon closes them all, although they do not use the database.
    pub async fn assert_closed(self, state: &str) {
        for (caller, open) in self.0 {
            let is_closed = async {
                match open {
                    Open::Stream(response) => {
                        response.collect().await.ok().is_none_or(|rest| rest.to_bytes().is_empty())
                    }
                    Open::WebSocket(mut socket) => !matches!(socket.next().await, Some(Ok(Message::Text(_)))),
                }
            };
            assert_eq!(tokio::time::timeout(ENDED, is_closed).await, Ok(true), "{state}: {caller} is still connected");
        }
    }
}

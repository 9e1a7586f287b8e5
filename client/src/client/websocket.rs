//! WebSocket connections to an application's handlers.

use futures_util::{SinkExt, StreamExt};
use http::header::USER_AGENT;
use http::{HeaderValue, Request};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite;
pub use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;

use super::transport::Stream;
use super::{Client, NOTIFICATION_USER_AGENT, ORDINARY_USER_AGENT, rejection};
use crate::{Error, Server};

/// An open websocket.
///
/// ```no_run
/// use microcluster_client::{Client, Error, Message};
///
/// # async fn example(client: Client) -> Result<(), Error> {
/// let mut socket = client.websocket("/1.0/watch").await?;
/// socket.send(Message::text("hosts")).await?;
/// while let Some(message) = socket.next().await {
///     println!("{:?}", message?);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct WebSocket {
    stream: WebSocketStream<Stream>,
    server: Server,
}

impl Client {
    /// Opens a WebSocket at `path`, which may include a query string, on a dedicated connection. The
    /// client's timeout applies only to the handshake.
    ///
    /// # Errors
    /// [`Error::Status`] if the daemon rejects the request; another [`Error`] if the connection fails.
    pub async fn websocket(&self, path: &str) -> Result<WebSocket, Error> {
        let server = self.server().clone();
        let opened = async {
            let request = self.websocket_request(path)?;
            let stream = self.connect_http1().await?;
            match tokio_tungstenite::client_async(request, stream).await {
                Ok((stream, _)) => Ok(WebSocket { stream, server: server.clone() }),
                Err(tungstenite::Error::Http(response)) => {
                    let (head, body) = response.into_parts();
                    Err(rejection(head.status, &head.headers, &body.unwrap_or_default()))
                }
                Err(e) => Err(interrupted(&server, e)),
            }
        };
        self.within_timeout(opened).await
    }

    fn websocket_request(&self, path: &str) -> Result<Request<()>, Error> {
        let wrong = |source| Error::Request { path: path.into(), source };
        // The library demands the scheme `ws` or `wss`, but uses the open connection.
        let uri = self.uri(path)?.replacen("http", "ws", 1);
        let mut request = uri.into_client_request().map_err(|e| wrong(e.into()))?;
        let agent = if self.notification { NOTIFICATION_USER_AGENT } else { ORDINARY_USER_AGENT };
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static(agent));
        self.put_headers(request.headers_mut());
        Ok(request)
    }
}

impl WebSocket {
    /// Sends a message.
    ///
    /// # Errors
    /// Fails if the connection is closed.
    pub async fn send(&mut self, message: Message) -> Result<(), Error> {
        self.stream.send(message).await.map_err(|e| interrupted(&self.server, e))
    }

    /// Waits for the next message. Returns `None` once the server has closed the WebSocket.
    ///
    /// # Errors
    /// Fails if the connection is lost without a close frame.
    pub async fn next(&mut self) -> Option<Result<Message, Error>> {
        let next = self.stream.next().await?;
        Some(next.map_err(|e| interrupted(&self.server, e)))
    }

    /// Closes the websocket.
    ///
    /// # Errors
    /// Fails if the connection is already closed.
    pub async fn close(mut self) -> Result<(), Error> {
        self.stream.close(None).await.map_err(|e| interrupted(&self.server, e))
    }
}

fn interrupted(server: &Server, error: tungstenite::Error) -> Error {
    Error::Interrupted { server: server.clone(), source: error.into() }
}

//! Clients for the additional servers of a test member.

use bytes::Bytes;
use http::header::HOST;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use microcluster_client::{Address, Client};
use tokio::net::TcpStream;

use super::Member;

impl Member {
    /// The current address of the additional server with this name.
    #[must_use]
    pub fn server_address(&self, server: &str) -> Address {
        let found = self.state().servers().into_iter().find(|(name, _)| name.as_str() == server);
        found.expect("the member must have a server with this name and an address").1
    }

    /// Returns a client without credentials for an additional server that uses TLS.
    #[must_use]
    pub fn server_client(&self, server: &str) -> Client {
        let state = self.state();
        let own = std::fs::read_to_string(state.dir().key_pair(server).certificate).ok();
        let certificate = own.or_else(|| state.cluster_certificate()).unwrap_or_else(|| state.server_certificate_pem());
        self.app().remote_client_with_certificate(self.server_address(server), None, &certificate).expect("a client")
    }

    /// Sends a request to an additional server without TLS, such as `http` of
    /// [`Builder::router`](crate::Builder::router), and returns the whole response. The URI is a path with its query.
    pub async fn send(&self, server: &str, request: Request<impl Into<Bytes>>) -> Response<Bytes> {
        let address = self.server_address(server);
        let mut request = request.map(|body| Full::<Bytes>::new(body.into()));
        request.headers_mut().entry(HOST).or_insert(address.to_string().parse().expect("a header value"));
        let stream = TcpStream::connect(address.socket_addr()).await.expect("the server must listen");
        let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
        let (mut sender, connection) = handshake.await.expect("a connection");
        // The connection closes when this drops the sender.
        let exchange = async move {
            let (head, body) = sender.send_request(request).await.expect("a response").into_parts();
            Response::from_parts(head, body.collect().await.expect("a complete body").to_bytes())
        };
        tokio::join!(exchange, connection).0
    }
}

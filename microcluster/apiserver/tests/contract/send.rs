//! Sends a recorded request.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http_body_util::BodyExt;
use microcluster::Builder;
use microcluster::axum::body::{Bytes, HttpBody as Body};
use microcluster::axum::http::{HeaderMap, Request, StatusCode};
use microcluster::client::{Address, Client, Identity, ServerTrust, client_config, crypto_provider};
use microcluster::db::WriteTimeouts;
use microcluster::testing::Member;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::compare::{pick, plain};

/// Responses of earlier requests, by their labels.
pub type Saved = HashMap<String, Value>;

/// For tests with more work than a busy machine completes within the default timeouts.
pub fn without_write_timeouts(builder: Builder) -> Builder {
    let limit = Duration::from_mins(5);
    builder.write_timeouts(WriteTimeouts::default().execution(limit).idle(limit).queue(limit))
}

/// The API server of one member.
pub struct Api(Client);

impl Api {
    pub fn new(member: &Member, address: Address) -> Api {
        let (identity, trust) = credentials(member);
        Api(Client::tls(address, Some(&identity), &trust).expect("a client"))
    }

    /// A client that has nothing but a token.
    pub fn with_token(member: &Member, address: Address, token: &str) -> Api {
        Api(Api::anonymous(member, address).0.bearer(token))
    }

    /// A client without credentials.
    pub fn anonymous(member: &Member, address: Address) -> Api {
        let trust = std::fs::read_to_string(member.dir().join("cluster.crt")).expect("a file of the member");
        let trust = ServerTrust::pinned_pem(&trust).expect("a certificate");
        Api(Client::tls(address, None, &trust).expect("a client"))
    }

    /// A client with a certificate and its key.
    pub fn with_identity(member: &Member, address: Address, identity: &Identity) -> Api {
        let trust = std::fs::read_to_string(member.dir().join("cluster.crt")).expect("a file of the member");
        let trust = ServerTrust::pinned_pem(&trust).expect("a certificate");
        Api(Client::tls(address, Some(identity), &trust).expect("a client"))
    }

    /// A client with one version of TLS, and with a certificate that it does not parse.
    pub fn with_tls(
        member: &Member,
        address: Address,
        version: &'static SupportedProtocolVersion,
        identity: CertifiedKey,
    ) -> Api {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(member.dir().join("cluster.crt")).expect("PEM")).expect("a root");
        let config = ClientConfig::builder_with_provider(crypto_provider()).with_protocol_versions(&[version]);
        let config = config.expect("a version").with_root_certificates(roots);
        let config = config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
        Api(Client::tls_with_name(address, "cluster.microcluster".try_into().expect("a name"), config))
    }

    /// The same client with another timeout for its requests.
    pub fn with_timeout(self, timeout: Duration) -> Api {
        Api(self.0.timeout(timeout))
    }

    /// Creates an object, and returns it as it is stored.
    pub async fn create(&self, path: &str, object: Value) -> Value {
        let (status, created) = self.call("POST", path, object).await;
        assert_eq!(status, 201, "{path}: {created}");
        created
    }

    /// Sends a request that fails, and checks its status and a part of its message.
    pub async fn expect_failure(&self, method: &str, path: &str, body: Value, (status, words): (u16, &str)) {
        let (actual, reply) = self.call(method, path, body).await;
        let has_words = reply["message"].as_str().is_some_and(|message| message.contains(words));
        assert!(actual == status && has_words, "{method} {path}: not {status} with {words:?}: {actual} {reply}");
    }

    /// The client behind it.
    pub fn client(&self) -> &Client {
        &self.0
    }

    /// Sends an object, and returns the status and the response.
    pub async fn call(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        let (body, json) = (if body.is_null() { String::new() } else { body.to_string() }, "application/json");
        let (status, _, reply) = self.exchange(method, path, [json; 2], body).await;
        (status, serde_json::from_slice(&reply).unwrap_or_default())
    }

    /// Sends bytes of one type and asks for another, and returns the status, the type and the bytes of the response.
    pub async fn exchange(
        &self,
        method: &str,
        path: &str,
        [content_type, accept]: [&str; 2],
        body: impl Into<Bytes>,
    ) -> (u16, String, Bytes) {
        let request = Request::builder().method(method).uri(path);
        let request = request.header("Content-Type", content_type).header("Accept", accept);
        let reply = self.0.forward(request.body(body.into()).expect("a request")).await.expect("an answer");
        let content_type = reply.headers()["content-type"].to_str().expect("a type").to_owned();
        let status = reply.status().as_u16();
        (status, content_type, reply.into_body().collect().await.expect("a whole answer").to_bytes())
    }

    /// The status and the headers of the response.
    pub async fn headers(&self, method: &str, path: &str) -> (u16, HeaderMap) {
        let request = Request::builder().method(method).uri(path).body(Bytes::new()).expect("a request");
        let reply = self.0.forward(request).await.expect("an answer");
        (reply.status().as_u16(), reply.headers().clone())
    }

    /// Sends a request that succeeds, and returns the warnings in the response.
    pub async fn warnings(&self, method: &str, path: &str, content_type: &str, body: String) -> Vec<String> {
        let request = Request::builder().method(method).uri(path).header("Content-Type", content_type);
        let reply = self.0.forward(request.body(body.into()).expect("a request")).await.expect("an answer");
        assert!(reply.status().is_success(), "{}", reply.status());
        let warnings = reply.headers().get_all("warning").iter();
        warnings.map(|warning| warning.to_str().expect("a text").to_owned()).collect()
    }

    /// The response to a GET, while it comes.
    pub async fn follow(&self, path: &str) -> impl Body<Data = Bytes> + Unpin + use<> {
        let request = Request::get(path).body(Bytes::new()).expect("a request");
        self.0.forward(request).await.expect("an answer").into_body()
    }

    /// Sends the request, again if it has to wait for a status, and returns what is compared of the response.
    pub async fn run(&self, request: &Value, saved: &mut Saved) -> Value {
        let deadline = Instant::now() + Duration::from_mins(1);
        let (status, warnings, reply) = loop {
            let (status, warnings, reply) = self.send(request, saved).await;
            if request["until"].as_u64().is_none_or(|until| until == u64::from(status.as_u16())) {
                break (status, warnings, reply);
            }
            assert!(Instant::now() < deadline, "{}: still {status}: {reply:?}", request["path"]);
            tokio::time::sleep(Duration::from_millis(20)).await;
        };
        if let (Some(label), true, Some(reply)) = (request["save"].as_str(), status.is_success(), &reply) {
            saved.insert(label.into(), reply.clone());
        }
        if request["only"] == json!(["status"]) {
            return json!({"status": status.as_u16()});
        }
        let has_fields = request["fields"] == true;
        let reply = reply.map(|reply| plain(&reply, has_fields, ""));
        let reply = match request["only"].as_array() {
            Some(paths) => reply.map(|reply| pick(&reply, paths)),
            None => reply,
        };
        json!({"status": status.as_u16(), "warnings": warnings, "answer": reply})
    }

    async fn send(&self, request: &Value, saved: &Saved) -> (StatusCode, usize, Option<Value>) {
        let text = |field: &str| request[field].as_str().unwrap_or_default();
        let mut built = Request::builder().method(text("method")).uri(quote(&fill(text("path"), saved)));
        let headers = request["headers"].as_object();
        let given = |name: &str| headers.is_some_and(|headers| headers.contains_key(name));
        for (name, value) in headers.into_iter().flatten() {
            built = built.header(name, value.as_str().unwrap_or_default());
        }
        if !given("Accept") {
            built = built.header("Accept", "application/json");
        }
        let body = match &request["body"] {
            Value::Null => String::new(),
            body => {
                if !given("Content-Type") {
                    built = built.header("Content-Type", "application/json");
                }
                let text = body.as_str().map_or_else(|| body.to_string(), Into::into);
                if request["asis"] == true { text } else { fill(&text, saved) }
            }
        };
        let reply = self.0.forward(built.body(Bytes::from(body)).expect("a request")).await.expect("an answer");
        let (status, warnings) = (reply.status(), reply.headers().get_all("warning").iter().count());
        let body = reply.into_body().collect().await.expect("a whole answer").to_bytes();
        let is_watch = text("path").contains("watch=") && !text("path").contains("watch=false");
        let parsed = if is_watch && status.is_success() {
            let lines = body.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
            lines.map(|line| serde_json::from_slice(line).ok()).collect::<Option<Vec<_>>>().map(Value::Array)
        } else {
            serde_json::from_slice(&body).ok()
        };
        (status, warnings, parsed)
    }
}

/// A request whose client has stopped in the middle of the body.
pub struct HalfSent(TlsStream<TcpStream>);

impl HalfSent {
    pub async fn post(address: Address, trust: &ServerTrust, path: &str, token: &str) -> HalfSent {
        HalfSent::post_with(address, trust, path, token, "").await
    }

    /// Returns once the server has accepted the request and waits for its body.
    pub async fn accepted(address: Address, trust: &ServerTrust, path: &str, token: &str) -> HalfSent {
        const CONTINUE: &str = "HTTP/1.1 100 Continue\r\n\r\n";
        let mut sent = HalfSent::post_with(address, trust, path, token, "Expect: 100-continue\r\n").await;
        let mut response = [0; CONTINUE.len()];
        let read = tokio::time::timeout(Duration::from_mins(1), sent.0.read_exact(&mut response));
        read.await.expect("a response in time").expect("a response");
        assert_eq!(String::from_utf8_lossy(&response), CONTINUE);
        sent
    }

    async fn post_with(address: Address, trust: &ServerTrust, path: &str, token: &str, headers: &str) -> HalfSent {
        let mut stream = connect_http1(address, None, trust).await;
        let head = format!("POST {path} HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {token}\r\nContent-Length: 9\r\n");
        stream.write_all(format!("{head}{headers}\r\n{{").as_bytes()).await.expect("a write");
        stream.flush().await.expect("a write");
        HalfSent(stream)
    }

    /// Waits for the response.
    pub async fn status(mut self) -> u16 {
        let mut line = *b"HTTP/1.1 000";
        let read = tokio::time::timeout(Duration::from_mins(1), self.0.read_exact(&mut line));
        read.await.expect("a response in time").expect("a response");
        String::from_utf8_lossy(&line[9..]).parse().expect("a status")
    }
}

/// A member's connection with HTTP/1.1, which has no pings that a busy server could miss.
pub struct Http1(hyper::client::conn::http1::SendRequest<String>);

impl Http1 {
    pub async fn connect(member: &Member, address: Address) -> Http1 {
        let (identity, trust) = credentials(member);
        let stream = connect_http1(address, Some(&identity), &trust).await;
        let handshake = hyper::client::conn::http1::handshake(hyper_util::rt::TokioIo::new(stream));
        let (sender, connection) = handshake.await.expect("a connection");
        tokio::spawn(connection);
        Http1(sender)
    }

    /// Returns the status.
    pub async fn post(&mut self, path: &str, object: Value) -> u16 {
        let request = Request::post(path).header("Host", "a").header("Content-Type", "application/json");
        self.0.ready().await.expect("an open connection");
        let response = self.0.send_request(request.body(object.to_string()).expect("a request")).await;
        let (head, body) = response.expect("a response").into_parts();
        body.collect().await.expect("a whole response");
        head.status.as_u16()
    }
}

fn credentials(member: &Member) -> (Identity, ServerTrust) {
    let read = |name: &str| std::fs::read_to_string(member.dir().join(name)).expect("a file of the member");
    let trust = ServerTrust::pinned_pem(&read("cluster.crt")).expect("a certificate");
    (Identity::new(read("server.crt"), read("server.key")), trust)
}

async fn connect_http1(address: Address, identity: Option<&Identity>, trust: &ServerTrust) -> TlsStream<TcpStream> {
    let mut config = client_config(identity, trust).expect("a configuration");
    config.alpn_protocols.clear();
    let stream = TcpStream::connect(address.to_string()).await.expect("a connection");
    let name = "cluster.microcluster".try_into().expect("a name");
    TlsConnector::from(Arc::new(config)).connect(name, stream).await.expect("a handshake")
}

/// Fills in `{{label.path}}` from an earlier response, and repeats the text in `{{text*N}}`.
fn fill(text: &str, saved: &Saved) -> String {
    let (mut filled, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("{{") {
        let mut end = after.find("}}").expect("two closing brackets");
        // The text can end with a bracket itself.
        while after[end + 2..].starts_with('}') {
            end += 1;
        }
        let inside = &after[..end];
        filled.push_str(before);
        match inside.rsplit_once('*') {
            Some((repeated, count)) => filled.push_str(&repeated.repeat(count.parse().expect("a number"))),
            None => filled.push_str(&value(inside, saved)),
        }
        rest = &after[end + 2..];
    }
    filled + rest
}

fn value(path: &str, saved: &Saved) -> String {
    let (label, pointer) = path.split_once('.').expect("a label and a path");
    let value = saved.get(label).and_then(|reply| reply.pointer(&format!("/{}", pointer.replace('.', "/"))));
    let value = value.unwrap_or_else(|| panic!("{path} was not answered"));
    value.as_str().map_or_else(|| value.to_string(), Into::into)
}

/// Quotes what a URL cannot have. What is quoted already stays.
fn quote(path: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/?&=%:,.-_~+!*;'()".contains(&byte);
    path.bytes().map(|byte| if is_plain(byte) { char::from(byte).into() } else { format!("%{byte:02X}") }).collect()
}

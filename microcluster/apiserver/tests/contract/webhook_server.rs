//! A webhook server on loopback.

use std::convert::Infallible;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use microcluster::axum::body::{Body, to_bytes};
use microcluster::axum::http::{Request, Response};
use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::{RwLock, RwLockWriteGuard};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

/// Gets the path and the request of a review. Gives the response without its uid; a text for a body of nonsense, or
/// null for no response ever.
type Respond = fn(&str, &Value) -> Value;

pub struct WebhookServer {
    url: String,
    bundle: String,
    requests: Arc<Mutex<Vec<(String, Value)>>>,
    gate: Arc<RwLock<()>>,
    tasks: JoinSet<()>,
}

impl WebhookServer {
    /// The certificate is its own authority, as `openssl req -x509` makes it.
    pub async fn start(respond: Respond) -> WebhookServer {
        let key = rcgen::KeyPair::generate().expect("a key");
        let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).expect("a name");
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).expect("a certificate");
        let config = ServerConfig::builder_with_provider(microcluster::client::crypto_provider());
        let config = config.with_safe_default_protocol_versions().expect("versions").with_no_client_auth();
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        let tls =
            TlsAcceptor::from(Arc::new(config.with_single_cert(vec![certificate.der().clone()], key).expect("TLS")));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("https://{}", listener.local_addr().expect("an address"));
        let (requests, mut tasks) = (Arc::<Mutex<Vec<(String, Value)>>>::default(), JoinSet::new());
        let gate = Arc::<RwLock<()>>::default();
        let (log, own_gate) = (requests.clone(), gate.clone());
        let service = service_fn(move |request| reply(request, respond, log.clone(), own_gate.clone()));
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let (tls, service) = (tls.clone(), service.clone());
                connections.spawn(async move {
                    let stream = TokioIo::new(tls.accept(stream).await.ok()?);
                    hyper::server::conn::http1::Builder::new().serve_connection(stream, service).await.ok()
                });
            }
        });
        WebhookServer { url, bundle: STANDARD.encode(certificate.pem()), requests, gate, tasks }
    }

    pub fn client_config(&self, path: &str) -> Value {
        json!({"url": format!("{}{path}", self.url), "caBundle": self.bundle})
    }

    /// The requests to a path so far.
    pub fn requests(&self, path: &str) -> Vec<Value> {
        self.requests.lock().iter().filter(|(called, _)| called == path).map(|(_, request)| request.clone()).collect()
    }

    /// Delays all responses until the guard is dropped.
    pub async fn hold(&self) -> RwLockWriteGuard<'_, ()> {
        self.gate.write().await
    }

    pub async fn stop(&mut self) {
        self.tasks.shutdown().await;
    }
}

async fn reply(
    request: Request<Incoming>,
    respond: Respond,
    log: Arc<Mutex<Vec<(String, Value)>>>,
    gate: Arc<RwLock<()>>,
) -> Result<Response<Body>, Infallible> {
    let path = request.uri().path().to_owned();
    let body = to_bytes(Body::new(request.into_body()), usize::MAX).await.expect("a body");
    let review: Value = serde_json::from_slice(&body).expect("a review");
    log.lock().push((path.clone(), review["request"].clone()));
    drop(gate.read().await);
    let text = match respond(&path, &review["request"]) {
        Value::Null => std::future::pending().await,
        Value::String(nonsense) => nonsense,
        mut response => {
            response["uid"] = response.get("uid").unwrap_or(&review["request"]["uid"]).clone();
            json!({"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response}).to_string()
        }
    };
    Ok(Response::new(text.into()))
}

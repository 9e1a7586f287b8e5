//! The builder's settings for TLS, CORS, disabled groups, the version, post-start hooks and the advertised address.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use microcluster::axum::body::Bytes;
use microcluster::axum::http::Request;
use microcluster::client::{Address, Client, Identity, ServerTrust, client_config};
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster::{Daemon, Error};
use microcluster_apiserver::{ApiServer, ServerVersion};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::ca::{Authority, subject};
use crate::members::{DEFINITIONS, definition};
use crate::send::Api;

async fn start(api: ApiServer) -> (Cluster, Api, Address) {
    let address = address_free();
    let cluster = Cluster::start(1, move |builder| builder.module(api.clone().listen(address.to_string()))).await;
    let api = Api::new(cluster.member(0), address);
    (cluster, api, address)
}

async fn text(api: &Api, path: &str) -> (u16, String) {
    let (status, _, body) = api.exchange("GET", path, ["text/plain", "*/*"], "").await;
    (status, String::from_utf8_lossy(&body).into_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_come_from_files_that_can_change() {
    let dir = TempDir::new().expect("a directory");
    let [clients, certificate, key] = ["clients.crt", "sni.crt", "sni.key"].map(|name| dir.path().join(name));
    let install = |authority: &Authority| {
        let pair = authority.sign(&CertificateParams::new(["*.example.org".to_owned()]).expect("a name"));
        // As `cat` joins two files, if the first lacks its final newline.
        let bundle = Authority::new("other").pem().trim_end().to_owned() + &authority.pem();
        for (path, text) in [(&clients, &*bundle), (&certificate, &pair.cert_pem), (&key, pair.key_pem.expose())] {
            fs::write(path, text).expect("a file");
        }
    };
    let (first, second) = (Authority::new("first"), Authority::new("second"));
    install(&first);
    let (cluster, _, address) = start(ApiServer::new().client_ca(&clients).sni_certificate(&certificate, &key)).await;
    let status = async |identity: Identity| {
        let api = Api::with_identity(cluster.member(0), address, &identity);
        api.call("GET", "/api/v1/namespaces/default/secrets", Value::Null).await.0
    };
    let is_issuer = async |authority: &Authority, name: &'static str| {
        let trust = ServerTrust::Authority { certificate: authority.pem(), name: name.into() };
        let config = client_config(None, &trust).expect("a configuration");
        let client = Client::tls_with_name(address, name.try_into().expect("a name"), config);
        client.forward(Request::get("/livez").body(Bytes::new()).expect("a request")).await.map(drop)
    };
    assert_eq!(status(first.intermediate("inner").sign(&subject("ann", "admins"))).await, 200);
    assert_eq!(status(first.sign(&subject("bob", "staff"))).await, 403);
    let (mut expired, mut of_server) = (subject("ann", "admins"), subject("ann", "admins"));
    expired.not_after = rcgen::date_time_ymd(2001, 1, 1);
    of_server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    for identity in [first.sign(&expired), first.sign(&of_server), second.sign(&subject("ann", "admins"))] {
        assert_eq!(status(identity).await, 401);
    }
    is_issuer(&first, "api.example.org").await.expect("the SNI certificate");

    install(&second);
    eventually("the new SNI certificate is in use", async || is_issuer(&second, "api.example.org").await).await;
    eventually("the new client CA is in use", async || {
        Some(status(second.sign(&subject("ann", "admins"))).await).filter(|status| *status != 200).map_or(Ok(()), Err)
    })
    .await;
    let former = Api::with_identity(cluster.member(0), address, &first.sign(&subject("ann", "admins")));
    former.expect_failure("GET", "/api/v1/namespaces", Value::Null, (401, "or registered it, it was revoked")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_supplied_listener_has_the_stream_limit_and_requires_tls_1_3() {
    let socket = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = Address::from(socket.local_addr().expect("an address"));
    let api = ApiServer::new().listener(socket).http2_streams_max(7);
    let cluster = Cluster::start(1, move |builder| builder.module(api.clone())).await;
    let member = cluster.member(0);
    assert_eq!(member.server_address("apiserver"), address);
    for (version, is_accepted) in [(&rustls::version::TLS13, true), (&rustls::version::TLS12, false)] {
        let api = Api::with_tls(member, address, version, Authority::new("a").sign_version_1(&subject("ann", "x")));
        assert_eq!(api.client().forward(Request::new(Bytes::new())).await.is_ok(), is_accepted);
    }

    let trust = ServerTrust::pinned_pem(&member.state().cluster_certificate().expect("a member")).expect("PEM");
    let connector = TlsConnector::from(Arc::new(client_config(None, &trust).expect("a configuration")));
    let tcp = TcpStream::connect(address.socket_addr()).await.expect("a connection");
    let mut stream = connector.connect(address.ip().into(), tcp).await.expect("a handshake");
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.expect("the preface");
    let mut head = [0; 9];
    stream.read_exact(&mut head).await.expect("a frame");
    let mut settings = vec![0; head[2].into()];
    stream.read_exact(&mut settings).await.expect("the settings");
    // Setting 3 is MAX_CONCURRENT_STREAMS.
    assert!(settings.chunks(6).any(|setting| setting == [0, 3, 0, 0, 0, 7]), "{settings:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_server_describes_itself() {
    let (cluster, api, address) = start(ApiServer::new()).await;
    let addresses = |address: &str| json!([{"clientCIDR": "0.0.0.0/0", "serverAddress": address}]);
    assert_eq!(
        api.call("GET", "/api", Value::Null).await.1["serverAddressByClientCIDRs"],
        addresses(&address.to_string())
    );
    let (status, metrics) = text(&api, "/metrics").await;
    assert!(status == 200 && metrics.contains("\napiserver_request_total{"), "{status}: {metrics}");
    drop(cluster);

    let version = ServerVersion::new("2.4.0").commit("9fceb02");
    let (cluster, api, address) = start(ApiServer::new().version(version).advertise("api.example.org:443")).await;
    assert_eq!(
        api.call("GET", "/api", Value::Null).await.1["serverAddressByClientCIDRs"],
        addresses("api.example.org:443")
    );
    let anonymous = Api::anonymous(cluster.member(0), address);
    let version = anonymous.call("GET", "/version", Value::Null).await.1;
    assert_eq!(["minor", "gitVersion", "gitCommit"].map(|field| &version[field]), ["4", "v2.4.0", "9fceb02"]);
    assert_eq!([text(&anonymous, "/metrics").await.0, text(&anonymous, "/api").await.0], [403; 2]);
    assert_eq!(text(&Api::with_token(cluster.member(0), address, "wrong"), "/version").await.0, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn disabled_resources_are_gone_but_the_applications_kinds_stay() {
    let api = ApiServer::new().definition(definition("notes", "Note"));
    let names = ["secrets", "apiextensions.k8s.io", "tokenreviews.authentication.k8s.io"];
    let (_cluster, api, _) = start(names.into_iter().fold(api, ApiServer::disable)).await;
    for (path, status) in [
        ("/apis/notes.example/v1/notes", 200),
        ("/api/v1/configmaps", 200),
        ("/api/v1/secrets", 404),
        (DEFINITIONS, 404),
        ("/apis/apiextensions.k8s.io/v1", 404),
    ] {
        assert_eq!(text(&api, path).await.0, status, "{path}");
    }
    assert_eq!(api.call("POST", "/apis/authentication.k8s.io/v1/tokenreviews", json!({})).await.0, 404);
    for (path, kept, gone) in [
        ("/apis", "notes.example", "apiextensions"),
        ("/api/v1", "configmaps", "secrets"),
        ("/apis/authentication.k8s.io/v1", "selfsubjectreviews", "tokenreviews"),
        ("/openapi/v2", "/api/v1/configmaps", "/api/v1/secrets"),
    ] {
        let document = text(&api, path).await.1;
        assert!(document.contains(kept) && !document.contains(gone), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_ready_once_its_post_start_hooks_have_succeeded() {
    let can_succeed = Arc::new(AtomicBool::new(false));
    let flag = can_succeed.clone();
    let hook =
        move |_| std::future::ready(flag.load(Ordering::SeqCst).then_some(()).ok_or(Error::unavailable("no zones")));
    let (_cluster, api, _) = start(ApiServer::new().post_start_hook("seed", hook)).await;
    let shows = async |path: &str, status: u16, line: &str| {
        eventually(line, async || match text(&api, path).await {
            (actual, body) if actual == status && body.contains(line) => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
    };
    shows("/readyz", 500, "[-]poststarthook/seed failed: no zones").await;
    can_succeed.store(true, Ordering::SeqCst);
    shows("/readyz?verbose", 200, "[+]poststarthook/seed ok").await;
    shows("/readyz/poststarthook/seed", 200, "ok").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn browsers_get_cors_headers_for_preflights_and_errors() {
    let (cluster, _, address) = start(ApiServer::new().cors_origin("https://ui.example.org")).await;
    let browser = Api::anonymous(cluster.member(0), address);
    let send = async |method: &str, origin: &str| {
        let request = Request::builder().method(method).uri("/api/v1/secrets").header("origin", origin);
        let request = request.header("access-control-request-method", "PATCH");
        let request = request.header("access-control-request-headers", "authorization").body(Bytes::new());
        let response = browser.client().forward(request.expect("a request")).await.expect("a response");
        let header = |name| response.headers().get(format!("access-control-allow-{name}"));
        let granted = ["origin", "methods", "headers"].into_iter().filter_map(header);
        let granted: Vec<&str> = granted.map(|value| value.to_str().expect("a text")).collect();
        format!("{} {}", response.status().as_u16(), granted.join(" "))
    };
    assert_eq!(send("OPTIONS", "https://ui.example.org").await, "204 https://ui.example.org PATCH authorization");
    assert_eq!(send("GET", "https://ui.example.org").await, "403 https://ui.example.org");
    assert_eq!(send("OPTIONS", "https://other.example.org").await, "204 ");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_setting_stops_the_start() {
    let dir = TempDir::new().expect("a directory");
    let (api, missing) = (|| ApiServer::new().listen(address_free().to_string()), dir.path().join("missing.pem"));
    let (other, ..) = start(ApiServer::new()).await;
    for (api, expected) in [
        (api().client_ca(other.member(0).dir().join("trust.pem")), "built-in CA, which is only for servers"),
        (api().client_ca(&missing), "cannot use the client CA file"),
        (api().sni_certificate(&missing, &missing), "missing.pem"),
        (api().cors_origin("ui.example.org"), "not a valid origin"),
        (api().http2_streams_max(0), "at least one HTTP/2 stream"),
        (api().audience(""), "audience of the API server is empty"),
        (api().disable("secret"), "cannot disable \"secret\""),
        (api().version(ServerVersion::new("2")), "MAJOR.MINOR.PATCH"),
        (api().advertise("api.example.org"), "HOST:PORT"),
        (api().post_start_hook("a b", |_| async { Ok(()) }), "not a valid check name"),
    ] {
        let started = Daemon::builder(dir.path().join("state")).module(api).start().await;
        let error = started.expect_err(expected);
        let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| (*error).source());
        let message = causes.map(ToString::to_string).collect::<Vec<_>>().join(": ");
        assert!(message.contains(expected), "{message}");
    }
}

//! Servers without TLS: on loopback, or elsewhere if the operator allows it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster_tests::reserved_port;
use microcluster::axum::{Router, routing};
use microcluster::client::ServerConfig;
use microcluster::testing::{Cluster, address_free};
use microcluster::{
    Access, Builder, Caller, Daemon, Endpoint, Error, Json, List, Page, Resources, Result, Server, State, action,
};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tower_http::cors::CorsLayer;

#[derive(Serialize, Deserialize)]
struct Host {
    name: String,
    zone: String,
}

async fn hosts_list(state: State, list: List) -> Result<Json<Page<Host>>> {
    list.page(&state, "SELECT name, zone FROM hosts", "name").await
}

async fn caller_show(caller: Caller) -> Json<String> {
    Json(format!("{caller:?}"))
}

fn product(builder: Builder, address: &str) -> Builder {
    let rejected = Access::check(|_, caller| async move {
        match caller {
            Caller::Anonymous => Err(Error::forbidden("without a certificate")),
            _ => Ok(()),
        }
    });
    let resources = Resources::at("")
        .endpoint(Endpoint::new("hosts").get(action(hosts_list).access(Access::Open)))
        .endpoint(Endpoint::new("caller").get(action(caller_show).access(Access::Open)))
        .endpoint(Endpoint::new("checked").get(action(caller_show).access(rejected)));
    builder
        .schema(["CREATE TABLE hosts (name TEXT PRIMARY KEY, zone TEXT)"])
        .server("plain", Server::listen(address).without_tls().resources(resources))
}

/// The response to a GET over a connection without TLS.
async fn get(address: &str, path: &str) -> String {
    send(address, &format!("GET {path} HTTP/1.1\r\nHost: {address}")).await
}

async fn send(address: &str, head: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("{head}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test]
async fn a_server_without_tls_responds_on_loopback() {
    let address = address_free().to_string();
    let (own, is_described) = (address.clone(), Arc::new(AtomicBool::new(false)));
    let cluster = Cluster::start(1, move |builder| {
        assert!(!is_described.swap(true, Ordering::Relaxed), "one member has the address");
        product(builder, &own)
    });
    let cluster = cluster.await;
    let database = cluster.member(0).state().database().unwrap();
    database.execute("INSERT INTO hosts VALUES ('h1', 'east'), ('h2', 'east'), ('h3', 'west')", ()).await.unwrap();
    let page = get(&address, "/hosts?zone=east&limit=1").await;
    assert!(page.starts_with("HTTP/1.1 200"), "{page}");
    assert!(
        page.contains(r#""items":[{"name":"h1","zone":"east"}],"next":"/hosts?zone=east&limit=1&after=h1""#),
        "{page}"
    );
    let unknown = get(&address, "/hosts?colour=red").await;
    assert!(unknown.starts_with("HTTP/1.1 400") && unknown.contains("it has name, zone"), "{unknown}");
    assert!(get(&address, "/caller").await.contains("Anonymous"));
    assert!(get(&address, "/checked").await.starts_with("HTTP/1.1 403"));

    let beyond = ServerConfig { address: format!("0.0.0.0:{}", reserved_port()).parse().unwrap() };
    let moved = BTreeMap::from([("plain".parse().unwrap(), beyond)]);
    let rejected = cluster.member(0).client().set_daemon_servers(&moved).await.unwrap_err().to_string();
    assert!(rejected.contains("--allow-plain-http"), "{rejected}");
    assert!(get(&address, "/caller").await.starts_with("HTTP/1.1 200"), "the server stays where it was");
}

#[tokio::test]
async fn a_server_without_tls_beyond_loopback_needs_the_operator() {
    let dir = tempfile::tempdir().unwrap();
    let address = format!("0.0.0.0:{}", reserved_port());
    let daemon = || product(Daemon::builder(dir.path()), &address);
    let rejected = daemon().start().await.map(drop).unwrap_err().to_string();
    assert!(
        rejected.contains("server plain cannot listen on 0.0.0.0") && rejected.contains("127.0.0.1:"),
        "{rejected}"
    );
    let handle = daemon().allow_plain_http(true).start().await.unwrap();
    handle.shutdown().await;
    handle.wait().await.unwrap();
}

#[tokio::test]
async fn a_server_can_reject_foreign_pages_and_hosts() {
    let resources = Resources::at("").access(Access::Open).endpoint(Endpoint::new("").post(caller_show));
    let server = |address: &str| Server::listen(address).without_tls().resources(resources.clone());
    let strict = address_free().to_string();
    let guarded = server(&strict)
        .reject_foreign_origins()
        .allowed_host("app.example")
        .allowed_host("proxy.example:443")
        .cors_origin("https://ui.example");
    let _cluster = Cluster::start(1, move |it| it.server("a", guarded.clone())).await;
    for (host, header, status) in [
        ("[::1]:80", "accept: */*", "200"),
        ("APP.example:80", "accept: */*", "200"),
        ("localhost:80", "origin: http://localhost:80", "200"),
        ("127.0.0.1:80", "origin: https://app.example", "200"),
        ("127.0.0.1:80", "origin: https://ui.example", "200"),
        ("127.0.0.1:80", "origin: http://127.0.0.1:81", "403"),
        ("127.0.0.1:80", "origin: https://app.example:81", "403"),
        ("127.0.0.1:80", "origin: null", "403"),
        ("127.0.0.1:80", "sec-fetch-site: cross-site", "403"),
        ("127.0.0.1:80", "origin: https://proxy.example", "200"),
        ("127.0.0.1:80", "origin: http://proxy.example", "403"),
        ("127.0.0.1:80", "origin: null\r\nsec-fetch-site: same-origin", "200"),
        ("127.0.0.1:80", "sec-fetch-site: cross-site\r\nreferer: https://ui.example/a/b", "200"),
        ("127.0.0.1:80", "sec-fetch-site: cross-site\r\nreferer: https://ui.example.org/", "403"),
        ("127.0.0.1:80", "origin: null\r\nreferer: https://ui.example/", "403"),
        ("127.0.0.1:80", "origin: http://other.example\r\nx-forwarded-host: other.example", "403"),
        ("ui.example", "origin: https://ui.example", "200"),
        ("other.example:80", "sec-fetch-site: same-origin", "403"),
        ("other.example:80", "origin: http://other.example:80", "403"),
    ] {
        let head = format!("POST / HTTP/1.1\r\nhost: {host}\r\n{header}");
        assert_eq!(&send(&strict, &head).await[9..12], status, "{head}");
    }
    let dir = tempfile::tempdir().unwrap();
    let invalid = Daemon::builder(dir.path()).server("a", server("").allowed_host("https://app.example"));
    let error = invalid.start().await.map(drop).unwrap_err().to_string();
    assert!(error.contains("not a valid host"), "{error}");
}

#[tokio::test]
async fn a_router_rejects_the_writes_of_other_sites_unless_it_names_them() {
    let address = address_free().to_string();
    let own = address.clone();
    let route = || routing::get(async || ()).post(async || ());
    let router = Router::new().route("/", route()).route("/layered", route().layer(CorsLayer::permissive()));
    let _cluster = Cluster::start(1, move |builder| {
        builder.router_with(&own, router.clone(), |server| {
            server.cors_origin("https://ui.example").cors_origin("tauri://localhost")
        })
    })
    .await;
    let ask = async |request: &str, headers: &str| {
        send(&address, &format!("{request} HTTP/1.1\r\nhost: app.example\r\n{headers}")).await
    };
    let preflight = |headers: &str| {
        let asked = format!("access-control-request-method: POST\r\naccess-control-request-headers: {headers}");
        format!("origin: http://other.example\r\n{asked}")
    };
    for (request, headers, status) in [
        ("POST /", "accept: */*", "200"),
        ("POST /", "origin: http://app.example", "200"),
        ("POST /", "origin: https://proxy.example\r\nsec-fetch-site: same-origin", "200"),
        ("POST /", "origin: https://ui.example", "200"),
        ("OPTIONS /", "origin: https://ui.example\r\naccess-control-request-method: POST", "204"),
        ("POST /", "origin: https://other.example", "403"),
        ("POST /", "origin: null", "403"),
        ("POST /", "origin: tauri://localhost", "200"),
        ("POST /", "origin: capacitor://localhost", "403"),
        ("POST /", "origin: https://site.example\r\nx-forwarded-host: site.example", "200"),
        ("POST /", "origin: http://site.example:81\r\nx-forwarded-host: site.example:81, inner.example", "200"),
        ("GET /", "origin: https://site.example\r\nx-forwarded-host: site.example\r\nupgrade: websocket", "200"),
        ("POST /", "origin: http://site.example:81\r\nx-forwarded-host: site.example", "403"),
        ("POST /", "origin: https://a.example\r\nx-forwarded-host: a.example\r\nsec-fetch-site: cross-site", "403"),
        ("OPTIONS /layered", &*preflight("content-type"), "200"),
        ("OPTIONS /layered", &*preflight("content-type,x-forwarded-host"), "403"),
        ("POST /layered", "origin: https://other.example", "403"),
        ("GET /", "origin: https://other.example\r\nupgrade: websocket", "403"),
        ("GET /", "origin: https://other.example", "200"),
    ] {
        assert_eq!(&ask(request, headers).await[9..12], status, "{request} {headers}");
    }
    let rejected = ask("POST /", "origin: http://site.example").await;
    for part in ["site.example", "app.example", "Host $http_host", "X-Forwarded-Host", "--server-origin http="] {
        assert!(rejected.contains(part), "{part}: {rejected}");
    }
    let layered = ask("POST /layered", "origin: https://ui.example").await;
    assert_eq!(layered.matches("access-control-allow-origin").count(), 1, "{layered}");
}

//! Additional servers on wildcard addresses, before `init`, in `servers list`, and on a member that was away.

use std::net::TcpListener;

use cluster_tests::{finished, microctl_command, reserved_port, self_signed};
use http::StatusCode;
use microcluster::axum::routing::any;
use microcluster::axum::{Router, serve};
use microcluster::testing::{Cluster, eventually};
use microcluster::{Endpoint, Resources, Server, action};
use microcluster_client::{Address, Fingerprint, RenewedCertificate};
use serde_json::{Value, json};

use super::{curl_accepts, distinct_addresses, file, microctl, openssl_accepts, server, set};

#[tokio::test]
async fn a_server_on_the_wildcard_address_is_valid_for_the_member_and_for_loopback() {
    let [dedicated, fallback] = [(); 2].map(|()| format!("0.0.0.0:{}", reserved_port()).parse::<Address>().unwrap());
    let cluster = Cluster::start(1, move |builder| {
        builder.server("api", server(dedicated).dedicated_certificate()).server("web", server(fallback))
    })
    .await;
    let member = cluster.member(0);
    for (address, trusted) in [(dedicated, "certificates/api.crt"), (fallback, "cluster.crt")] {
        for host in [member.address().ip().to_string().as_str(), "127.0.0.1", "localhost"] {
            assert!(
                curl_accepts(format!("{host}:{}", address.port()), &file(member, trusted)).await,
                "{trusted}: {host}"
            );
        }
    }
    assert_eq!(microctl(member, "servers list").await.stderr, "");
}

#[tokio::test]
async fn a_server_whose_port_is_taken_is_moved_before_a_bootstrap_and_before_a_join() {
    let [taken, first, second] = distinct_addresses();
    let _other_process = TcpListener::bind(taken.socket_addr()).unwrap();
    let mut cluster =
        Cluster::start(0, move |builder| builder.server("api", server(taken).dedicated_certificate())).await;
    let mut how = "--bootstrap".to_owned();
    for (address, next) in [(first, "n2"), (second, "n3")] {
        let member = cluster.add_uninitialised().await;
        let init = format!("init {} {} {how}", member.name(), member.address());
        let rejected = microctl(member, &init).await.failed();
        assert!(rejected.contains("microctl servers set api=IP:PORT"), "{rejected}");
        for (setting, reason) in [(format!("api={taken}"), "in use"), (format!("apj={address}"), "this daemon has api")]
        {
            let rejected = microctl(member, &format!("servers set {setting}")).await.failed();
            assert!(rejected.contains(reason), "{rejected}");
        }
        microctl(member, &format!("servers set api={address}")).await.done();
        for command in [init.as_str(), "waitready"] {
            member.stop().await;
            member.start().await;
            microctl(member, command).await.done();
            assert!(curl_accepts(address, &file(member, "certificates/api.crt")).await);
        }
        assert!(!member.dir().join("servers.yaml").exists());
        how = format!("--token {}", microctl(member, &format!("tokens add {next}")).await.done().trim());
    }
}

#[tokio::test]
async fn a_removed_member_keeps_the_addresses_of_its_servers() {
    let [address] = distinct_addresses();
    let api = || {
        let hello = Endpoint::new("hello").get(action(async || "hello"));
        Server::without_address().resources(Resources::at("").endpoint(hello))
    };
    let cluster = Cluster::start(2, move |builder| builder.server("api", api())).await;
    let (first, second) = (cluster.member(0), cluster.member(1));
    microctl(second, &format!("servers set api={address}")).await.done();
    microctl(first, "cluster remove n2 --keep-rows").await.done();
    let token = microctl(first, "tokens add n2").await.done();
    microctl(second, &format!("init n2 {} --token {}", second.address(), token.trim())).await.done();
    assert!(microctl(second, "servers list").await.done().contains(&address.to_string()));
}

#[tokio::test]
async fn pre_init_servers_are_verified_moved_and_renewed_without_a_cluster() {
    let [core, api, web, api_moved, web_moved] = distinct_addresses();
    let mut cluster = Cluster::start(0, move |builder| {
        let builder = builder.pre_init_listen(core.to_string()).server("web", server(web).pre_init(true));
        builder.server("api", server(api).pre_init(true).dedicated_certificate())
    })
    .await;
    let member = cluster.add_uninitialised().await;
    for (name, certificate, trusted, from, to) in
        [("api", "api", "certificates/api.crt", api, api_moved), ("web", "server", "server.crt", web, web_moved)]
    {
        assert!(curl_accepts(from, &file(member, trusted)).await, "{name}");
        let (moved, renew) =
            (microctl(member, &format!("servers set {name}={to}")).await, format!("certificates renew {certificate}"));
        assert!(moved.stderr.contains(&renew), "{moved:?}");
        microctl(member, &renew).await.done();
        assert!(curl_accepts(to, &file(member, trusted)).await, "{name}");
        assert!(curl_accepts(core, &file(member, "server.crt")).await);
    }
    let dedicated = file(member, "certificates/api.crt");
    microctl(member, &format!("init n1 {} --bootstrap", member.address())).await.done();
    assert!(curl_accepts(api_moved, &dedicated).await && curl_accepts(web_moved, &file(member, "cluster.crt")).await);
}

#[tokio::test]
async fn the_list_shows_each_certificate_and_its_expiry() {
    let [a, b, c, d, moved] = distinct_addresses();
    let cluster = Cluster::start(1, move |builder| {
        let builder = builder.server("a", server(a).dedicated_certificate()).server("b", server(b));
        builder.server("c", server(c)).server("d", server(d).without_tls())
    })
    .await;
    let member = cluster.member(0);
    set(member, "c", &self_signed("c.example")).await;
    let json: Value = serde_json::from_str(&microctl(member, "servers list -f json").await.done()).unwrap();
    let table = microctl(member, "servers list").await.done();
    for (name, kind, path) in [
        ("a", "dedicated", "certificates/a.crt"),
        ("b", "cluster (fallback)", "cluster.crt"),
        ("c", "custom", "certificates/c.crt"),
    ] {
        assert_eq!(json[name]["fingerprint"], Fingerprint::of_pem(&file(member, path)).unwrap().to_string());
        let row = table.lines().find(|row| row.contains(json[name]["address"].as_str().unwrap())).unwrap();
        assert!(row.contains(kind) && row.contains(json[name]["expires_at"].as_str().unwrap()), "{table}");
    }
    assert!(table.contains("none (no TLS)"), "{table}");
    assert_eq!(microctl(member, "servers list -f csv").await.done(), format!("a,{a}\nb,{b}\nc,{c}\nd,{d}\n"));
    for (name, advice) in
        [("b", "certificates renew cluster"), ("c", "certificates unset c"), ("d", "does not use TLS")]
    {
        let rejected = microctl(member, &format!("certificates renew {name}")).await.failed();
        assert!(rejected.contains(advice), "{rejected}");
    }
    microctl(member, &format!("servers set a={moved}")).await.done();
    assert_eq!(member.client().daemon_config().await.unwrap().servers.len(), 1, "the others follow their defaults");
}

#[tokio::test]
async fn a_renewal_keeps_added_names_and_replaces_lost_files() {
    let [api] = distinct_addresses();
    let cluster = Cluster::start(1, move |builder| builder.server("api", server(api).dedicated_certificate())).await;
    let member = cluster.member(0);
    microctl(member, "certificates renew api --cert-names api.example").await.done();
    for name in ["api.crt", "api.key"] {
        std::fs::remove_file(member.dir().join("certificates").join(name)).unwrap();
    }
    assert!(microctl(member, "servers list").await.stderr.contains("certificates renew api"));
    microctl(member, "certificates renew api").await.done();
    assert!(openssl_accepts(api, "-verify_hostname api.example", &file(member, "certificates/api.crt")).await);
}

#[tokio::test]
async fn a_member_that_was_down_drops_a_certificate_that_was_unset() {
    let addresses: [Address; 3] = distinct_addresses();
    let mut cluster =
        Cluster::start_each(3, move |index, builder| builder.server("web", server(addresses[index]))).await;
    microctl(cluster.member(0), "certificates renew cluster").await.done();
    set(cluster.member(0), "web", &self_signed("web.example")).await;
    cluster.member_mut(2).stop().await;
    microctl(cluster.member(0), "certificates unset web").await.done();
    cluster.member_mut(2).start().await;
    let trusted = file(cluster.member(0), "cluster.crt");
    eventually("the member has caught up", async || {
        curl_accepts(addresses[2], &trusted).await.then_some(()).ok_or("it presents the custom certificate")
    })
    .await;
    assert!(!cluster.member(2).dir().join("certificates/web.key").exists());
}

#[tokio::test]
async fn a_renewal_names_the_members_whose_servers_it_may_have_missed() {
    let mut cluster = Cluster::start(2, |builder| builder.voters(1)).await;
    cluster.member_mut(1).stop().await;
    let renewed = microctl(cluster.member(0), "certificates renew cluster --cert-names db.example").await;
    assert!(renewed.stderr.contains("may lack the addresses of additional servers on n2."), "{renewed:?}");
    renewed.done();
}

#[tokio::test]
async fn a_change_succeeds_with_a_warning_if_the_check_after_it_fails() {
    let fingerprint = Fingerprint::of_der(b"certificate");
    let renewed = RenewedCertificate::new(String::new(), fingerprint, fingerprint, Vec::new());
    let success = json!({"type": "sync", "status": "Success", "status_code": 200, "metadata": renewed}).to_string();
    let failure = json!({"type": "error", "error_code": 500, "error": "on purpose"}).to_string();
    let routes = Router::new()
        .route("/core/1.0/cluster/certificates/{name}", any(success))
        .fallback((StatusCode::INTERNAL_SERVER_ERROR, failure));
    let dir = tempfile::tempdir().unwrap();
    let socket = tokio::net::UnixListener::bind(dir.path().join("control.socket")).unwrap();
    tokio::spawn(serve(socket, routes).into_future());
    std::fs::write(dir.path().join("pem"), "PEM").unwrap();
    for (arguments, warning) in [
        ("set cluster --cert pem --key pem", "Cannot list the join tokens: on purpose"),
        ("renew cluster", "Cannot list the join tokens: on purpose"),
        ("set web --cert pem --key pem", "Cannot check the server: on purpose"),
    ] {
        let mut command = microctl_command();
        command.current_dir(dir.path()).arg("--state-dir").arg(dir.path()).arg("certificates");
        let changed = finished(command.args(arguments.split(' '))).await;
        assert!(changed.code == Some(0) && changed.stderr.contains(warning), "{changed:?}");
    }
}

#[tokio::test]
async fn the_dedicated_certificates_of_all_members_can_be_fetched() {
    let mut cluster = Cluster::start(2, |builder| {
        let [dedicated, fallback] = distinct_addresses();
        builder.server("api", server(dedicated).dedicated_certificate()).server("web", server(fallback))
    })
    .await;
    let (first, second) = (cluster.member(0), cluster.member(1));
    let bundle = microctl(first, "certificates show api").await.done();
    assert_eq!(bundle.matches("BEGIN").count(), 2, "{bundle}");
    for member in cluster.members() {
        assert!(curl_accepts(member.server_address("api"), &bundle).await, "{}", member.name());
    }
    let one = microctl(first, &format!("certificates show api --target {}", second.name())).await.done();
    assert_eq!(one.trim(), file(second, "certificates/api.crt").trim());
    for name in ["web", "nothing"] {
        let rejected = first.client().certificate(&name.parse().unwrap()).await.unwrap_err();
        assert_eq!(rejected.code(), Some(404), "{name}: {rejected}");
    }

    cluster.member_mut(1).kill();
    let partial = microctl(cluster.member(0), "certificates show api").await;
    assert!(partial.code != Some(0) && partial.stdout.is_empty(), "{partial:?}");
}

#[tokio::test]
async fn the_bundle_omits_a_member_on_which_the_server_has_no_address() {
    let cluster = Cluster::start_each(2, |index, builder| {
        let [address] = distinct_addresses();
        if index == 0 { builder.server("api", server(address).dedicated_certificate()) } else { builder }
    })
    .await;
    let bundle = microctl(cluster.member(1), "certificates show api").await;
    assert!(bundle.stderr.contains("no address on n2"), "{bundle:?}");
    assert_eq!(bundle.done().trim(), file(cluster.member(0), "certificates/api.crt").trim());
    let rejected = microctl(cluster.member(0), "certificates show apj").await.failed();
    assert!(rejected.contains("no member has a server apj"), "{rejected}");
}

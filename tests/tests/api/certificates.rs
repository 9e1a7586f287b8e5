//! Operator-supplied certificates: invalid ones are rejected without side effects, and valid ones reach every member.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster_tests::{
    Authority, Caller, Daemon, Payload, Target, TestCluster, address_free, eventually, microctl, reserved_port,
    self_signed,
};
use microcluster_client::{
    Address, BootstrapOptions, CaUpdate, Client, ControlRequest, Fingerprint, Identity, KeyPair, Name, ServerTrust,
};
use serde_json::{Value, json};

#[tokio::test]
async fn an_invalid_key_pair_is_rejected_and_changes_nothing() {
    let cluster = TestCluster::start(2).await;
    let target = Target::new(&cluster.members[1], Caller::Socket);
    let put = async |name: &str, body: &Value| {
        target.send(&format!("PUT /core/1.0/cluster/certificates/{name}"), Payload::json(body)).await
    };
    let before: Vec<_> = cluster.members.iter().map(|member| member.read("cluster.crt")).collect();
    let (good, other, authority) = (self_signed("x.example"), self_signed("y.example"), Authority::new());
    let body = |pair: &KeyPair| json!({"cert": pair.cert, "key": pair.key.expose(), "ca": pair.ca});
    let with = |change: &dyn Fn(&mut KeyPair)| {
        let mut pair = good.clone();
        change(&mut pair);
        body(&pair)
    };
    for (case, named) in [
        (json!({}), "certificate is missing"),
        (with(&|pair| pair.cert.clear()), "certificate is missing"),
        (with(&|pair| pair.key = "".into()), "private key is missing"),
        (with(&|pair| pair.key = other.key.clone()), "private key"),
        (with(&|pair| pair.cert = "garbage".into()), "expected PEM certificates"),
        (with(&|pair| pair.key = "garbage".into()), "no private key"),
        (with(&|pair| pair.cert += good.key.expose()), "a private key"),
        (with(&|pair| pair.ca = format!("{}{}", authority.pem(), good.key.expose())), "CA"),
        (with(&|pair| pair.ca = "garbage".into()), "CA"),
        (with(&|pair| pair.ca = authority.pem().into()), "CA"),
        (body(&authority.sign("x.example", -9, -2)), "expired"),
        (body(&authority.sign("x.example", 2, 9)), "not valid before"),
        (json!({"cert": 5}), "cert"),
        (json!({"cert": "x", "key": ["x"]}), "key"),
    ] {
        for name in ["cluster", "server"] {
            let message = put(name, &case).await.error(400);
            assert!(message.contains(named), "{named:?} is missing in the answer for {name}: {message}");
            assert!(!message.contains("PRIVATE"), "{message}");
        }
    }
    let long = vec!["x".repeat(60); 4].join(".");
    // None of these names belongs to a server of this daemon.
    for name in
        ["metrics", "clutser", "core", "unix", "..", "a%2Fb", "..%2F..%2Fx", "%2Fetc%2Fpasswd", "a_b", "%00", &long]
    {
        let message = put(name, &body(&good)).await.error(400);
        assert!(!message.is_empty());
    }
    let message = put("server", &body(&good)).await.error(409);
    assert!(message.contains("c2"), "{message}");
    let after: Vec<_> = cluster.members.iter().map(|member| member.read("cluster.crt")).collect();
    assert_eq!(before, after);
    for member in &cluster.members {
        assert_eq!(std::fs::read_dir(member.dir().join("certificates")).unwrap().count(), 0);
    }
    let missing = ["certificates", "set", "cluster", "--cert", "/nowhere", "--key", "/nowhere"];
    let said = microctl(&cluster.members[0], &missing).await.failed();
    assert!(said.contains("/nowhere"), "{said}");
}

/// An operator can replace the certificate by which the members will know a daemon, before it is a member.
#[tokio::test]
async fn the_certificate_of_a_daemon_can_be_set_before_it_joins() {
    let first = TestCluster::start(1).await;
    let joiner = Daemon::start("c2").await;
    let server: Name = "server".parse().unwrap();
    joiner.client().set_certificate(&server, &self_signed("other.example")).await.unwrap();
    let token = first.members[0].token(joiner.name()).await;
    let rejected = joiner.join(&token).await.unwrap_err();
    assert_eq!(rejected.code(), Some(400), "{rejected}");
    assert!(rejected.to_string().contains("other.example"), "{rejected}");
    let pair = self_signed("c2");
    joiner.client().set_certificate(&server, &pair).await.unwrap();
    let rejected = joiner.client().set_certificate(&"cluster".parse().unwrap(), &pair).await.unwrap_err();
    assert_eq!(rejected.code(), Some(503), "{rejected}");
    joiner.join(&token).await.unwrap();
    assert_eq!(joiner.read("server.crt"), pair.cert);
    let listed = first.members[0].client().cluster_member(joiner.name()).await.unwrap();
    assert_eq!(listed.certificate, pair.cert, "the cluster lists another certificate");
}

/// Members know each other by these certificates, so neither a bootstrap nor a join may use an expired one.
#[tokio::test]
async fn a_daemon_with_an_expired_certificate_cannot_become_a_member() {
    let first = TestCluster::start(1).await;
    let authority = Authority::new();
    let mut joiner = Daemon::new("c2");
    let token = first.members[0].token(joiner.name()).await;
    for (days, named) in [((-9, -2), "expired"), ((2, 9), "not valid before")] {
        let pair = authority.sign("c2", days.0, days.1);
        std::fs::create_dir_all(joiner.dir()).unwrap();
        std::fs::write(joiner.dir().join("server.crt"), &pair.cert).unwrap();
        std::fs::write(joiner.dir().join("server.key"), pair.key.expose()).unwrap();
        joiner.start_again().await;
        let bootstrap = ControlRequest::bootstrap(joiner.name().clone(), joiner.address());
        for rejected in [joiner.client().control(&bootstrap).await, joiner.join(&token).await] {
            let rejected = rejected.unwrap_err();
            assert_eq!(rejected.code(), Some(400), "{rejected}");
            assert!(rejected.to_string().contains(named) && rejected.to_string().contains("server.crt"), "{rejected}");
        }
        // The cluster also rejects a joiner that does not check its own certificate.
        let content: Value = serde_json::from_slice(&STANDARD.decode(token.expose()).unwrap()).unwrap();
        let request = json!({
            "name": "c2", "address": joiner.address(), "certificate": pair.cert, "schema_internal_version": 1,
            "schema_external_version": 0, "extensions": [], "secret": content["secret"],
        });
        let target = Target::new(&first.members[0], Caller::Untrusted);
        let message = target.send("POST /core/internal/cluster", Payload::json(&request)).await.error(400);
        assert!(message.contains(named), "{message}");
        joiner.stop().await;
    }
    assert_eq!(first.members[0].member_names().await.unwrap(), ["c1"]);
    std::fs::remove_file(joiner.dir().join("server.crt")).unwrap();
    std::fs::remove_file(joiner.dir().join("server.key")).unwrap();
    joiner.start_again().await;
    joiner.join(&token).await.unwrap();
}

/// The certificate of an additional server reaches all present and later members. A removed member deletes it.
#[tokio::test]
async fn the_certificate_of_an_additional_server_reaches_all_members() {
    let mut with_server = Daemon::steppable("c2");
    with_server.arguments(["--metrics-listen", &address_free().to_string()]);
    let mut cluster = TestCluster::of(vec![Daemon::new("c1"), with_server]).await;
    let authority = Authority::new();
    let metrics: Name = "metrics.internal".parse().unwrap();
    let pair = authority.sign("metrics.example", -1, 90);
    cluster.members[1].client().set_certificate(&metrics, &pair).await.unwrap();
    cluster.add("c3").await;
    for member in &cluster.members {
        let what = format!("{} has the certificate", member.name());
        eventually(&what, async || {
            let file = |extension: &str| member.dir().join(format!("certificates/metrics.internal.{extension}"));
            let holds = |extension: &str, text: &str| {
                std::fs::read_to_string(file(extension)).is_ok_and(|found| found.trim() == text.trim())
            };
            let is_there = holds("crt", &pair.cert) && holds("key", pair.key.expose()) && holds("ca", &pair.ca);
            is_there.then_some(()).ok_or("a file is missing or differs")
        })
        .await;
        eventually("the status lists the certificate", async || {
            let status = member.status().await.map_err(|e| e.to_string())?;
            let names: Vec<_> = status.certificates.into_iter().map(|certificate| certificate.name).collect();
            let is_so = names == ["cluster", "server", "metrics.internal"];
            is_so.then_some(()).ok_or_else(|| format!("{names:?}"))
        })
        .await;
    }
    let status = microctl(&cluster.members[0], &["status", "-f", "table"]).await.done();
    assert!(status.contains("metrics.internal certificate"), "{status}");
    let shown = cluster.members[0].shown_certificate().await.unwrap();
    assert_eq!(shown, Fingerprint::of_pem(&cluster.members[0].read("cluster.crt")).unwrap());
    let removed = cluster.members.remove(2);
    cluster.members[0].remove(removed.name()).await;
    removed.wait_uninitialised().await;
    assert_eq!(std::fs::read_dir(removed.dir().join("certificates")).unwrap().count(), 0);
}

/// The status and the log of one machine also cover a certificate that an operator has put there by hand.
#[tokio::test]
async fn the_expiry_of_a_local_certificate_is_reported() {
    let mut cluster = TestCluster::start(1).await;
    let pair = Authority::new().sign("local.example", -355, 10);
    let member = &mut cluster.members[0];
    std::fs::write(member.dir().join("certificates/local.key"), pair.key.expose()).unwrap();
    std::fs::write(member.dir().join("certificates/local.crt"), &pair.cert).unwrap();
    std::fs::write(member.dir().join("certificates/damaged.crt"), "garbage").unwrap();
    let names: Vec<_> = member.status().await.unwrap().certificates.into_iter().map(|one| one.name).collect();
    assert_eq!(names, ["cluster", "server", "local"]);
    member.stop().await;
    member.start_again().await;
    eventually("the log warns of the expiry", async || {
        let log = member.log();
        let line = log.lines().find(|line| line.contains("expires soon") && line.contains("local"));
        line.is_some_and(|line| line.contains("days=9")).then_some(()).ok_or(log)
    })
    .await;
}

/// The daemon uses a certificate from its operator or rejects to start. It never replaces the files.
#[tokio::test]
async fn a_daemon_does_not_start_with_an_invalid_certificate() {
    let (pair, other) = (self_signed("c1"), self_signed("c1"));
    let combined = format!("{}{}", pair.cert, pair.key.expose());
    for (certificate, key, named) in [
        (Some(&pair.cert), Some(&other.key), "server.crt"),
        // The certificate file is readable by everyone, and members send its content to each other.
        (Some(&combined), Some(&pair.key), "private key"),
        (None, Some(&pair.key), "server.key"),
        (Some(&pair.cert), None, "server.crt"),
    ] {
        let mut daemon = Daemon::new("c1");
        std::fs::create_dir_all(daemon.dir()).unwrap();
        let (crt, key_path) = (daemon.dir().join("server.crt"), daemon.dir().join("server.key"));
        if let Some(certificate) = certificate {
            std::fs::write(&crt, certificate).unwrap();
        }
        if let Some(key) = key {
            std::fs::write(&key_path, key.expose()).unwrap();
        }
        let log = daemon.fail_to_start().await;
        assert!(log.contains(named), "{log}");
        assert_eq!(std::fs::read_to_string(&crt).ok().as_ref(), certificate);
        assert_eq!(std::fs::read_to_string(&key_path).ok().as_deref(), key.map(|key| key.expose()));
        std::fs::write(&crt, &pair.cert).unwrap();
        std::fs::write(&key_path, pair.key.expose()).unwrap();
        daemon.start_again().await;
        daemon.bootstrap().await;
        assert_eq!(daemon.read("server.crt"), pair.cert);
    }
}

/// With a CA, a certificate needs one name that clients can ask for. A wildcard or an address counts too.
#[tokio::test]
async fn a_signed_certificate_may_have_a_wildcard_or_an_ip_address() {
    let cluster = TestCluster::start(1).await;
    let (first, authority) = (&cluster.members[0], Authority::new());
    for name in ["*.cluster.example", "10.0.0.1"] {
        let pair = authority.sign(name, -1, 90);
        first.client().set_certificate(&"cluster".parse().unwrap(), &pair).await.unwrap();
        // This client verifies the server by the authority.
        let client = microcluster::App::new(first.dir()).remote_client(first.address()).unwrap();
        client.status().await.unwrap();
    }
}

/// Whether a client that trusts only this certificate, like a browser or curl, accepts a server under this name.
async fn is_accepted(address: Address, certificate: &str, name: &str) -> bool {
    let trust = ServerTrust::Authority { certificate: certificate.to_owned(), name: name.to_owned() };
    Client::tls(address, None::<&Identity>, &trust).unwrap().status().await.is_ok()
}

#[tokio::test]
async fn the_certificate_of_the_cluster_has_the_chosen_names() {
    let address = |host: u8| -> Address { format!("127.0.0.{host}:{}", reserved_port()).parse().unwrap() };
    let (first, second) = (Daemon::at("c1", address(1)), Daemon::at("c2", address(2)));
    let mut members = [first, second];
    for member in &mut members {
        member.start_again().await;
    }
    let [first, second] = &members;
    let request = ControlRequest::bootstrap(first.name().clone(), first.address());
    let names = ["db.example", "*.db.example", "127.0.0.7"].map(|name| name.parse().unwrap());
    first.client().bootstrap(&request, &BootstrapOptions::default().certificate_names(names)).await.unwrap();
    second.join(&first.token(second.name()).await).await.unwrap();

    let certificate = second.read("cluster.crt");
    for name in ["db.example", "127.0.0.7", "127.0.0.2"] {
        assert!(is_accepted(second.address(), &first.read("trust.pem"), name).await, "{name}");
    }
    first.client().change_built_in_ca(&CaUpdate::default().enabled(false)).await.unwrap();
    for member in &members {
        for name in ["db.example", "a.db.example", "127.0.0.7", "127.0.0.1", "cluster.microcluster"] {
            assert!(is_accepted(member.address(), &certificate, name).await, "{} as {name}", member.name());
        }
        for name in ["other.example", "a.b.db.example", "127.0.0.2"] {
            assert!(!is_accepted(member.address(), &certificate, name).await, "{} as {name}", member.name());
        }
    }

    // A renewal takes the present addresses, and says who must learn the new fingerprint.
    first.token(&"c3".parse().unwrap()).await;
    let said = microctl(second, &["certificates", "renew", "cluster"]).await.done();
    let renewed = second.read("cluster.crt");
    for part in [&certificate, &renewed].map(|pem| Fingerprint::of_pem(pem).unwrap().to_string()) {
        assert!(said.contains(&part), "{said}");
    }
    assert!(said.contains("127.0.0.2") && said.contains("c3"), "{said}");
    for member in &members {
        for name in ["db.example", "127.0.0.7", "127.0.0.1", "127.0.0.2"] {
            eventually("the member has the new certificate", async || {
                if is_accepted(member.address(), &renewed, name).await { Ok(()) } else { Err(name) }
            })
            .await;
        }
        assert!(
            !is_accepted(member.address(), &certificate, "db.example").await,
            "the old certificate is still accepted"
        );
    }
    let said = microctl(first, &["certificates", "renew", "cluster", "--cert-names", "new.example"]).await.done();
    assert!(said.contains("new.example") && !said.contains("db.example"), "{said}");

    // A certificate that an operator has set cannot be renewed.
    let given = self_signed("cluster.example");
    first.client().set_certificate(&"cluster".parse().unwrap(), &given).await.unwrap();
    let said = microctl(first, &["certificates", "renew", "cluster"]).await.failed();
    assert!(said.contains("certificates set cluster"), "{said}");
    let said = microctl(first, &["certificates", "renew", "metrics"]).await.failed();
    assert!(said.contains("no certificate metrics; it has cluster, server"), "{said}");
}

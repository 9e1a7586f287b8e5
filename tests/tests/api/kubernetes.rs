//! The commands that describe the Kubernetes API server to its clients and to a host cluster.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use cluster_tests::{Authority, Daemon, Fixtures, TestCluster, address_free, eventually, microctl};
use http::Request;
use microcluster_client::{Client, ServerTrust};
use serde_json::json;

/// The first value of a field in a YAML text.
fn field<'a>(yaml: &'a str, name: &str) -> &'a str {
    let value = yaml.lines().find_map(|line| line.trim_start().strip_prefix(name)?.strip_prefix(": "));
    value.unwrap_or_else(|| panic!("no {name} in {yaml}"))
}

fn decoded(text: &str) -> String {
    String::from_utf8(STANDARD.decode(text).unwrap()).unwrap()
}

#[tokio::test]
async fn a_kubeconfig_verifies_the_operators_certificates() {
    let (mut daemon, address) = (Daemon::new("c1"), address_free());
    daemon.arguments(["--apiserver", &address.to_string(), "--apiserver-advertise", "api.example:443"]);
    let cluster = TestCluster::of(vec![daemon]).await;
    let daemon = &cluster.members[0];
    assert!(microctl(daemon, &["apiservice", "fleet"]).await.failed().contains("--host-cluster"));
    for (name, host) in [("cluster", "db.example"), ("apiserver", "*.kube.example")] {
        let pair = Authority::new().sign(host, -1, 30);
        daemon.client().set_certificate(&name.parse().unwrap(), &pair).await.unwrap();
        let config = microctl(daemon, &["kubeconfig"]).await.done();
        assert_eq!(field(&config, "server"), "https://api.example:443");
        let certificate = decoded(field(&config, "certificate-authority-data"));
        let trust = ServerTrust::Authority { certificate, name: field(&config, "tls-server-name").into() };
        eventually("the kubeconfig verifies the server", async || {
            let request = Request::get("/livez").body(Bytes::new()).unwrap();
            Client::tls(address, None, &trust).unwrap().forward(request).await
        })
        .await;
    }
}

#[tokio::test]
async fn a_kubeconfig_verifies_the_advertised_name_or_warns() {
    let (mut daemon, address) = (Daemon::new("c1"), address_free());
    let listen = address.to_string();
    daemon.arguments(["--apiserver", &listen, "--apiserver-advertise", "first.example:443"]);
    daemon.start_again().await;
    daemon.bootstrap().await;
    let first_day = decoded(field(&microctl(&daemon, &["kubeconfig"]).await.done(), "certificate-authority-data"));
    let verifies = async |daemon: &Daemon, name: &'static str| {
        let trust = ServerTrust::Authority { certificate: first_day.clone(), name: name.into() };
        let config = microcluster_client::client_config(None, &trust).unwrap();
        let request = Request::get("/livez").body(Bytes::new()).unwrap();
        let response = Client::tls_with_name(address, name.try_into().unwrap(), config).forward(request).await;
        let printed = microctl(daemon, &["kubeconfig"]).await;
        assert_eq!(printed.stderr.contains("certificates ca enable"), response.is_err(), "{printed:?}");
        response.is_ok()
    };
    assert!(verifies(&daemon, "first.example").await);
    daemon.kill();
    daemon.arguments(["--apiserver", &listen, "--apiserver-advertise", "second.example:443"]);
    daemon.start_again().await;
    microctl(&daemon, &["waitready"]).await.done();
    assert!(verifies(&daemon, "second.example").await);
    microctl(&daemon, &["certificates", "ca", "disable"]).await.done();
    assert!(!verifies(&daemon, "second.example").await);
}

#[tokio::test]
async fn apiservice_registers_each_custom_version_under_a_name_of_the_certificate() {
    let (dir, authority, address) = (tempfile::tempdir().unwrap(), Authority::new(), address_free());
    let file = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name).display().to_string()
    };
    // Nothing listens there: the command has to work before the host knows the server.
    let host = json!({"server": format!("https://{}", address_free()), "certificate-authority": "ca.crt"});
    let kubeconfig = json!({
        "current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "h", "user": "u"}}],
        "clusters": [{"name": "h", "cluster": host}], "users": [{"name": "u", "user": {"token": "t"}}],
    });
    let (ca, kubeconfig) = (file("ca.crt", authority.pem()), file("kubeconfig", &kubeconfig.to_string()));
    let pair = authority.sign("fleet.shop.svc", -1, 30);
    let pair = format!("{},{}", file("service.crt", &pair.cert), file("service.key", pair.key.expose()));
    let mut daemon = Daemon::new("c1");
    let address_text = address.to_string();
    daemon.arguments([
        "--apiserver",
        &address_text,
        "--host-cluster",
        &kubeconfig,
        "--apiserver-sni-certificate",
        &pair,
    ]);
    daemon.start_again().await;
    daemon.bootstrap().await;
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let version = |name: &str| json!({"name": name, "served": true, "storage": name == "v1", "schema": schema});
    let definition = json!({"metadata": {"name": "hosts.fleet.example"}, "spec": {
        "group": "fleet.example", "scope": "Namespaced", "names": {"plural": "hosts", "kind": "Host"},
        "versions": [version("v1beta1"), version("v1")],
    }});
    let request = Request::post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions");
    let request = request.header("content-type", "application/json").body(definition.to_string().into()).unwrap();
    let member = Client::tls(address, Some(&daemon.identity()), &daemon.trust()).unwrap();
    assert_eq!(member.forward(request).await.unwrap().status(), 201);

    assert!(microctl(&daemon, &["apiservice", "fleet"]).await.failed().contains("fleet.default.svc"));
    let printed = microctl(&daemon, &["apiservice", "fleet", "-n", "shop", "--ca", &ca]).await.done();
    let services: Vec<&str> = printed.split("---\n").filter(|object| object.contains("kind: APIService")).collect();
    let ranks: Vec<_> = services.iter().map(|one| (field(one, "name"), field(one, "versionPriority"))).collect();
    assert_eq!(ranks, [("v1.fleet.example", "2"), ("v1beta1.fleet.example", "1")]);
    assert_eq!(decoded(field(services[0], "caBundle")), authority.pem());
    assert_eq!(field(services[0], "port"), address.port().to_string());
    assert!(daemon.log().contains("admission policies, webhooks and quotas do not apply"));
}

#[tokio::test]
async fn a_new_cluster_lists_the_role_bindings_of_its_backup() {
    let (mut old, address) = (Daemon::new("c1"), address_free());
    old.arguments(["--apiserver", &address.to_string()]);
    old.start_again().await;
    old.bootstrap().await;
    let binding = json!({
        "metadata": {"name": "editors"},
        "roleRef": {"kind": "ClusterRole", "name": "edit"},
        "subjects": [{"kind": "User", "name": "ann"}],
    });
    let request = Request::post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings");
    let request = request.header("content-type", "application/json").body(binding.to_string().into()).unwrap();
    let member = Client::tls(address, Some(&old.identity()), &old.trust()).unwrap();
    assert_eq!(member.forward(request).await.unwrap().status(), 201);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup.tar.gz").display().to_string();
    microctl(&old, &["backup", &file]).await.done();

    let mut new = Daemon::new("n1");
    new.arguments(["--apiserver", &address_free().to_string()]);
    new.start_again().await;
    let finished = microctl(&new, &["init", "n1", &new.address().to_string(), "--bootstrap", "--restore", &file]).await;
    assert!(finished.stderr.contains("  ClusterRoleBinding editors\n"), "{finished:?}");
    finished.done();
}

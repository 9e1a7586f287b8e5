//! The full mode of the built-in CA, in which its certificate alone verifies every member.

use cluster_tests::{finished, microctl_command};
use microcluster::testing::Cluster;
use microcluster_client::{CaMode, Client, ClusterTrust, Fingerprint, ServerTrust};

use super::built_in_ca::{add, verifies};
use super::ca_names::verifies_name;
use super::{distinct_addresses, file, microctl, server};

#[tokio::test]
async fn the_first_certificate_of_the_trust_file_verifies_every_member() {
    let ([first, second, servers @ ..], home) = (distinct_addresses::<4>(), tempfile::tempdir().unwrap());
    let mut cluster =
        Cluster::start_each(0, move |index, builder| builder.voters(1).server("web", server(servers[index]))).await;
    let (member, init) = (cluster.add_uninitialised().await, format!("init n1 {first} --bootstrap --built-in-ca"));
    assert!(microctl(member, &format!("{init} --cert-names ticket.microcluster")).await.failed().contains("reserved"));
    microctl(member, &format!("{init} --cert-names db.example")).await.done();
    let [trust, certificate] = ["trust.pem", "cluster.crt"].map(|name| file(member, name));
    let ca = microctl(member, "certificates trust --ca").await.done();
    assert_eq!(trust, format!("{ca}{certificate}"));
    add(&mut cluster, second).await;
    for address in [first, second, servers[0], servers[1]] {
        assert!(verifies(address, &ca).await && verifies_name(address, "db.example", &ca).await, "{address}");
        assert!(verifies_name(address, "cluster.microcluster", &certificate).await, "{address}");
    }
    for pem in [&certificate, &trust] {
        Client::tls(first, None, &ServerTrust::pinned_pem(pem).unwrap()).unwrap().status().await.unwrap();
    }
    let invitation = microctl(cluster.member(0), "users add alice --group admins").await.done();
    let remote = async |arguments: &str| {
        finished(microctl_command().env("XDG_CONFIG_HOME", home.path()).args(arguments.split(' '))).await.done()
    };
    remote(&format!("remote add prod {}", invitation.trim())).await;
    remote("--remote prod certificates ca --remove-names db.example").await;
    assert!(!verifies_name(second, "db.example", &ca).await);

    // A disabled CA keeps its mode.
    let disabled = microctl(cluster.member(0), "certificates ca disable").await;
    assert!(disabled.stderr.contains("only the CA's certificate") && !verifies(first, &ca).await, "{disabled:?}");
    assert_eq!(microctl(cluster.member(0), "certificates trust").await.done(), format!("{certificate}{ca}"));
    assert!(cluster.members().all(|member| file(member, "trust.pem") == format!("{certificate}{ca}")));
    let (client, body) = (cluster.member(0).client(), serde_json::json!({"is_enabled": true}));
    let enabled: ClusterTrust = client.query(http::Method::PATCH, "/core/1.0/trust", body).await.unwrap();
    assert_eq!(enabled.ca_mode, CaMode::Full);
    assert!(cluster.members().all(|member| file(member, "trust.pem") == trust));

    microctl(cluster.member(0), "certificates renew cluster").await.done();
    remote("remote renew prod").await;
    remote("--remote prod cluster list").await;
    let renewed = microctl(cluster.member(1), "certificates trust --ca").await.done();
    assert!(verifies(first, &renewed).await && !verifies(first, &ca).await);

    cluster.member_mut(0).stop().await;
    assert!(verifies(second, &renewed).await, "a member issues its certificate without a quorum");
}

#[tokio::test]
async fn an_existing_cluster_changes_its_mode_under_the_same_ca() {
    let ([address], mut cluster) = (distinct_addresses(), Cluster::start(0, |builder| builder).await);
    let member = add(&mut cluster, address).await;
    let (trust, certificate) = (file(member, "trust.pem"), file(member, "cluster.crt"));
    let ca = microctl(member, "certificates trust --ca").await;
    assert!(ca.stderr.contains("--ca-mode full"), "{ca:?}");
    let changed = microctl(member, "certificates ca enable --ca-mode full").await;
    assert!(changed.stderr.contains(&address.ip().to_string()), "{changed:?}");
    assert!(verifies(address, &ca.done()).await && verifies(address, &trust).await);
    microctl(member, "certificates ca --ca-mode partial").await.done();
    assert!(verifies(address, &certificate).await && file(member, "trust.pem") == trust);
}

#[tokio::test]
async fn a_restore_with_users_keeps_the_backups_settings_unless_the_operator_asks() {
    let ([first, second, third, fourth], dir) = (distinct_addresses(), tempfile::tempdir().unwrap());
    let mut cluster = Cluster::start(0, |builder| builder.built_in_ca()).await;
    let (member, backup) = (add(&mut cluster, first).await, dir.path().join("backup.tar.gz").display().to_string());
    let ca = microctl(member, "certificates trust --ca").await.done();
    assert!(verifies(first, &ca).await);
    microctl(member, "certificates ca --ca-mode partial --add-names lb.example").await.done();
    microctl(member, &format!("backup {backup}")).await.done();
    for (address, flags, mode, has_same_ca) in [
        (second, " --keep users --beside", CaMode::Partial, true),
        (third, " --keep users --beside --built-in-ca", CaMode::Full, true),
        (fourth, "", CaMode::Full, false),
    ] {
        let member = cluster.add_uninitialised().await;
        microctl(member, &format!("init n1 {address} --bootstrap --restore {backup}{flags}")).await.done();
        assert_eq!(member.client().cluster_trust().await.unwrap().ca_mode, mode, "{flags}");
        assert_eq!(verifies_name(address, "lb.example", &ca).await, has_same_ca, "{flags}");
        let is_ca_first = Fingerprint::of_pem(&file(member, "trust.pem")) == Fingerprint::of_pem(&ca);
        assert_eq!(is_ca_first, has_same_ca && mode == CaMode::Full, "{flags}");
    }
}

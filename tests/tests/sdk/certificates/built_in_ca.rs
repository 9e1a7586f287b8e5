//! The built-in CA: one file verifies every member. `tests/clients/trust` has the same with many more clients.

use cluster_tests::Authority;
use microcluster::testing::{Cluster, Member};
use microcluster_client::{Address, Client, Fingerprint, KeyPair, PinnedVerifier, ServerTrust};
use rcgen::{CertificateParams, DnType};
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::UnixTime;

use super::{curl_accepts, distinct_addresses, file, microctl, openssl_accepts, run_in, server, set};

#[tokio::test]
async fn the_first_days_file_verifies_members_that_join_move_and_restart() {
    let [first, second, third, moved, web_moved, servers @ ..] = distinct_addresses::<11>();
    let mut cluster = Cluster::start_each(0, move |index, builder| {
        let dedicated = server(servers[3 + index]).dedicated_certificate();
        builder.voters(1).server("web", server(servers[index])).server("api", dedicated)
    })
    .await;
    add(&mut cluster, first).await;
    let [trust, certificate] = ["trust.pem", "cluster.crt"].map(|name| file(cluster.member(0), name));
    add(&mut cluster, second).await;
    assert!(verifies(second, &trust).await, "a new cluster has the partial mode");

    // As in a cluster that was bootstrapped without the CA. A restart does not enable it.
    microctl(cluster.member(0), "certificates ca disable").await.done();
    cluster.member_mut(1).stop().await;
    cluster.member_mut(1).start().await;
    assert!(openssl_accepts(second, "-noservername", &certificate).await);
    assert!(microctl(cluster.member(0), "status").await.done().contains("certificates ca enable"));

    microctl(cluster.member(0), "certificates ca enable").await.done();
    assert!(verifies(second, &trust).await && verifies(servers[1], &trust).await);
    assert!(verifies(first, &certificate).await && verifies(servers[0], &certificate).await);
    assert!(openssl_accepts(second, "-servername cluster.microcluster", &certificate).await);
    assert!(!openssl_accepts(second, "-servername a.example -verify_hostname a.example", &trust).await);
    assert!(curl_accepts(servers[4], &file(cluster.member(1), "certificates/api.crt")).await);

    // No member keeps an address that the cluster certificate has, so the join token's pin meets the CA too.
    microctl(cluster.member(0), &format!("cluster readdress {moved}")).await.done();
    assert_eq!(microctl(cluster.member(0), &format!("servers set web={web_moved}")).await.stderr.find("Warning"), None);
    add(&mut cluster, third).await;
    cluster.member_mut(1).stop().await;
    cluster.member_mut(1).start().await;
    for address in [second, moved, third, web_moved, servers[1], servers[2]] {
        assert!(verifies(address, &trust).await, "{address}");
    }
    Client::tls(third, None, &ServerTrust::pinned_pem(&certificate).unwrap()).unwrap().status().await.unwrap();
    for member in cluster.members() {
        assert_eq!(file(member, "trust.pem"), trust);
        assert_eq!(member.client().probe().await.unwrap().certificate_mismatches, []);
    }
    assert_eq!(microctl(cluster.member(2), "certificates trust").await.done(), trust);

    microctl(cluster.member(0), "certificates ca disable").await.done();
    assert!(openssl_accepts(third, "-noservername", &certificate).await);
}

#[tokio::test]
async fn a_renewal_replaces_the_ca_and_an_operators_certificate_suspends_it() {
    let [first, second, third, fourth] = distinct_addresses();
    let mut cluster = Cluster::start(0, |builder| builder).await;
    let member = add(&mut cluster, first).await;
    let move_to = async |address| microctl(member, &format!("cluster readdress {address}")).await.done();
    move_to(second).await;
    let old = file(member, "trust.pem");
    assert!(verifies(second, &old).await);
    assert!(microctl(member, "certificates renew cluster").await.done().contains("trust.pem"));
    move_to(third).await;
    assert!(verifies(third, &file(member, "trust.pem")).await && !verifies(third, &old).await);

    let own = Authority::new().sign("db.example", -1, 9);
    set(member, "cluster", &own).await;
    assert_eq!(file(member, "trust.pem"), own.ca);
    assert!(openssl_accepts(third, "-noservername", &own.ca).await);
    assert!(microctl(member, "certificates ca").await.done().contains("inactive"));
    assert!(microctl(member, "certificates ca enable").await.failed().contains("certificates unset cluster"));
    microctl(member, "certificates unset cluster").await.done();
    move_to(fourth).await;
    assert!(verifies(fourth, &file(member, "trust.pem")).await);

    microctl(member, "reset --force").await.done();
    assert!(!member.dir().join("trust.pem").exists());
}

#[tokio::test]
async fn a_new_cluster_has_the_ca_of_a_backup_only_with_its_users() {
    let ([first, second, third], dir) = (distinct_addresses(), tempfile::tempdir().unwrap());
    let mut cluster = Cluster::start(0, |builder| builder).await;
    let (member, backup) = (add(&mut cluster, first).await, dir.path().join("backup.tar.gz").display().to_string());
    microctl(member, &format!("backup {backup}")).await.done();
    let trust = file(member, "trust.pem");
    for (address, keep) in [(second, " --keep users --beside"), (third, "")] {
        let member = cluster.add_uninitialised().await;
        microctl(member, &format!("init n1 {address} --bootstrap --restore {backup}{keep}")).await.done();
        assert_eq!(verifies(address, &trust).await, !keep.is_empty());
        assert_eq!(file(member, "trust.pem") == trust, !keep.is_empty());
    }
}

/// Clients keep `trust.pem` through upgrades. The identifier is a hash of the public key, and was computed with
/// Python's `hmac` and `cryptography`.
#[tokio::test]
async fn the_derivation_of_the_ca_never_changes() {
    const ED25519_PKCS8: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    let key = rcgen::KeyPair::try_from([ED25519_PKCS8, &[7; 32]].concat()).unwrap();
    let mut params = CertificateParams::new(["cluster.microcluster".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::OrganizationName, "microcluster");
    let cert = params.self_signed(&key).unwrap().pem();
    let (cluster, dir) = (Cluster::start(1, |builder| builder).await, tempfile::tempdir().unwrap());
    let pair = KeyPair { cert: cert.clone(), key: key.serialize_pem().into(), ca: String::new() };
    set(cluster.member(0), "cluster", &pair).await;
    std::fs::write(dir.path().join("ca"), file(cluster.member(0), "trust.pem").strip_prefix(&cert).unwrap()).unwrap();
    let text = run_in(dir.path(), "openssl x509 -in ca -noout -text -purpose -nameopt RFC2253").await.done();
    let fingerprint = Fingerprint::of_pem(&cert).unwrap().to_string();
    let subject = format!("Subject: CN=microcluster built-in CA,OU={fingerprint:.16},O=microcluster\n");
    for part in [subject.as_str(), "6B:58:D6:EC:2E:99:06:6E:2E:22:7A:1E:8F:5C:8F:F4:9D:10:0A:15", "SSL client CA : No"]
    {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[tokio::test]
async fn the_cluster_key_in_another_encoding_keeps_the_ca() {
    let mut cluster = Cluster::start(1, |builder| builder).await;
    let member = cluster.member(0);
    let (trust, cert) = (file(member, "trust.pem"), file(member, "cluster.crt"));
    let key = run_in(member.dir(), "openssl ec -in cluster.key").await.done();
    assert!(key.contains("BEGIN EC PRIVATE KEY"));
    let converted = KeyPair { cert, key: key.into(), ca: String::new() };
    set(member, "cluster", &converted).await;
    cluster.member_mut(0).stop().await;
    cluster.member_mut(0).start().await;
    let member = cluster.member(0);
    assert_eq!(microctl(member, "certificates trust").await.done(), trust);

    // The cluster no longer has the original encoding.
    set(member, "cluster", &Authority::new().sign("db.example", -1, 9)).await;
    set(member, "cluster", &converted).await;
    assert_eq!(file(member, "trust.pem"), trust);
}

#[test]
fn a_pinned_certificate_may_follow_only_one_with_the_same_key() {
    let [key, other_key] = [(); 2].map(|()| rcgen::KeyPair::generate().unwrap());
    let [pinned, same, other] = [("pinned", &key), ("same", &key), ("other", &other_key)]
        .map(|(name, key)| CertificateParams::new([name.to_owned()]).unwrap().self_signed(key).unwrap().der().clone());
    let (verifier, name) = (PinnedVerifier::new(Fingerprint::of_der(&pinned)), "a".try_into().unwrap());
    for (first, second, expected) in [(&same, &pinned, true), (&other, &pinned, false), (&other, &other, false)] {
        let verified = verifier.verify_server_cert(first, std::slice::from_ref(second), &name, &[], UnixTime::now());
        assert_eq!(verified.is_ok(), expected);
    }
}

/// Bootstraps the cluster on this address, or joins it.
pub(super) async fn add(cluster: &mut Cluster, address: Address) -> &Member {
    let (index, name) = (cluster.members().count(), cluster.add_uninitialised().await.name().clone());
    let how = match index {
        0 => "--bootstrap".to_owned(),
        _ => format!("--token {}", microctl(cluster.member(0), &format!("tokens add {name}")).await.done().trim()),
    };
    microctl(cluster.member(index), &format!("init {name} {address} {how}")).await.done();
    cluster.member(index)
}

pub(super) async fn verifies(address: Address, trusted: &str) -> bool {
    openssl_accepts(address, &format!("-x509_strict -verify_ip {}", address.ip()), trusted).await
}

//! Names are added to the built-in CA and removed from it, and no client needs another file.

use microcluster::testing::{Cluster, Member};
use microcluster_client::{Address, CaUpdate, Client, ServerTrust};

use super::built_in_ca::{add, verifies};
use super::{distinct_addresses, file, microctl, openssl_accepts, server};

#[tokio::test]
async fn the_first_days_file_verifies_the_names_of_a_load_balancer() {
    let [first, second, servers @ ..] = distinct_addresses::<4>();
    let mut cluster =
        Cluster::start_each(0, move |index, builder| builder.voters(1).server("web", server(servers[index]))).await;
    add(&mut cluster, first).await;
    add(&mut cluster, second).await;
    let [trust, certificate] = ["trust.pem", "cluster.crt"].map(|name| file(cluster.member(0), name));
    let added = microctl(cluster.member(1), "certificates ca --add-names lb.example,*.db.example").await;
    assert_eq!(added.stderr, "", "a DNS name affects no client of another name");
    assert!(added.done().contains("lb.example, *.db.example"));
    for address in [first, second, servers[0], servers[1]] {
        assert!(verifies_name(address, "lb.example", &trust).await, "{address}");
        assert!(verifies_name(address, "a.db.example", &trust).await, "{address}");
    }
    assert!(verifies(first, &certificate).await && !verifies_name(first, "other.example", &trust).await);

    let planned = microctl(cluster.member(0), "certificates ca --add-names 192.0.2.1 --dry-run").await;
    assert!(planned.stderr.contains("only cluster.crt") && planned.stderr.contains(&first.ip().to_string()));
    assert!(verifies(first, &certificate).await, "a dry run changes nothing");
    cluster.member_mut(1).stop().await;
    assert_eq!(microctl(cluster.member(0), "certificates ca --add-names 192.0.2.1").await.stderr, planned.stderr);
    assert!(openssl_accepts(first, "-verify_ip 192.0.2.1", &trust).await && !verifies(first, &certificate).await);
    Client::tls(first, None, &ServerTrust::pinned_pem(&certificate).unwrap()).unwrap().status().await.unwrap();
    cluster.member_mut(1).start().await;

    microctl(cluster.member(0), "certificates ca --remove-names 192.0.2.1,lb.example").await.done();
    assert!(verifies(first, &certificate).await && !verifies_name(second, "lb.example", &trust).await);
    assert!(verifies_name(second, "a.db.example", &trust).await);
    assert!(cluster.members().all(|member| file(member, "trust.pem") == trust));

    let renewed = microctl(cluster.member(0), "certificates renew cluster").await;
    assert!(renewed.stderr.contains("ends all old trust"), "{renewed:?}");
    assert!(!verifies_name(second, "a.db.example", &trust).await);
    assert!(verifies_name(second, "a.db.example", &file(cluster.member(0), "trust.pem")).await);
}

#[tokio::test]
async fn only_a_wildcard_listener_gets_the_host_name_and_only_on_request() {
    let [own, web] = distinct_addresses();
    let wildcard = std::net::TcpListener::bind("0.0.0.0:0").unwrap().local_addr().unwrap();
    let mut cluster = Cluster::start(0, move |builder| {
        builder.server("web", server(web)).server("all", server(wildcard.to_string().parse().unwrap()))
    })
    .await;
    let member = add(&mut cluster, own).await;
    let (all, trust) = (format!("127.0.0.1:{}", wildcard.port()).parse().unwrap(), file(member, "trust.pem"));
    let host = rustix::system::uname().nodename().to_str().unwrap().to_owned();
    // The cluster certificate has that name already.
    let is_listed = host == "localhost";
    assert_eq!(verifies_name(all, &host, &trust).await, is_listed);
    let changed = microctl(member, "certificates ca --machine-names on").await;
    assert!(changed.stderr.contains("only cluster.crt"), "{changed:?}");
    assert!(verifies_name(all, &host, &trust).await);
    assert_eq!(verifies_name(web, &host, &trust).await, is_listed);
    microctl(member, "certificates ca --machine-names off").await.done();
    assert_eq!(verifies_name(all, &host, &trust).await, is_listed);
}

#[tokio::test]
async fn a_change_without_its_effect_is_rejected_whole() {
    let cluster = Cluster::start(1, |builder| builder).await;
    let member = cluster.member(0);
    microctl(member, "certificates ca disable").await.done();
    let many: Vec<_> = (0..=100).map(|number| format!("n{number}.example")).collect();
    for (arguments, reason) in [
        ("--add-names a.example", "is disabled"),
        ("--ca-mode full", "is disabled"),
        ("enable --add-names a.example,member.microcluster", "reserved"),
        ("enable --add-names *.member.microcluster", "reserved"),
        ("enable --add-names 0.0.0.0", "--machine-names"),
        ("enable --add-names a.example --remove-names a.example", "both added and removed"),
        ("enable --remove-names a.example", "not among the added names"),
        ("enable --remove-names cluster.microcluster", "is in the cluster certificate"),
        (&format!("enable --add-names {}", many.join(",")), "at most 100"),
    ] {
        let rejected = microctl(member, &format!("certificates ca {arguments}")).await.failed();
        assert!(rejected.contains(reason), "{arguments}: {rejected}");
    }
    let trust = member.client().cluster_trust().await.unwrap();
    assert!(!trust.is_ca_enabled && trust.added_names.is_empty(), "{trust:?}");
}

#[tokio::test]
async fn concurrent_changes_keep_each_others_names() {
    let cluster = Cluster::start(2, |builder| builder.built_in_ca()).await;
    let add_name = async |member: &Member, name: &str| {
        member.client().change_built_in_ca(&CaUpdate::default().add_names([name.parse().unwrap()])).await.unwrap()
    };
    tokio::join!(add_name(cluster.member(0), "a.example"), add_name(cluster.member(1), "b.example"));
    assert_eq!(add_name(cluster.member(0), "a.example").await.added_names.len(), 2);
}

pub(super) async fn verifies_name(address: Address, name: &str, trusted: &str) -> bool {
    openssl_accepts(address, &format!("-x509_strict -servername {name} -verify_hostname {name}"), trusted).await
}

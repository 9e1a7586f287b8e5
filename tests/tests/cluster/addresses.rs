//! Members that come back with new IP addresses, with and without DNS names, and the clients that follow them.

use std::fs;
use std::process::Command;

use cluster_tests::{
    Daemon, Finished, Fixtures, TestCluster, address_free, eventually, finished, microctl, microctl_command,
    reserved_port,
};
use microcluster_client::{Address, Client};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

/// A private `/etc/hosts` for daemons. The resolver has no other source, so no query leaves the machine.
struct Hosts(TempDir);

impl Hosts {
    /// `None` with a printed reason where the machine does not allow mount namespaces.
    fn new() -> Option<Hosts> {
        let hosts = Hosts(tempfile::tempdir().unwrap());
        fs::write(hosts.0.path().join("nsswitch.conf"), "hosts: files\n").unwrap();
        hosts.publish(&[]);
        let launcher = hosts.launcher();
        let works = Command::new(&launcher[0]).args(&launcher[1..]).arg("true").status().is_ok_and(|end| end.success());
        if !works {
            cluster_tests::report_skipped("no mount namespaces on this machine");
        }
        works.then_some(hosts)
    }

    fn launcher(&self) -> Vec<String> {
        let script =
            r#"for file in hosts nsswitch.conf; do mount --bind "$0/$file" "/etc/$file" || exit; done; exec "$@""#;
        let words = ["unshare", "--user", "--map-root-user", "--mount", "sh", "-c", script];
        words.into_iter().chain(self.0.path().to_str()).map(str::to_owned).collect()
    }

    fn publish(&self, daemons: &[Daemon]) {
        let line = |daemon: &Daemon| format!("{} {}.test\n", daemon.address().ip(), daemon.name());
        fs::write(self.0.path().join("hosts"), daemons.iter().map(line).collect::<String>()).unwrap();
    }
}

/// Free addresses that all have the same port, because a DNS name does not change it.
fn addresses_with_port(port: u16) -> [Address; 3] {
    [(); 3].map(|()| std::net::SocketAddr::new(address_free().ip(), port).into())
}

/// Waits until every member lists the current addresses and accepts a write.
async fn wait_converged(cluster: &TestCluster) {
    let expected: Vec<Address> = cluster.members.iter().map(Daemon::address).collect();
    for member in cluster.running() {
        eventually(&format!("{} lists {expected:?}", member.name()), async || {
            member
                .try_sql("CREATE TABLE IF NOT EXISTS t (a); INSERT INTO t VALUES (1)")
                .await
                .map_err(|e| e.to_string())?;
            let members = member.members().await.map_err(|e| e.to_string())?;
            let listed: Vec<Address> = members.iter().map(|member| member.address).collect();
            if listed == expected { Ok(()) } else { Err(format!("{listed:?}")) }
        })
        .await;
    }
}

/// Runs `microctl cluster readdress`, whether the daemon is running or not.
async fn readdress(daemon: &mut Daemon, address: Address) {
    microctl(daemon, &["cluster", "readdress", &address.to_string()]).await.done();
    daemon.moved(address);
}

#[tokio::test]
async fn members_with_names_all_move_or_swap_without_an_operator() {
    let Some(hosts) = Hosts::new() else { return };
    let port = reserved_port();
    let daemon = |(name, address)| Daemon::at(name, address);
    let mut cluster =
        TestCluster { members: ["c1", "c2", "c3"].into_iter().zip(addresses_with_port(port)).map(daemon).collect() };
    cluster.members.iter_mut().for_each(|member| member.launcher(hosts.launcher()));
    cluster.start_all().await;
    let first = &cluster.members[0];
    let said = microctl(first, &["init", "c1", &format!("c1.test:{port}"), "--bootstrap"]).await.failed();
    assert!(said.contains("cannot resolve c1.test"), "{said}");

    hosts.publish(&cluster.members);
    let bootstrap = ["init", "c1", &format!("c1.test:{port}"), "--bootstrap"];
    microctl(first, &bootstrap).await.done();
    let second = &cluster.members[1];
    let token = first.token(second.name()).await;
    microctl(second, &["init", "c2", &format!("c2.test:{port}"), "--token", token.expose()]).await.done();
    // The third member gets its name later.
    let third = &cluster.members[2];
    third.join(&first.token(third.name()).await).await.unwrap();
    microctl(third, &["cluster", "readdress", &format!("c3.test:{port}")]).await.done();
    assert_eq!(microctl(first, &bootstrap).await.code, Some(3), "it is this member already");
    cluster.settled(&["c1", "c2", "c3"]).await;
    cluster.start_all().await;
    let listed = microctl(&cluster.members[0], &["cluster", "list"]).await.done();
    assert!(["c1.test", "c2.test", "c3.test"].iter().all(|host| listed.contains(host)), "{listed}");

    let [a, b, c] = addresses_with_port(port);
    for addresses in [[a, b, c], [b, c, a]] {
        cluster.members.iter_mut().for_each(Daemon::kill);
        cluster.members.iter_mut().zip(addresses).for_each(|(member, address)| member.moved(address));
        hosts.publish(&cluster.members);
        cluster.start_all().await;
        wait_converged(&cluster).await;
    }
    cluster.all_same(3).await;
}

/// c2 never learns the new address of c1 from the log, and only c3 knows where both are.
#[tokio::test]
async fn a_moved_member_finds_a_moved_leader_through_a_third_member() {
    let mut cluster = TestCluster::start(3).await;
    cluster.members[1].kill();
    cluster.members[0].sql("CREATE TABLE t (a)").await;
    cluster.members[0].kill();
    for member in &mut cluster.members[..2] {
        readdress(member, address_free()).await;
    }
    cluster.members[0].start_again().await;
    let own = cluster.members[0].client().cluster_member(cluster.members[0].name()).await.unwrap();
    assert_eq!(own.address, cluster.members[0].address(), "it was ready before its address was recorded");
    if cluster.leader().await != 0 {
        cluster.members[2].stop().await;
        cluster.members[2].start_again().await;
    }
    cluster.members[1].start_again().await;
    wait_converged(&cluster).await;
}

#[tokio::test]
async fn two_members_without_names_swap_their_addresses() {
    let mut cluster = TestCluster::start(2).await;
    cluster.members.iter_mut().for_each(Daemon::kill);
    let swapped = [cluster.members[1].address(), cluster.members[0].address()];
    for (member, address) in cluster.members.iter_mut().zip(swapped) {
        readdress(member, address).await;
    }
    cluster.start_all().await;
    wait_converged(&cluster).await;
}

#[tokio::test]
async fn a_remote_follows_the_members_and_keeps_its_load_balancer() {
    let mut cluster = TestCluster::start(2).await;
    let home = tempfile::tempdir().unwrap();
    let run = async |arguments: &[&str]| -> Finished {
        finished(microctl_command().env("XDG_CONFIG_HOME", home.path()).args(arguments)).await
    };
    let balancer = address_free().to_string();
    let invitation = microctl(cluster.any(), &["users", "add", "ann", "-g", "viewers", "--address", &balancer]).await;
    run(&["remote", "add", "prod", invitation.done().trim()]).await.done();
    for member in &mut cluster.members[..2] {
        readdress(member, address_free()).await;
        let address = member.address().to_string();
        eventually("the remote has the new address", async || {
            run(&["--remote", "prod", "cluster", "list"]).await.done();
            let listed = run(&["remote", "list", "--format", "json"]).await.done();
            if listed.contains(&address) && listed.contains(&balancer) { Ok(()) } else { Err(listed) }
        })
        .await;
    }
    microctl(cluster.any(), &["certificates", "renew", "cluster"]).await.done();
    run(&["remote", "renew", "prod"]).await.done();
    run(&["--remote", "prod", "cluster", "list"]).await.done();
}

#[tokio::test]
async fn the_audit_log_has_the_client_of_a_trusted_proxy() {
    let mut daemon = Daemon::start("c1").await;
    daemon.bootstrap().await;
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = Client::tls(proxy.local_addr().unwrap().into(), None, &daemon.trust()).unwrap();
    let target = daemon.address().socket_addr();
    tokio::spawn(async move {
        while let Ok((mut outside, _)) = proxy.accept().await {
            let mut inside = TcpStream::connect(target).await.unwrap();
            inside.write_all(b"PROXY TCP4 198.51.100.7 10.0.0.1 5000 9000\r\n").await.unwrap();
            tokio::spawn(async move { copy_bidirectional(&mut outside, &mut inside).await });
        }
    });
    assert!(client.status().await.is_err(), "no proxy is trusted by default");
    assert!(daemon.log().contains("--proxy-protocol-from"), "{}", daemon.log());

    daemon.stop().await;
    let audit_log = daemon.dir().join("audit.log");
    let (log, health) = (audit_log.to_str().unwrap(), address_free().to_string());
    daemon.arguments(["--proxy-protocol-from", "127.0.0.0/8", "--audit-log", log, "--health-listen", &health]);
    daemon.start_again().await;
    assert_eq!(client.cluster_members().await.unwrap_err().code(), Some(403));
    let logged = async || daemon.read("audit.log").contains("198.51.100.7:5000").then_some(()).ok_or("not yet");
    eventually("the audit log has the client", logged).await;
    daemon.tls_client(&daemon.trust()).cluster_members().await.expect("the header is optional");
    for header in ["", "PROXY UNKNOWN\r\n"] {
        let (mut check, mut status) = (TcpStream::connect(&health).await.unwrap(), [0; 12]);
        check.write_all(format!("{header}GET /livez HTTP/1.1\r\nHost: c1\r\n\r\n").as_bytes()).await.unwrap();
        check.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 200", "{header}");
    }
}

//! Address reachability: joining daemons that the cluster cannot connect to, and members whose listen address differs
//! from their advertised address.

use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use cluster_tests::{Daemon, Network, TestCluster, address_free, microctl, reserved_port, status_says};
use microcluster_client::Address;
use tokio::io::copy_bidirectional;
use tokio::net::TcpStream;

/// How long a rejection may take on a busy machine. Usual is less than two seconds.
const REJECTED_WITHIN: Duration = Duration::from_secs(5);

/// A published port: forwards connections from one address to another until the test ends.
struct Published(Arc<Mutex<Address>>);

impl Published {
    async fn start(from: Address, to: Address) -> Published {
        let listener = tokio::net::TcpListener::bind(from.socket_addr()).await.unwrap();
        let target = Arc::new(Mutex::new(to));
        let published = Published(target.clone());
        tokio::spawn(async move {
            while let Ok((mut outside, _)) = listener.accept().await {
                let to = *target.lock().unwrap();
                tokio::spawn(async move {
                    if let Ok(mut inside) = TcpStream::connect(to.socket_addr()).await {
                        // An error on one side closes both.
                        let _ = copy_bidirectional(&mut outside, &mut inside).await;
                    }
                });
            }
        });
        published
    }

    fn point_to(&self, to: Address) {
        *self.0.lock().unwrap() = to;
    }
}

/// The error names the address and the reason. The join leaves nothing on either side, and the
/// token works for the right address.
#[tokio::test]
async fn an_unreachable_joiner_is_rejected_immediately_with_the_reason() {
    let (mut cluster, other) = tokio::join!(TestCluster::start(2), TestCluster::start(1));
    let follower = cluster.follower().await;
    let mut joiner = Daemon::new("c3");
    let own = joiner.address();
    joiner.arguments(["--listen", &own.to_string()]);
    joiner.start_again().await;
    let token = cluster.members[follower].token(joiner.name()).await;
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent_address = silent.local_addr().unwrap().into();
    for (address, reason) in [
        (address_free(), "refused"),
        (silent_address, "timed out"),
        (other.members[0].address(), "another server is listening there"),
    ] {
        joiner.moved(address);
        let begun = Instant::now();
        let error = joiner.join(&token).await.unwrap_err();
        let (took, text) = (begun.elapsed(), error.to_string());
        println!("{took:?}: {text}");
        assert_eq!(error.code(), Some(400), "{text}");
        assert!(text.contains(&address.to_string()) && text.contains(reason), "{text}");
        assert!(took < REJECTED_WITHIN, "{took:?}: {text}");
        joiner.is_uninitialised().await.unwrap();
        for member in &cluster.members {
            assert_eq!(member.member_names().await.unwrap(), ["c1", "c2"]);
        }
        assert_eq!(cluster.members[0].client().tokens().await.unwrap().len(), 1, "the token is spent");
    }
    joiner.moved(own);
    joiner.join(&token).await.unwrap();
    cluster.members.push(joiner);
    cluster.settled(&["c1", "c2", "c3"]).await;
}

/// The joiner names an address of its own machine that the other members cannot use.
#[tokio::test]
async fn a_joiner_with_a_loopback_address_is_rejected() {
    let Some(network) = Network::new(2).await else { return };
    let mut cluster = TestCluster::of(vec![Daemon::on("c1", &network, 0)]).await;
    let mut joiner = Daemon::on("c2", &network, 1);
    joiner.start_again().await;
    let token = cluster.members[0].token(joiner.name()).await;
    let right = joiner.address();
    joiner.moved("127.0.0.1:9000".parse().unwrap());
    let rejected = joiner.join(&token).await.unwrap_err().to_string();
    assert!(rejected.contains("127.0.0.1:9000") && rejected.contains("refused"), "{rejected}");
    joiner.is_uninitialised().await.unwrap();
    joiner.moved(right);
    joiner.join(&token).await.unwrap();
    cluster.members.push(joiner);
    cluster.settled(&["c1", "c2"]).await;
}

/// As in containers: the members know each other by addresses that no member listens on, where
/// their ports are published.
#[tokio::test]
async fn members_may_listen_on_other_addresses_than_the_others_use() {
    let (mut daemons, mut published) = (Vec::new(), Vec::new());
    for number in 1..=3 {
        let (mut daemon, inside) = (Daemon::new(&format!("c{number}")), address_free());
        published.push(Published::start(daemon.address(), inside).await);
        daemon.arguments(["--listen", &inside.to_string()]);
        daemons.push(daemon);
    }
    let mut cluster = TestCluster::of(daemons).await;
    let names = ["c1", "c2", "c3"];
    cluster.members[2].sql("CREATE TABLE t (a)").await;

    // A member may listen on another address after each start, because the others do not use that address.
    let follower = cluster.follower().await;
    let inside: Address = format!("127.0.0.1:{}", reserved_port()).parse().unwrap();
    let daemon = &mut cluster.members[follower];
    assert_eq!(daemon.stop().await.code(), Some(0));
    published[follower].point_to(inside);
    daemon.arguments(["--listen", &format!("0.0.0.0:{}", inside.port())]);
    daemon.start_again().await;
    cluster.settled(&names).await;

    let leader = cluster.leader().await;
    cluster.members[leader].kill();
    cluster.members[(leader + 1) % 3].sql("INSERT INTO t VALUES (1)").await;
    cluster.members[leader].start_again().await;
    cluster.settled(&names).await;
    cluster.replicas_agree().await;
}

#[tokio::test]
async fn an_address_that_the_machine_lacks_is_rejected_with_a_hint() {
    let mut daemon = Daemon::at("c1", "192.0.2.1:9000".parse().unwrap());
    daemon.start_again().await;
    let rejected = microctl(&daemon, &["init", "c1", "192.0.2.1:9000", "--bootstrap"]).await.failed();
    assert!(rejected.contains("--listen"), "{rejected}");
    daemon.is_uninitialised().await.unwrap();
    assert_eq!(daemon.stop().await.code(), Some(0));
    daemon.arguments(["--listen", "127.0.0.1:0"]);
    let log = daemon.fail_to_start().await;
    assert!(log.contains("fixed port"), "{log}");
}

/// The member listens at another address than the others know, so connections work in one direction only.
#[tokio::test]
async fn a_member_is_told_that_the_others_cannot_reach_it() {
    let mut cluster = TestCluster::start(3).await;
    let index = cluster.follower().await;
    let daemon = &mut cluster.members[index];
    assert_eq!(daemon.stop().await.code(), Some(0));
    daemon.arguments(["--listen", &address_free().to_string()]);
    daemon.spawn();
    let (daemon, other) = (&cluster.members[index], &cluster.members[(index + 1) % 3]);
    let names: Vec<String> = [1, 2].map(|step| cluster.members[(index + step) % 3].name().to_string()).into();
    status_says(daemon, &format!("cannot reach this member at {}", daemon.address())).await;
    status_says(other, &format!("{} can reach this member but is unreachable", daemon.name())).await;
    let status = microctl(daemon, &["status"]).await.done();
    assert!(names.iter().all(|name| status.contains(name)), "{status}");
    assert!(daemon.log().contains("readdress"), "the log has the way out");
}

//! What forwarded traffic costs the daemons: descriptors, handshakes and memory.

use cluster_tests::{Daemon, Fixtures, TestCluster, eventually};
use http::Method;
use http_body_util::BodyExt;
use microcluster_client::Client;
use tokio::task::JoinSet;

fn daemon(name: &str, descriptors: Option<u32>) -> Daemon {
    let mut daemon = Daemon::new(name);
    daemon.run_program(env!("CARGO_BIN_EXE_transaction-daemon"));
    daemon.arguments(["--orders", "--memory-budget", "1GiB"]);
    if let Some(limit) = descriptors {
        daemon.launcher(vec!["sh".into(), "-c".into(), format!(r#"ulimit -n {limit} && exec "$0" "$@""#)]);
    }
    daemon
}

/// `FORWARDED_POLLS=2000` runs it at full size. On a busy machine, an unoptimised daemon then misses its pings.
#[tokio::test]
async fn a_join_succeeds_next_to_a_burst_of_forwarded_long_polls() {
    let count: usize = std::env::var("FORWARDED_POLLS").map_or(300, |count| count.parse().unwrap());
    for descriptors in [None, Some(1024)] {
        let cluster = TestCluster::of(vec![daemon("c1", descriptors), daemon("c2", descriptors)]).await;
        let leader = cluster.leader().await;
        let (leader, follower) = (&cluster.members[leader], &cluster.members[1 - leader]);
        let mut clients = Vec::new();
        for _ in 0..10 {
            let client = follower.tls_client(&follower.trust()).timeout(std::time::Duration::MAX);
            // Connects first, so that its polls share one connection.
            client.status().await.unwrap();
            clients.push(client);
        }
        let poll = async |client: Client| client.query::<()>(Method::GET, "/leader/poll", ()).await;
        let mut polls: JoinSet<_> = clients.into_iter().cycle().take(count).map(poll).collect();
        eventually("all polls wait", async || {
            let (mut started, ended) = (0, polls.try_join_next());
            assert!(ended.is_none(), "{ended:?}");
            for member in [leader, follower] {
                started += member.client().query::<usize>(Method::GET, "/target/polls", ()).await.unwrap();
            }
            if started >= count { Ok(()) } else { Err(started) }
        })
        .await;
        let mut joiner = daemon("c3", descriptors);
        joiner.start_again().await;
        joiner.join_retrying(&follower.token(joiner.name()).await).await;
        eventually("a forwarded call responds", async || {
            follower.client().query::<usize>(Method::GET, "/leader/polls", ()).await
        })
        .await;
        follower.remove(joiner.name()).await;
    }
}

/// `FORWARDED_MIB=2048` runs it at full size.
#[tokio::test]
async fn a_forwarder_keeps_little_of_a_transfer_in_memory() {
    let mebibytes: usize = std::env::var("FORWARDED_MIB").map_or(48, |size| size.parse().unwrap());
    let cluster = TestCluster::of(vec![daemon("c1", None), daemon("c2", None)]).await;
    let forwarder = &cluster.members[1];
    let peak_kib = || -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", forwarder.process_id())).unwrap();
        status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1).unwrap().parse().unwrap()
    };
    let (client, before) = (forwarder.client().on_member(cluster.members[0].name().clone()), peak_kib());
    let stored = client.query_raw(Method::PUT, "/target/upload", vec![0; mebibytes << 20]).await.unwrap();
    let stored: serde_json::Value = serde_json::from_slice(&stored.collect().await.unwrap().to_bytes()).unwrap();
    assert_eq!(stored["metadata"], mebibytes << 20, "{stored}");
    let mut download = client.query_raw(Method::GET, &format!("/target/download/{mebibytes}"), "").await.unwrap();
    let mut length = 0;
    while let Some(frame) = download.frame().await {
        length += frame.unwrap().into_data().unwrap().len();
    }
    let growth = peak_kib().saturating_sub(before);
    println!("the forwarder's peak memory grew by {growth} KiB");
    assert_eq!(length, mebibytes << 20);
    assert!(growth < 20 << 10);
}

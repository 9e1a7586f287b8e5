//! Members of the previous release are replaced one by one, while clients read and write.

use cluster_tests::{Daemon, Requests, TestCluster, Unretried, Writers, binary, microctl};

use crate::programs::{PREVIOUS_RELEASE, released_program};

/// Rows that each writer writes between two steps.
const ROWS: u64 = 50;

/// Upgrades, rolls back and upgrades again, each time in another order. No request to a running member fails, no read
/// is stale, and no acknowledged write is lost.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds a released commit once, which takes minutes: run it by hand before a release"]
async fn clients_notice_no_upgrade_from_the_previous_release() {
    let (old, new) = (released_program(PREVIOUS_RELEASE, "microclusterd", "microclusterd"), binary("microclusterd"));
    let mut daemons = Vec::from(["c1", "c2", "c3"].map(Daemon::new));
    daemons.iter_mut().for_each(|daemon| daemon.run_program(&old));
    let mut cluster = TestCluster::of(daemons).await;
    cluster.any().sql("CREATE TABLE notes (id INTEGER PRIMARY KEY)").await;
    let mut writers = Writers::start(&cluster, 3).await;
    let clients = Unretried::start(&cluster.members, Requests::Sql);
    for (program, order) in [(&new, [0, 1, 2]), (&old, [1, 0, 2]), (&new, [2, 1, 0])] {
        for index in order {
            let member = &mut cluster.members[index];
            let name = member.name().to_string();
            let restart = async {
                assert!(member.stop().await.success());
                member.run_program(program);
                member.start_again().await;
            };
            clients.during_restart(&name, false, restart).await;
            microctl(member, &["cluster", "upgrade", "--wait", "50s"]).await.done();
            clients.advance().await;
            writers.advance(ROWS).await;
        }
    }
    microctl(cluster.any(), &["cluster", "upgrade", "--wait", "50s", "--check"]).await.done();
    println!("{:?}", clients.stop().await);
    writers.stop_and_check(&cluster).await;
    cluster.all_same(3).await;
}

/// Each joiner replays a log that the other version has written from its first entry on.
#[tokio::test]
#[ignore = "builds a released commit once, which takes minutes: run it by hand before a release"]
async fn each_version_joins_a_cluster_of_the_other() {
    let (old, new) = (released_program(PREVIOUS_RELEASE, "microclusterd", "microclusterd"), binary("microclusterd"));
    for programs in [[&old, &new, &old], [&new, &old, &new]] {
        let mut daemons = Vec::from(["c1", "c2", "c3"].map(Daemon::new));
        daemons.iter_mut().zip(programs).for_each(|(daemon, program)| daemon.run_program(program));
        let cluster = TestCluster::of(daemons).await;
        cluster.members[1].sql("CREATE TABLE t AS SELECT random()").await;
        cluster.all_same(3).await;
    }
}

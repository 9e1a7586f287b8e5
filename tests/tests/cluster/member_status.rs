//! The status that the member list shows for a member that is down or untrusted.

use cluster_tests::{TestCluster, eventually};
use microcluster_client::MemberStatus;

/// A machine was set up again and bootstraps a cluster of its own at the address of a member. With a
/// new certificate the members do not trust it; with the old certificate it does not trust them.
#[tokio::test]
async fn a_foreign_daemon_at_the_address_of_a_member_is_not_trusted() {
    let mut cluster = TestCluster::start(3).await;
    wait_status(&cluster, MemberStatus::Online).await;
    let identity = ["server.crt", "server.key"].map(|file| (file, cluster.members[2].read(file)));
    for keeps_identity in [false, true] {
        let daemon = &mut cluster.members[2];
        daemon.kill();
        wait_status(&cluster, MemberStatus::Unreachable).await;
        let daemon = &mut cluster.members[2];
        daemon.wipe();
        if keeps_identity {
            std::fs::create_dir_all(daemon.dir()).unwrap();
            for (file, text) in &identity {
                std::fs::write(daemon.dir().join(file), text).unwrap();
            }
        }
        daemon.start_again().await;
        daemon.bootstrap().await;
        wait_status(&cluster, MemberStatus::NotTrusted).await;
    }
}

/// Waits until the first two members list the third with this status, and each other as online.
async fn wait_status(cluster: &TestCluster, expected: MemberStatus) {
    for member in &cluster.members[..2] {
        let what = format!("{} shows c3 as {expected:?}", member.name());
        eventually(&what, async || {
            let members = member.members().await.map_err(|e| e.to_string())?;
            let seen: Vec<_> = members.iter().map(|member| member.status).collect();
            let is_so = seen == [MemberStatus::Online, MemberStatus::Online, expected];
            is_so.then_some(()).ok_or_else(|| format!("{seen:?}"))
        })
        .await;
    }
}

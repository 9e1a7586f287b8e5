//! A remote follows the renewals by an operator's CA, and no other change of the cluster certificate.

use cluster_tests::{Authority, finished, microctl_command};
use microcluster::testing::Cluster;

use super::{microctl, set};

#[tokio::test]
async fn a_remote_survives_a_renewal_by_the_same_ca_for_the_same_name() {
    let (cluster, home) = (Cluster::start(1, |builder| builder).await, tempfile::tempdir().unwrap());
    let (member, root, other_root) = (cluster.member(0), Authority::new(), Authority::new());
    let remote = async |arguments: &str| {
        finished(microctl_command().env("XDG_CONFIG_HOME", home.path()).args(arguments.split(' '))).await
    };
    let issue =
        async |root: &Authority, names: &str| set(member, "cluster", &root.intermediate().sign(names, -1, 9)).await;
    issue(&root, "localhost,db.example").await;
    let invitation = microctl(member, "users add alice --group admins").await.done();
    remote(&format!("remote add prod {}", invitation.trim())).await.done();
    issue(&root, "new.example,db.example").await;
    remote("--remote prod cluster list").await.done();

    // First the name changes, and then the CA.
    for (root, names) in [(&root, "localhost,a.example"), (&root, "localhost,b.example"), (&other_root, "b.example")] {
        issue(root, names).await;
        let rejected = remote("--remote prod cluster list").await.failed();
        assert!(rejected.contains("microctl remote renew"), "{rejected}");
        remote("remote renew prod").await.done();
        issue(root, names).await;
        remote("--remote prod cluster list").await.done();
    }

    microctl(member, "certificates unset cluster").await.done();
    remote("remote renew prod").await.done();
    issue(&other_root, "b.example").await;
    assert_eq!(remote("--remote prod cluster list").await.code, Some(1), "the remote has forgotten the CA");
}

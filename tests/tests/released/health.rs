//! The diagnosis of a cluster in which some members run the previous release.

use cluster_tests::{Daemon, TestCluster, binary, finished, microctl, status_says};
use microcluster::diagnosis::{self, Problem, Survey};
use microcluster_client::Timestamp;
use tokio::process::Command;

use crate::released::programs::{PREVIOUS_RELEASE, released_program};

#[tokio::test]
#[ignore = "builds a released commit once, which takes minutes: run it by hand before a release"]
async fn a_rolling_upgrade_raises_no_new_problem_and_hides_none() {
    let [old, old_ctl] =
        ["microclusterd", "microctl"].map(|it| released_program(PREVIOUS_RELEASE, "microclusterd", it));
    let mut daemons = Vec::from(["c1", "c2", "c3"].map(Daemon::new));
    daemons.iter_mut().for_each(|daemon| daemon.run_program(&old));
    let mut cluster = TestCluster::of(daemons).await;
    status_says(cluster.any(), "The cluster is healthy.").await;
    for index in 0..3 {
        let member = &mut cluster.members[index];
        assert!(member.stop().await.success());
        member.run_program(binary("microclusterd"));
        member.start_again().await;
        microctl(member, &["cluster", "upgrade", "--wait", "50s", "--require-quorum"]).await.done();
        for member in &cluster.members {
            let survey = Survey::take(&member.client(), member.client().daemon_status().await.unwrap()).await;
            let problems = [diagnosis::of, diagnosis::exported].map(|rules| rules(&survey, Timestamp::now())).concat();
            assert!(problems.iter().all(|problem| matches!(problem, Problem::Upgrade { .. })), "{problems:?}");
            let said = finished(Command::new(&old_ctl).arg("--state-dir").arg(member.dir()).arg("status")).await.done();
            assert!(
                said.lines().all(|line| !line.starts_with('-') || line.starts_with("- The upgrade waits")),
                "{said}"
            );
        }
        if index == 0 {
            // Only the status of the old member has this, and its probe does not.
            let old = &mut cluster.members[1];
            assert!(old.stop().await.success());
            old.arguments(["--backup-every", "1s", "--backup-dir", "/dev/null/backups"]);
            old.start_again().await;
            old.arguments([""; 0]);
            status_says(&cluster.members[0], "Backups on c2 are failing: cannot use the directory").await;
        }
    }
    status_says(cluster.any(), "The cluster is healthy.").await;
}

//! Backups and restores in a cluster that is mixed with 0.1.16, which checks a restore file with SHA-256.

use cluster_tests::{Daemon, TestCluster, binary, finished, microctl};
use tokio::process::Command;

use crate::released::programs::released_program;

const VERSION_0_1_16: &str = "36f5300";

#[tokio::test]
#[ignore = "builds a released commit once, which takes minutes: run it by hand before a release"]
async fn each_version_restores_the_backup_of_the_other_on_all_members() {
    let [old, old_microctl] =
        ["microclusterd", "microctl"].map(|it| released_program(VERSION_0_1_16, "microclusterd", it));
    let mut daemons = ["c1", "c2", "c3"].map(Daemon::new);
    daemons.iter_mut().for_each(|daemon| daemon.run_program(&old));
    let mut cluster = TestCluster::of(daemons.into()).await;
    cluster.any().sql("CREATE TABLE t (a); INSERT INTO t VALUES (randomblob(3 << 20))").await;
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup.tar.gz");
    for upgraded in 0..3 {
        let member = &mut cluster.members[upgraded];
        assert!(member.stop().await.success());
        member.run_program(binary("microclusterd"));
        member.start_again().await;
        microctl(member, &["cluster", "upgrade", "--wait", "50s"]).await.done();
        // c3 is the last member with 0.1.16.
        for (from, through) in [(0, 2), (2, 0)].map(|(from, to)| (&cluster.members[from], &cluster.members[to])) {
            microctl(from, &["backup", backup.to_str().unwrap(), "--yes"]).await.done();
            finished(Command::new(&old_microctl).args(["backup", "check"]).arg(&backup)).await.done();
            from.sql("UPDATE t SET a = NULL").await;
            let report = through.client().restore(tokio::fs::File::open(&backup).await.unwrap(), false).await.unwrap();
            assert_eq!(report.late_members, [].into(), "each member has accepted the file");
            for member in &cluster.members {
                assert_eq!(member.sql("SELECT length(a) FROM t").await, [[3 << 20]]);
            }
        }
    }
    cluster.all_same(3).await;
}

#[tokio::test]
#[ignore = "builds a released commit once, which takes minutes: run it by hand before a release"]
async fn a_corrupt_backup_starts_no_bootstrap_with_either_daemon_and_either_microctl() {
    let old = |name| released_program(VERSION_0_1_16, "microclusterd", name);
    let (cluster, dir) = (TestCluster::start(1).await, tempfile::tempdir().unwrap());
    let backup = dir.path().join("backup.tar.gz");
    microctl(cluster.any(), &["backup", backup.to_str().unwrap()]).await.done();
    let content = std::fs::read(&backup).unwrap();
    std::fs::write(&backup, &content[..content.len() - 1]).unwrap();
    for (program, client) in [(old("microclusterd"), binary("microctl")), (binary("microclusterd"), old("microctl"))] {
        let mut daemon = Daemon::new("n1");
        daemon.run_program(program);
        daemon.start_again().await;
        let mut init = Command::new(client);
        init.arg("--state-dir").arg(daemon.dir()).args(["init", "n1", &daemon.address().to_string(), "--bootstrap"]);
        let error = finished(init.arg("--restore").arg(&backup)).await.failed();
        // This is the error of `microctl`'s own check.
        assert!(error.contains("backup.tar.gz is not a backup that can be restored: it is corrupt"), "{error}");
    }
}

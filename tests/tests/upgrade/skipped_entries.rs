//! The ways past a log entry that a binary cannot apply. `microctl` lacks the application's function `f`.

use cluster_tests::s3_server::S3Server;
use cluster_tests::{Daemon, Finished, TestCluster, finished, microctl, microctl_command, microctl_with, status_says};

use super::assert_has;
use super::functions::{cluster, stop_with_unapplied_write, sum};

const BUCKET: &str = "s3://backups/production";
const CHECK: [&str; 3] = ["backup", "check", BUCKET];
const STATEMENT: &str = "in: INSERT INTO t VALUES (f(?)).";

/// A stopped cluster whose databases lack a write with `f`, and a bucket with a full backup from before that write.
async fn stopped_with_bucket(size: usize) -> (TestCluster, S3Server) {
    let (mut cluster, s3) = (cluster(&vec![Some(0); size]).await, S3Server::start().await);
    cluster.any().sql("INSERT INTO t VALUES (5)").await;
    for member in &mut cluster.members {
        assert!(member.stop().await.success());
        s3.environment().into_iter().for_each(|(name, value)| member.environment(name, value));
        member.environment("MICROCLUSTERD_BACKUP_TO", BUCKET);
        member.environment("MICROCLUSTERD_BACKUP_KEEP", "1");
    }
    cluster.start_all().await;
    flush(cluster.any()).await;
    stop_with_unapplied_write(&mut cluster).await;
    (cluster, s3)
}

async fn flush(member: &Daemon) {
    microctl(member, &["waitready"]).await.done();
    microctl(member, &["backup", "flush"]).await.done();
}

async fn with_bucket(s3: &S3Server, member: &Daemon, arguments: &[&str]) -> Finished {
    finished(microctl_command().envs(s3.environment()).arg("--state-dir").arg(member.dir()).args(arguments)).await
}

/// The value of the option that an error proposes.
#[track_caller]
fn proposed(error: &str) -> String {
    assert_has(error, &["no such function: f", STATEMENT, "First try the release", "may have been acknowledged"]);
    error.split("`--skip-entry ").nth(1).and_then(|rest| rest.split('`').next()).unwrap().to_owned()
}

fn old_databases(member: &Daemon) -> usize {
    let names = std::fs::read_dir(member.dir()).unwrap().map(|file| file.unwrap().file_name());
    names.filter(|name| name.to_string_lossy().starts_with("db_backup.")).count()
}

#[tokio::test]
async fn a_sole_member_starts_without_the_named_write_and_its_backups_continue() {
    let (mut cluster, s3) = stopped_with_bucket(1).await;
    let member = &mut cluster.members[0];
    let entry = proposed(&member.fail_to_start().await);
    member.environment("MICROCLUSTERD_SKIP_ENTRY", &format!("0123456789ab{}", &entry[12..]));
    assert_eq!(proposed(&member.fail_to_start().await), entry, "the option names another cluster");
    assert_eq!(old_databases(member), 0);

    member.environment("MICROCLUSTERD_SKIP_ENTRY", &format!("{entry}-999999"));
    member.start_again().await;
    member.sql("INSERT INTO t VALUES (10)").await;
    flush(member).await;
    with_bucket(&s3, member, &CHECK).await.done();
    member.kill();
    member.start_again().await;
    assert_eq!((sum(member).await, old_databases(member)), (15, 1));
    assert_has(&status_says(member, "Warning: skipped a write of log entry").await, &[STATEMENT, "db_backup."]);
    microctl(member, &["cluster", "repair", "--dismiss"]).await.done();
    assert!(!microctl(member, &["status"]).await.stdout.contains("skipped"));
}

#[tokio::test]
async fn a_quorum_recovery_drops_the_named_write() {
    let mut cluster = cluster(&[Some(0); 2]).await;
    stop_with_unapplied_write(&mut cluster).await;
    let member = &mut cluster.members[0];
    let listed = microctl(member, &["cluster", "list", "--local", "-f", "json"]).await.done();
    let mut members: Vec<serde_json::Value> = serde_json::from_str(&listed).unwrap();
    (members[0]["role"], members[1]["role"]) = ("voter".into(), "spare".into());
    let members = serde_json::to_string(&members).unwrap();
    let entry = proposed(&microctl_with(member, &["cluster", "edit"], &members).await.failed());
    let edited = microctl_with(member, &["cluster", "edit", "--skip-entry", &entry], &members).await;
    assert_has(&edited.stderr, &["Warning: skipped a write", STATEMENT]);
    edited.done();
    member.start_again().await;
    assert_eq!((sum(member).await, old_databases(member)), (0, 1));
    status_says(member, "Warning: skipped a write of log entry").await;
}

#[tokio::test]
async fn point_in_time_recovery_passes_the_entry_on_request_and_need_not_after_a_repair() {
    let (mut cluster, s3) = stopped_with_bucket(3).await;
    cluster.start_all().await;
    let member = cluster.any();
    status_says(member, "cluster repair --from").await;
    member.sql("INSERT INTO t VALUES (10)").await;
    flush(member).await;
    let entry = proposed(&with_bucket(&s3, member, &CHECK).await.failed());

    let mut restored = Daemon::new("r1");
    super::functions::release(None).install(&mut restored);
    restored.start_again().await;
    let address = restored.address().to_string();
    let init = ["init", "r1", &address, "--bootstrap", "--restore", BUCKET, "--skip-entry", &entry];
    let initialised = with_bucket(&s3, &restored, &init).await;
    assert_has(&initialised.stderr, &["Warning: skipped a write", STATEMENT]);
    initialised.done();
    assert_eq!(sum(&restored).await, 15);
    assert_has(&status_says(&restored, "Warning: skipped a write").await, &[BUCKET]);

    microctl(member, &["cluster", "repair", "--from", "c2"]).await.done();
    flush(member).await;
    with_bucket(&s3, member, &CHECK).await.done();
    let ranges = with_bucket(&s3, member, &["backup", "list", BUCKET, "-f", "json"]).await.done();
    let ranges: Vec<serde_json::Value> = serde_json::from_str(&ranges).unwrap();
    assert_eq!(ranges.iter().filter_map(|range| range["full_backups"].as_u64()).sum::<u64>(), 2, "{ranges:?}");
}

//! The ways past a log entry that a binary cannot apply. `microctl` lacks the application's function `f`.

use cluster_tests::evolving::shop::TOOL_VARIABLE;
use cluster_tests::s3_server::S3Server;
use cluster_tests::{
    Daemon, Finished, TestCluster, binary, finished, microctl, microctl_command, microctl_with, status_says,
};

use super::assert_has;
use super::functions::{
    INSERT, cluster, keep_databases, mark_all_members, return_to_kept_databases, start, stop_with_unapplied_write, sum,
};

const BUCKET: &str = "s3://backups/production";
const CHECK: [&str; 3] = ["backup", "check", BUCKET];
const STATEMENT: &str = "in: INSERT INTO t VALUES (f(?)).";

const RELEASE_FIRST: &str = "First try the release";
const TOOL_FIRST: &str = "First run the command with the application's own command-line tool";

/// A cluster with one row, and a bucket with its full backup.
async fn cluster_with_bucket(size: usize) -> (TestCluster, S3Server) {
    let (mut cluster, s3) = (cluster(&vec![Some(0); size]).await, S3Server::start().await);
    cluster.any().sql("INSERT INTO t VALUES (5)").await;
    for member in &mut cluster.members {
        assert!(member.stop().await.success());
        s3.environment().into_iter().for_each(|(name, value)| member.environment(name, value));
        member.environment("MICROCLUSTERD_BACKUP_TO", BUCKET);
        member.environment("MICROCLUSTERD_BACKUP_KEY", "none");
        member.environment("MICROCLUSTERD_BACKUP_KEEP", "1");
    }
    cluster.start_all().await;
    flush(cluster.any()).await;
    (cluster, s3)
}

async fn flush(member: &Daemon) {
    microctl(member, &["waitready"]).await.done();
    microctl(member, &["backup", "flush"]).await.done();
}

async fn with_bucket(s3: &S3Server, member: &Daemon, arguments: &[&str]) -> Finished {
    finished(microctl_command().envs(s3.environment()).arg("--state-dir").arg(member.dir()).args(arguments)).await
}

/// Runs the application's own tool, which has `f`.
async fn tool_with_bucket(s3: &S3Server, member: &Daemon, arguments: &[&str]) -> Finished {
    let mut command = tokio::process::Command::new(binary("evolving-daemon"));
    command.env(TOOL_VARIABLE, "f").envs(s3.environment()).stdin(std::process::Stdio::null());
    finished(command.arg("--state-dir").arg(member.dir()).args(arguments)).await
}

/// The value of the option that an error proposes after its `first_step`.
#[track_caller]
fn proposed(error: &str, first_step: &str) -> String {
    assert_has(error, &["no such function: f", STATEMENT, first_step, "may have been acknowledged"]);
    assert!(error.find(first_step) < error.find("`--skip-entry"), "{error}");
    error.split("`--skip-entry ").nth(1).and_then(|rest| rest.split('`').next()).unwrap().to_owned()
}

fn old_databases(member: &Daemon) -> usize {
    let names = std::fs::read_dir(member.dir()).unwrap().map(|file| file.unwrap().file_name());
    names.filter(|name| name.to_string_lossy().starts_with("db_backup.")).count()
}

#[tokio::test]
async fn a_sole_member_starts_without_the_named_write_and_its_backups_continue() {
    let (mut cluster, s3) = cluster_with_bucket(1).await;
    stop_with_unapplied_write(&mut cluster).await;
    let member = &mut cluster.members[0];
    let entry = proposed(&member.fail_to_start().await, RELEASE_FIRST);
    member.environment("MICROCLUSTERD_SKIP_ENTRY", &format!("0123456789ab{}", &entry[12..]));
    assert_eq!(proposed(&member.fail_to_start().await, RELEASE_FIRST), entry, "the option names another cluster");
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
async fn one_error_names_the_writes_of_all_terms_as_one_option() {
    let mut cluster = cluster(&[Some(0)]).await;
    keep_databases(&mut cluster).await;
    for _ in 0..2 {
        let member = &mut cluster.members[0];
        for sql in [INSERT, "INSERT INTO t VALUES (100)", INSERT] {
            member.sql(sql).await;
        }
        member.kill();
        member.start_again().await;
    }
    return_to_kept_databases(&mut cluster);
    let member = &mut cluster.members[0];
    let error = member.fail_to_start().await;
    assert_has(&error, &["It also cannot apply 3 later writes", "to drop these 4 writes"]);
    member.environment("MICROCLUSTERD_SKIP_ENTRY", &proposed(&error, RELEASE_FIRST));
    member.start_again().await;
    assert_eq!(sum(member).await, 200);
}

#[tokio::test]
async fn microctl_names_the_tool_of_the_application_which_restores_every_write() {
    let (cluster, s3) = cluster_with_bucket(1).await;
    let member = cluster.any();
    for _ in 0..2 {
        member.sql(INSERT).await;
        flush(member).await;
    }
    let restore = ["restore", BUCKET, "--yes"];
    let error = with_bucket(&s3, member, &restore).await.failed();
    assert_has(&error, &["to drop these 2 writes"]);
    with_bucket(&s3, member, &["backup", "check", BUCKET, "--skip-entry", &proposed(&error, TOOL_FIRST)]).await.done();
    tool_with_bucket(&s3, member, &restore).await.done();
    assert_eq!(sum(member).await, 7);
}

#[tokio::test]
async fn a_quorum_recovery_drops_the_named_write() {
    let mut cluster = cluster(&[Some(0); 2]).await;
    stop_with_unapplied_write(&mut cluster).await;
    cluster.members.iter_mut().for_each(Daemon::spawn);
    status_says(&cluster.members[0], "the entry on: c1, c2. As a last resort").await;
    cluster.members.iter_mut().for_each(Daemon::kill);
    let member = &mut cluster.members[0];
    let listed = microctl(member, &["cluster", "list", "--local", "-f", "json"]).await.done();
    let mut members: Vec<serde_json::Value> = serde_json::from_str(&listed).unwrap();
    (members[0]["role"], members[1]["role"]) = ("voter".into(), "spare".into());
    let members = serde_json::to_string(&members).unwrap();
    let entry = proposed(&microctl_with(member, &["cluster", "edit"], &members).await.failed(), TOOL_FIRST);
    let edited = microctl_with(member, &["cluster", "edit", "--skip-entry", &entry], &members).await;
    assert_has(&edited.stderr, &["Warning: this recovery drops 1 write", "Warning: skipped a write", STATEMENT]);
    edited.done();
    member.start_again().await;
    assert_eq!((sum(member).await, old_databases(member)), (0, 1));
    status_says(member, "Warning: skipped a write of log entry").await;
}

#[tokio::test]
async fn point_in_time_recovery_passes_the_entry_on_request_and_need_not_after_a_repair() {
    let (cluster, s3) = cluster_with_bucket(3).await;
    mark_all_members(&cluster).await;
    let member = cluster.any();
    member.sql("INSERT INTO t VALUES (10)").await;
    // The repair names a whole second, which must be later than the writes.
    let second = || microcluster_client::Timestamp::now().unix_seconds();
    let written_at = second();
    cluster_tests::eventually("the next second begins", async || {
        (second() > written_at).then_some(()).ok_or("not yet")
    })
    .await;
    flush(member).await;
    let entry = proposed(&with_bucket(&s3, member, &CHECK).await.failed(), TOOL_FIRST);

    let restored = start("r1", None).await;
    let address = restored.address().to_string();
    let init = ["init", "r1", &address, "--bootstrap", "--restore", BUCKET, "--skip-entry", &entry];
    let initialised = with_bucket(&s3, &restored, &init).await;
    assert_has(&initialised.stderr, &["Warning: skipped a write", STATEMENT]);
    initialised.done();
    assert_eq!(sum(&restored).await, 15);
    assert_has(&status_says(&restored, "Warning: skipped a write").await, &[BUCKET]);

    let repaired = microctl(member, &["cluster", "repair", "--yes", "--from", "c2"]).await;
    let moment = repaired.stderr.split("FILE --at ").nth(1).and_then(|rest| rest.lines().next()).unwrap().to_owned();
    repaired.done();
    flush(member).await;
    // The point in time that the repair has named still has the write.
    let earlier = with_bucket(&s3, member, &["backup", "check", BUCKET, "--at", &moment]).await;
    assert_eq!(proposed(&earlier.failed(), TOOL_FIRST), entry);
    with_bucket(&s3, member, &CHECK).await.done();
    let ranges = with_bucket(&s3, member, &["backup", "list", BUCKET, "-f", "json"]).await.done();
    let ranges: Vec<serde_json::Value> = serde_json::from_str(&ranges).unwrap();
    assert_eq!(ranges.iter().filter_map(|range| range["full_backups"].as_u64()).sum::<u64>(), 2, "{ranges:?}");
}

//! Latency at a fixed rate while a cluster copies or reads all of its data. Each kind of work runs once.

use std::path::Path;
use std::time::{Duration, SystemTime};

use cluster_tests::{Daemon, TestCluster};
use tokio::time::sleep;

use crate::fixed_rate::{AFTERMATH, LIGHT, measure, print_heading, print_row, sync_disk};
use crate::process::{microctl_of, move_to, run_in};
use crate::system::System;
use crate::{Arguments, versions, wait_for};

/// Members take turns of this length to vacuum, in the order of their joins.
const VACUUM_TURN_SECONDS: u64 = 600;
/// A vacuum is due once a quarter of the database and 64 MiB are unused.
const UNUSED_MEGABYTES_MIN: u32 = 70;

pub async fn compare(arguments: &Arguments) {
    print_heading();
    // One after the other, because the other members of a cluster would vacuum during the next measurement.
    for (version, program) in versions(arguments, "microclusterd") {
        run(&System::over_tls(version, &program).await, &program, arguments).await;
    }
}

async fn run(system: &System, program: &Path, arguments: &Arguments) {
    let System::Microcluster { cluster, .. } = system else { unreachable!("only versions are compared") };
    let cgroup = arguments.cgroup.as_deref();
    let microctl = async |member: &Daemon, words: &[&str]| {
        run_in(cgroup, microctl_of(program, member).args(words)).await;
    };
    let unused = (arguments.megabytes * 3 / 10).max(UNUSED_MEGABYTES_MIN);
    fill(cluster, "kept", arguments.megabytes.saturating_sub(unused)).await;
    fill(cluster, "dropped", unused).await;
    sync_disk();
    system.process_ids().into_iter().for_each(|id| move_to(cgroup, id));
    eprintln!("{}: the data is loaded", system.name());

    let wait = async { sleep(arguments.duration).await };
    print_row("no background work", system, &[measure(system, LIGHT, wait, Duration::ZERO).await]);
    let leader = &cluster.members[cluster.leader().await];
    let backup = leader.dir().with_file_name("backup.tar.gz");
    report("backup", system, microctl(leader, &["backup", backup.to_str().unwrap()])).await;
    report("verify", system, microctl(leader, &["cluster", "verify"])).await;

    let mut joiner = Daemon::new("c4");
    joiner.run_program(program);
    joiner.start_again().await;
    move_to(cgroup, joiner.process_id());
    let (token, address) = (leader.token(joiner.name()).await, joiner.address().to_string());
    report("join", system, microctl(&joiner, &["init", "c4", &address, "--token", token.expose()])).await;
    leader.remove(joiner.name()).await;
    drop(joiner);

    // A vacuum delays writes most on the leader. It cannot be requested, and starts within a minute.
    let turn = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() / VACUUM_TURN_SECONDS;
    microctl(leader, &["cluster", "leader", cluster.members[turn as usize % 3].name().as_str()]).await;
    sync_disk();
    leader.sql("DROP TABLE dropped").await;
    let member = wait_for("a vacuum", async || cluster.members.iter().position(has_copy)).await;
    let role = if member == cluster.leader().await { "leader" } else { "follower" };
    let vacuum = wait_for("the end of the vacuum", async || (!has_copy(&cluster.members[member])).then_some(()));
    report(&format!("vacuum of {role}"), system, vacuum).await;
}

async fn report(name: &str, system: &System, work: impl Future<Output = ()>) {
    print_row(name, system, &[measure(system, LIGHT, work, AFTERMATH).await]);
}

/// Creates a table of rows that take 1 kB each, and that compress to a half.
async fn fill(cluster: &TestCluster, table: &str, megabytes: u32) {
    cluster.any().sql(&format!("CREATE TABLE {table} (id INTEGER PRIMARY KEY, value TEXT NOT NULL)")).await;
    let insert = format!(
        "WITH RECURSIVE n (i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n LIMIT 1000)
        INSERT INTO {table} (value) SELECT hex(randomblob(495)) FROM n"
    );
    // Through all members, so that none falls behind.
    for member in cluster.members.iter().cycle().take(megabytes as usize) {
        member.sql(&insert).await;
    }
}

/// Whether the member is writing a copy of its database.
fn has_copy(member: &Daemon) -> bool {
    let prefix = format!("snapshot-{}-", member.process_id());
    let mut files = std::fs::read_dir(member.dir().join("database/state")).unwrap();
    files.any(|file| file.unwrap().file_name().to_string_lossy().starts_with(&prefix))
}

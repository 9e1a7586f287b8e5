//! Members of a released version are replaced one by one, while clients write.

use std::path::{Path, PathBuf};
use std::process::Command;

use cluster_tests::{Daemon, Requests, RollingUpgrade, TestCluster, Writers, binary};

/// The oldest version that supports a rolling upgrade to this one.
const VERSION_0_1_0: &str = "4ca4af6";
/// From this version on, old and new members serve side by side.
const VERSION_0_1_1: &str = "8040838";
pub const VERSION_0_1_2: &str = "38a733a";
/// Rows that each writer writes between two steps.
const ROWS: u64 = 200;

#[tokio::test]
#[ignore = "builds a released commit once, which takes minutes: run it by hand before a release"]
async fn an_upgrade_under_load_loses_no_write() {
    let released = build(VERSION_0_1_0, "microclusterd", "microclusterd");
    let members = ["c1", "c2", "c3"].map(|name| {
        let mut daemon = Daemon::new(name);
        daemon.run_program(&released);
        daemon
    });
    let mut cluster = TestCluster::of(members.into()).await;
    let mut writers = Writers::start(&cluster, 4).await;
    writers.advance(ROWS).await;
    for index in 0..cluster.members.len() {
        let member = &mut cluster.members[index];
        if index == 2 {
            // The upgraded members lead while this old member is down. It must understand their log
            // entries after its restart, and it is then the only member that serves.
            assert!(member.stop().await.success());
            member.spawn();
            writers.advance(ROWS).await;
        }
        assert!(member.stop().await.success());
        member.run_program(binary("microclusterd"));
        member.spawn();
        writers.advance(ROWS).await;
    }
    cluster.settled(&["c1", "c2", "c3"]).await;
    writers.advance(ROWS).await;
    writers.stop_and_check(&cluster).await;
    cluster.all_same(3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds a released commit once, and takes minutes: run it by hand before a release"]
async fn clients_notice_no_upgrade_from_0_1_1() {
    upgrade_in_many_orders(VERSION_0_1_1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds a released commit once, and takes minutes: run it by hand before a release"]
async fn clients_notice_no_upgrade_from_0_1_2() {
    upgrade_in_many_orders(VERSION_0_1_2).await;
}

async fn upgrade_in_many_orders(commit: &str) {
    let released = build(commit, "microclusterd", "microclusterd");
    let old = |daemon: &mut Daemon| daemon.run_program(&released);
    let new = |daemon: &mut Daemon| daemon.run_program(binary("microclusterd"));
    let is_from_8040838 = commit == VERSION_0_1_1;
    RollingUpgrade { old: &old, new: &new, requests: Requests::Sql, is_from_8040838 }.run_many().await;
}

/// Builds a program of a commit unless it exists, and returns its path.
pub fn build(commit: &str, package: &str, program: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace");
    let source = root.join("target/released").join(commit);
    let program = source.join("target/release").join(program);
    if !program.is_file() {
        std::fs::create_dir_all(&source).unwrap();
        run(Command::new("sh")
            .args(["-c", &format!("git archive {commit} | tar -x -C '{}'", source.display())])
            .current_dir(root));
        let mut cargo = Command::new("cargo");
        cargo.args(["build", "--release", "--locked", "-p", package]).current_dir(&source);
        run(cargo.env_remove("CARGO_TARGET_DIR"));
    }
    program
}

fn run(command: &mut Command) {
    let status = command.status().unwrap_or_else(|e| panic!("{command:?}: {e}"));
    assert!(status.success(), "{command:?} ends with {status}");
}

//! Zero-downtime upgrades of real daemons, and renewal of member certificates.

mod absent_members;
mod broken_release;
mod declarations;
mod functions;
mod migration_lists;
mod migration_record;
mod own_certificate;
mod power_loss;
mod restart_gate;
mod rolling;
mod serving;
mod skipped_entries;
mod unrepeatable_migrations;
mod wrong_release;

use cluster_tests::{Daemon, TestCluster, binary, microctl};

/// Installs a release of the product for notes.
fn install(daemon: &mut Daemon, release: u32) {
    daemon.run_program(binary("steppable-daemon"));
    daemon.arguments(["--release", &release.to_string()]);
}

fn daemon_of(name: &str, release: u32) -> Daemon {
    let mut daemon = Daemon::new(name);
    install(&mut daemon, release);
    daemon
}

async fn cluster_of(count: usize, release: u32) -> TestCluster {
    TestCluster::of((1..=count).map(|number| daemon_of(&format!("c{number}"), release)).collect()).await
}

/// Restarts a member with a release, and returns what `cluster upgrade --wait` prints there.
async fn restart(daemon: &mut Daemon, release: u32) -> String {
    assert!(daemon.stop().await.success());
    install(daemon, release);
    daemon.spawn();
    microctl(daemon, &["cluster", "upgrade", "--wait", "50s"]).await.done()
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in: {text}");
}

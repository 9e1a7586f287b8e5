//! Runs the commands whose output the handbook shows, on a cluster that loses two of its three members and recovers.
//!
//! A console block follows the comment `<!-- output: SCENE -->`. Its commands run on a terminal of `c1`, once the
//! cluster is in that scene. To rewrite the output:
//!
//! ```sh
//! MICROCLUSTER_WRITE_DOC=1 cargo test --workspace --test daemons book::transcripts
//! ```

mod screen;

use std::collections::BTreeSet;
use std::fs;

use cluster_tests::{Daemon, TestCluster, eventually, microctl, on_terminal, status_says};
use tempfile::TempDir;

use crate::book::{doc, pages, read};

const UPDATE: &str = "MICROCLUSTER_WRITE_DOC";
const MARK: &str = "<!-- output: ";
const STATE_DIR: &str = "/var/lib/microcluster";
/// The test's daemons run as the test's own user.
const AS_DAEMON: &str = "sudo -u microcluster ";

#[tokio::test]
async fn the_handbook_shows_what_the_commands_print() {
    let daemons = ["c1", "c2", "c3"].map(Daemon::new).into();
    let (cluster, work_dir) = (TestCluster::unwatched(daemons).await, tempfile::tempdir().unwrap());
    let mut stage = Stage { cluster, work_dir, played: BTreeSet::new() };
    for (member, domain) in stage.cluster.members.iter().zip(1..) {
        set_failure_domain(member, domain).await;
    }
    stage.first().sql("CREATE TABLE orders (id INTEGER PRIMARY KEY, item TEXT)").await;
    status_says(stage.first(), "Failure domain 1 or 2 or 3 can fail").await;
    stage.play("healthy").await;

    stage.cluster.members[2].kill();
    status_says(stage.first(), "c3 is unreachable").await;
    stage.play("degraded").await;

    eventually("c1 leads", async || stage.lead().await).await;
    stage.cluster.members[1].kill();
    status_says(stage.first(), "cluster edit").await;
    stage.play("no quorum").await;

    stage.cluster.members[0].stop().await;
    stage.play("stopped").await;

    stage.cluster.members[0].start_again().await;
    stage.play("recovered").await;

    for (name, domain) in [("c4", 2), ("c5", 3)] {
        set_failure_domain(stage.cluster.add(name).await, domain).await;
    }
    stage.cluster.settled(&["c1", "c4", "c5"]).await;
    status_says(stage.first(), "Failure domain 1 or 2 or 3 can fail").await;
    stage.play("replaced").await;

    for page in pages() {
        for rest in read(&doc().join(&page)).split(MARK).skip(1) {
            let scene = rest.split_once(" -->\n```console\n$ ").map(|(scene, _)| scene);
            assert!(scene.is_some_and(|scene| stage.played.contains(scene)), "{page}: not run: {MARK}{rest:.40}");
        }
    }
}

async fn set_failure_domain(member: &Daemon, domain: u64) {
    let change = format!(r#"{{"failure-domain": {domain}}}"#);
    eventually("the failure domain is set", async || {
        let set = microctl(member, &["query", "-X", "PATCH", "-d", &change, "/core/1.0/daemon/config"]).await;
        if set.code == Some(0) { Ok(()) } else { Err(set.stderr) }
    })
    .await;
}

struct Stage {
    cluster: TestCluster,
    /// Holds the files that the commands write.
    work_dir: TempDir,
    played: BTreeSet<&'static str>,
}

impl Stage {
    fn first(&self) -> &Daemon {
        &self.cluster.members[0]
    }

    /// Runs the blocks of a scene in all pages.
    async fn play(&mut self, scene: &'static str) {
        let start = format!("{MARK}{scene} -->\n```console\n");
        for page in pages() {
            let text = read(&doc().join(&page));
            let mut parts = text.split(&start);
            let mut updated = parts.next().unwrap().to_owned();
            for part in parts {
                let (block, rest) = part.split_at(part.find("```").unwrap());
                updated += &start;
                for (command, shown) in screen::commands(block) {
                    updated += &format!("$ {command}\n{}", self.output(&page, command, shown).await);
                }
                updated += rest;
                self.played.insert(scene);
            }
            if updated != text {
                fs::write(doc().join(page), updated).unwrap();
            }
        }
        assert!(self.played.contains(scene), "no page shows the scene {scene:?}");
    }

    /// Waits until a command prints what the page shows, because a loaded machine causes passing problems. Returns the
    /// text for the page, which changes only on request.
    async fn output(&self, page: &str, command: &str, shown: &str) -> String {
        let what = format!("{page} shows the output of `{command}` (to rewrite it, set {UPDATE}=1)");
        eventually(&what, async || {
            self.lead().await?;
            let printed = self.run(command).await;
            if screen::is_alike(&printed, shown) {
                Ok(shown.to_owned())
            } else if std::env::var_os(UPDATE).is_some() {
                Ok(printed)
            } else {
                Err(format!("it prints:\n{printed}"))
            }
        })
        .await
    }

    /// Takes leadership back after an election, because the pages name `c1` as the leader.
    async fn lead(&self) -> Result<(), String> {
        let first = self.first();
        let leader = first.status().await.ok().filter(|status| status.quorum).and_then(|status| status.leader);
        if leader.is_some_and(|leader| leader.name != *first.name()) {
            first.client().transfer_leadership(first.name()).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Runs a command, and gives its output the state directory and the addresses of the handbook.
    async fn run(&self, command: &str) -> String {
        let state_dir = self.first().dir().display().to_string();
        let command = command.replace(AS_DAEMON, "").replace(STATE_DIR, &state_dir);
        let line = format!("stty cols 200; cd '{}'; {command}", self.work_dir.path().display());
        let mut printed = on_terminal(self.first(), &line).await.stdout.replace(&state_dir, STATE_DIR);
        for (member, number) in self.cluster.members.iter().zip(1..) {
            printed = printed.replace(&member.address().to_string(), &format!("10.0.0.{number}:9000"));
        }
        screen::for_page(&printed)
    }
}

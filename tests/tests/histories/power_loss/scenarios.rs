//! The kinds of work in whose middle the power fails, and what must hold after each. All members serve before and after
//! a scene.

use std::future::pending;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use bytes::Bytes;
use cluster_tests::{address_free, binary, eventually, microctl, microctl_command};
use http::Method;
use microcluster_client::{Client, ControlRequest, Error, SqlRequest};
use rand::RngExt;
use serde_json::json;

use super::site::{SPARE, Site};
use super::supply::Step;
use crate::histories::test_bed::MEMBERS;

/// So many requests of a MiB have a member shorten its log.
const BALLAST_MIB: usize = 34;
/// How many cuts hit a member that needs a snapshot.
const SNAPSHOT_CUTS: usize = 4;

impl Site {
    pub async fn writes(&mut self) {
        let member = self.any_member();
        self.plan(member, Step::Routine, 0..40);
        self.cut_during("writes", pending::<()>()).await;
        self.recover().await;
    }

    /// The power fails again while the members repair their logs and elect a leader.
    pub async fn start_after_a_cut(&mut self) {
        let member = self.any_member();
        self.plan(member, Step::Routine, 0..20);
        self.cut_during("writes", pending::<()>()).await;
        self.plan(member, Step::Routine, 0..20);
        self.spawn_members();
        self.cut_during("start", pending::<()>()).await;
        self.recover().await;
    }

    /// One disk has no space for a while, and the power fails before or after its member has noticed.
    pub async fn full_disk(&mut self) {
        let member = self.any_member();
        self.disks[member].set_full(true);
        // The member may end by itself.
        self.unplugged(member);
        self.run.advance(self.random.random_range(20..200)).await;
        self.daemon(member).kill();
        self.cut_during("full disk", async {}).await;
        self.disks[member].set_full(false);
        self.recover().await;
    }

    /// An acknowledged join holds, and an interrupted one is complete or can be repeated. The same for a removal.
    pub async fn join_and_removal(&mut self) {
        let (name, client) = (self.spare.name().clone(), self.spare.client());
        self.spawn(SPARE);
        eventually("the spare machine starts", async || client.ready().await).await;
        let token = self.cluster.any().token(&name).await;
        let request = ControlRequest::join(name.clone(), self.spare.address(), token);
        self.plan(SPARE, Step::Rare, 0..70);
        let is_acknowledged = matches!(self.cut_during("join", client.control(&request)).await, Some(Ok(())));
        self.spawn(SPARE);
        self.recover().await;
        let has_joined = eventually("the machine is a member or uninitialised", async || {
            match self.spare.is_uninitialised().await {
                Ok(()) => Ok(false),
                Err(_) => self.spare.try_sql("SELECT count(*) FROM sqlite_schema").await.map(|_| true),
            }
        })
        .await;
        assert!(has_joined || !is_acknowledged, "the join was acknowledged, and is lost");
        if !has_joined {
            client.control(&request).await.expect("the same token is still valid");
        }
        self.cluster.settled(&["c1", "c2", "c3", "c4"]).await;

        let member = self.cluster.any().client();
        self.plan(SPARE, Step::Rare, 0..30);
        let removal = self.cut_during("removal", member.remove_cluster_member(&name, false)).await;
        self.spawn(SPARE);
        self.recover().await;
        if let Some(Ok(())) = removal {
            self.cluster.settled(&["c1", "c2", "c3"]).await;
        }
        self.cluster.any().remove(&name).await;
        self.spare.wait_uninitialised().await;
        self.unplugged(SPARE).kill();
        self.cluster.settled(&["c1", "c2", "c3"]).await;
    }

    /// The others shorten their logs while a member is down, so that it needs a snapshot.
    pub async fn snapshot(&mut self) {
        let (behind, other) = (self.any_member(), self.random.random_range(1..MEMBERS));
        let other = (behind + other) % MEMBERS;
        let (client, snapshots) = (self.daemon(other).client(), self.snapshots_received(behind));
        self.unplugged(behind).kill();
        write_ballast(&client).await;
        // The members look at their logs twice a second.
        self.plan(other, Step::Rare, 0..5);
        self.cut_during("shortening of the log", tokio::time::sleep(Duration::from_secs(1))).await;
        (0..MEMBERS).filter(|member| *member != behind).for_each(|member| self.spawn(member));
        for member in self.cluster.running() {
            eventually("the log is short", async || match log_bytes(&member.dir()) {
                bytes if bytes < (BALLAST_MIB as u64 - 4) << 20 => Ok(()),
                bytes => Err(format!("{bytes} bytes")),
            })
            .await;
        }

        let client = self.daemon(behind).client();
        for _ in 0..SNAPSHOT_CUTS {
            let before = self.snapshots_received(behind);
            self.plan(behind, Step::Rare, 8..40);
            self.spawn_members();
            let has_caught_up = self.cut_during("start", serves(&client)).await.is_some();
            if self.snapshots_received(behind) > before {
                let kind = usize::from(has_caught_up);
                self.cuts.entry("start").or_default()[kind] -= 1;
                self.cuts.entry("snapshot").or_default()[kind] += 1;
            }
        }
        self.recover().await;
        assert!(self.snapshots_received(behind) > snapshots, "the member has needed a snapshot");
    }

    /// The file of a backup is whole or missing, and is there once `microctl backup` has succeeded.
    pub async fn backup(&mut self) {
        let member = self.any_member();
        let file = self.disks[member].path().join(format!("{}.tar.gz", self.run.new_number()));
        let mut backup = microctl_command();
        backup.arg("--state-dir").arg(self.daemon(member).dir()).arg("backup").arg(&file);
        self.plan(member, Step::Rare, 0..12);
        let mut process = backup.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("microctl");
        // The disk rejects all further steps of this process, so it need not be plugged in.
        let ended = self.cut_during("backup", async move { process.wait().await.unwrap() }).await;
        self.recover().await;
        if file.exists() || ended.is_some_and(|status| status.success()) {
            microctl(self.cluster.any(), &["backup", "check", file.to_str().unwrap()]).await.done();
            std::fs::remove_file(file).unwrap();
        }
    }

    /// A restore is done on all members or on none, and done if it was acknowledged. It replaces all tables.
    pub async fn restore(&mut self) {
        let (member, disk, number) = (self.any_member(), self.any_member(), self.run.new_number());
        let sql = "CREATE TABLE IF NOT EXISTS restored (number); DELETE FROM restored; INSERT INTO restored VALUES (0)";
        eventually("the member serves", async || self.cluster.any().try_sql(sql).await).await;
        let dump = format!("BEGIN; CREATE TABLE restored (number); INSERT INTO restored VALUES ({number}); COMMIT;");
        let client = self.daemon(member).client();
        self.plan(disk, Step::Rare, 0..30);
        let response = self.cut_during("restore", client.restore(std::io::Cursor::new(dump), false)).await;
        self.recover().await;
        // After a restore, the members make the tables of the API server again, and respond with 503 until then.
        let read = async || self.cluster.any().try_sql("SELECT number FROM restored").await;
        let rows = eventually("the member serves", read).await;
        let may_be_undone = !matches!(response, Some(Ok(_)));
        assert!(rows == [[json!(number)]] || may_be_undone && rows == [[json!(0)]], "{rows:?} after {response:?}");
        self.cluster.all_same(MEMBERS).await;
    }

    /// One member after the other gets the program under test, with the API server, which adds tables. The power fails
    /// at the first start of each.
    pub async fn upgrade(&mut self) {
        for member in 0..MEMBERS {
            let daemon = self.unplugged(member);
            daemon.kill();
            daemon.run_program(binary("microclusterd"));
            daemon.arguments(["--apiserver", &address_free().to_string()]);
            let client = daemon.client();
            self.plan(member, Step::Routine, 0..25);
            self.spawn_members();
            // Only the last member gets so far, because the others wait for it. Until then, the members that are not
            // upgraded yet write.
            self.cut_during("upgrade", serves(&client)).await;
            self.spawn_members();
        }
        self.recover().await;
        let read = async || self.cluster.any().try_sql("SELECT count(*) FROM apiserver_objects").await;
        eventually("the upgrade is complete", read).await;
    }

    fn snapshots_received(&mut self, member: usize) -> usize {
        self.daemon(member).log().matches("receiving a snapshot").count()
    }
}

async fn serves(member: &Client) {
    let request = SqlRequest::new("SELECT count(*) FROM sqlite_schema");
    eventually("the member serves", async || member.sql(&request).await).await;
}

/// Writes that make the log large and leave the state small.
async fn write_ballast(member: &Client) {
    let text = "x".repeat(1 << 20);
    let body =
        Bytes::from(format!(r#"{{"query": "UPDATE counter SET n = n WHERE ?1 = ''", "parameters": ["{text}"]}}"#));
    for _ in 0..BALLAST_MIB {
        eventually("the member takes a large write", async || {
            let response = member.query_raw(Method::POST, "/core/internal/sql", body.clone()).await;
            let status = response.map_err(|error: Error| error.to_string())?.status();
            status.is_success().then_some(()).ok_or_else(|| status.to_string())
        })
        .await;
    }
}

fn log_bytes(state_dir: &Path) -> u64 {
    let segments = std::fs::read_dir(state_dir.join("database/log")).unwrap();
    segments.filter_map(|segment| segment.ok()?.metadata().ok()).map(|segment| segment.len()).sum()
}

//! Backups to S3, and point-in-time recovery.
//!
//! The `bucket::` and `oidc::` tests use small mock servers. After changing `s3`, `oidc` or `http_client`, also follow
//! the S3 and SSO guides with SeaweedFS, Keycloak and kubelogin. `kill -STOP` simulates a hung server.
//!
//! ```text
//! $ echo '{"identities":[{"name":"a","credentials":[{"accessKey":"id","secretKey":"secret"}],
//!     "actions":["Admin"]}]}' > s3.json
//! $ weed server -dir="$(mktemp -d)" -ip=127.0.0.1 -master.telemetry=false -s3 -s3.config=s3.json &
//! $ echo 's3.bucket.create -name backups' | weed shell -master=127.0.0.1:9333
//! $ export AWS_ENDPOINT_URL=http://127.0.0.1:8333 AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret
//! $ kc.sh start-dev --http-host=127.0.0.1 --http-port=8180 &    # the issuer is http://127.0.0.1:8180/realms/NAME
//! ```

mod client;
mod clock_steps;
mod fragments;
mod key_choice;
mod ownership;
mod repair;
mod servers;
mod takeover;

use std::fs;
use std::time::Duration;

use cluster_tests::s3_server::{ACCESS_KEY, S3Server, SECRET_KEY};
use cluster_tests::{Daemon, Finished, TestCluster, eventually, finished, microctl, microctl_command, status_finds};
use microcluster_client::{BucketStatus, Timestamp};
use serde_json::Value;
use tempfile::TempDir;

const ADDRESS: &str = "s3://backups/production";
const KEY: &str = "2f6b1c0e9d8a47f3b5c4e1d0a9f8b7c6";

/// A server, and a folder with the files `key` and `other.key`.
struct Site {
    s3: S3Server,
    folder: TempDir,
}

impl Site {
    async fn new() -> Site {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("key"), format!("{KEY}\r\n")).unwrap();
        fs::write(folder.path().join("other.key"), KEY.replace('2', "3")).unwrap();
        Site { s3: S3Server::start().await, folder }
    }

    fn path(&self, file: &str) -> String {
        self.folder.path().join(file).to_str().unwrap().to_owned()
    }

    fn daemon(&self, name: &str, arguments: &[&str]) -> Daemon {
        let mut daemon = Daemon::new(name);
        self.configure(&mut daemon, arguments);
        daemon
    }

    fn configure(&self, daemon: &mut Daemon, arguments: &[&str]) {
        daemon.arguments([&["--backup-to", ADDRESS, "--backup-log-every", "100ms"], arguments].concat());
        // A key among the arguments wins.
        daemon.environment("MICROCLUSTERD_BACKUP_KEY", "none");
        self.s3.environment().into_iter().for_each(|(name, value)| daemon.environment(name, value));
    }

    /// Runs a command that needs no daemon.
    async fn run(&self, arguments: &[&str]) -> Finished {
        finished(microctl_command().envs(self.s3.environment()).args(arguments)).await
    }

    /// The notes that a restore of the newest state would bring.
    async fn restorable_notes(&self, arguments: &[&str]) -> Vec<String> {
        let (archive, state) = (self.path("fetched.tar.gz"), self.path("state.db"));
        self.run(&[&["backup", "fetch", ADDRESS, &archive, "--yes"], arguments].concat()).await.done();
        let archive = flate2::read::GzDecoder::new(fs::File::open(archive).unwrap());
        tar::Archive::new(archive).unpack(self.folder.path()).unwrap();
        let database = rusqlite::Connection::open(state).unwrap();
        let mut select = database.prepare("SELECT text FROM notes ORDER BY rowid").unwrap();
        select.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect()
    }

    async fn microctl(&self, daemon: &Daemon, arguments: &[&str]) -> Finished {
        let mut command = microctl_command();
        finished(command.envs(self.s3.environment()).arg("--state-dir").arg(daemon.dir()).args(arguments)).await
    }
}

async fn status(daemon: &Daemon) -> BucketStatus {
    daemon.client().daemon_status().await.unwrap().bucket.unwrap()
}

/// Adds a note, and returns a moment between that and all later writes, once the bucket has it.
async fn note(daemon: &Daemon, text: &str) -> String {
    daemon.sql(&format!("INSERT INTO notes (text) VALUES ('{text}')")).await;
    // The clock of the cluster is corrected by a few milliseconds now and then.
    tokio::time::sleep(Duration::from_millis(100)).await;
    let moment = Timestamp::now();
    tokio::time::sleep(Duration::from_millis(100)).await;
    shipped(daemon, moment).await;
    moment.to_string()
}

/// Writes to another table until the leader says that the bucket has this moment.
async fn shipped(leader: &Daemon, moment: Timestamp) {
    eventually("the bucket has the moment", async || {
        leader.sql("CREATE TABLE IF NOT EXISTS beats (at); INSERT INTO beats VALUES (1)").await;
        let status = status(leader).await;
        if status.restorable_until > Some(moment) && status.error.is_none() {
            Ok(())
        } else {
            Err(format!("{status:?}"))
        }
    })
    .await;
}

/// Makes the table, and waits until the first full backup is in the past.
async fn begin(leader: &Daemon) {
    leader.sql("CREATE TABLE notes (text, number DEFAULT (random()), at DEFAULT CURRENT_TIMESTAMP)").await;
    past_full(leader).await;
}

async fn past_full(leader: &Daemon) {
    eventually("the newest full backup is in the past", async || {
        status(leader).await.newest_full.filter(|made_at| *made_at < Timestamp::now()).ok_or("not yet")
    })
    .await;
}

async fn notes(daemon: &Daemon) -> Vec<Vec<Value>> {
    daemon.sql("SELECT * FROM notes ORDER BY rowid").await
}

async fn problem(daemon: &Daemon, text: &str) {
    eventually("the status has the problem", async || {
        let status = microctl(daemon, &["status"]).await.stdout;
        if status.contains(text) { Ok(()) } else { Err(status) }
    })
    .await;
}

#[tokio::test]
async fn any_moment_is_restored_also_after_another_leader_and_a_restore() {
    let site = Site::new().await;
    let key = site.path("key");
    let with_key = ["--backup-key", key.as_str()];
    let mut cluster = TestCluster::of(["c1", "c2", "c3"].map(|name| site.daemon(name, &with_key)).into()).await;
    let first = cluster.leader().await;
    begin(&cluster.members[first]).await;
    let one = note(&cluster.members[first], "one").await;
    cluster.members[first].kill();
    let leader = eventually("another leader", async || {
        Some(cluster.leader().await).filter(|leader| *leader != first).ok_or("the same")
    });
    let leader = &cluster.members[leader.await];
    let two = note(leader, "two").await;
    note(leader, "three").await;
    let written = notes(leader).await;
    assert_eq!((site.s3.keys("/full/").len(), status(leader).await.gap), (1, None), "the second leader went on");

    let restore = async |daemon: &Daemon, arguments: &[&str]| {
        site.microctl(daemon, &[&["restore", ADDRESS], arguments, &with_key].concat()).await
    };
    restore(leader, &["--at", &one]).await.done();
    assert_eq!(notes(leader).await, written[..1], "with the same random numbers and times");
    eventually("a full backup follows the restore", async || site.s3.keys("/full/").get(1).map(drop).ok_or("none"))
        .await;
    note(leader, "four").await;
    let rewritten = notes(leader).await;
    assert_eq!(status(leader).await.gap, None);

    // With the flags of the old cluster, which it must not take the place of.
    let mut new = site.daemon("n1", &with_key);
    new.start_again().await;
    let address = new.address().to_string();
    let init = ["init", "n1", &address, "--bootstrap", "--restore", ADDRESS, "--at", &two];
    assert!(site.microctl(&new, &init).await.failed().contains("it is encrypted; pass its key file"));
    new.is_uninitialised().await.unwrap();
    site.microctl(&new, &[&init[..], &with_key].concat()).await.done();
    assert_eq!(notes(&new).await, written[..2]);
    problem(&new, "has the backups of another cluster").await;
    restore(&new, &[]).await.done();
    assert_eq!(notes(&new).await, rewritten);

    let other_key = ["restore", ADDRESS, "--backup-key", &site.path("other.key")];
    assert!(site.microctl(&new, &other_key).await.failed().contains("another key"));
    assert!(site.microctl(&new, &["backup", ADDRESS]).await.failed().contains("are encrypted"));
    assert!(restore(&new, &["--at", "1d ago"]).await.failed().contains("it starts at"));
    assert!(restore(&new, &["--at", "2999-01-01 00:00"]).await.failed().contains("it ends at"));
    let is_plain = |object: &bytes::Bytes| object.starts_with(&[0x1f, 0x8b]);
    assert!(!site.s3.store().objects.values().any(is_plain));
    for text in [leader.log(), new.log(), leader.dump().await.unwrap()] {
        assert!([KEY, ACCESS_KEY, SECRET_KEY].iter().all(|secret| !text.contains(secret)));
    }
}

#[tokio::test]
async fn a_missing_or_damaged_part_is_named_and_a_full_backup_follows() {
    let site = Site::new().await;
    let mut cluster = TestCluster::of(vec![site.daemon("c1", &[])]).await;
    let daemon = &mut cluster.members[0];
    begin(daemon).await;
    let one = note(daemon, "one").await;
    let before = site.s3.keys("/log/").len();
    note(daemon, "two").await;
    note(daemon, "three").await;
    // The part at `before` may be the one with the first moment.
    let part = site.s3.keys("/log/").swap_remove(before + 1);
    let content = site.s3.store().objects.remove(&part).unwrap();
    let failed = site.microctl(daemon, &["restore", ADDRESS]).await.failed();
    assert!(failed.contains("lacks the log segment with entry") && failed.contains("--at 20"), "{failed}");
    site.s3.store().objects.insert(part.clone(), content.slice(..content.len() - 1));
    let failed = site.microctl(daemon, &["restore", ADDRESS]).await.failed();
    assert!(failed.contains(&part) && failed.contains("corrupt"), "{failed}");
    assert_eq!(notes(daemon).await.len(), 3);

    // A leader checks the parts when it begins.
    site.s3.store().objects.remove(&part);
    daemon.kill();
    daemon.start_again().await;
    status_finds(&daemon.client(), "gap").await;
    problem(daemon, "Backups have disappeared from S3: a log segment after").await;
    site.microctl(daemon, &["backup", "check", ADDRESS]).await.done();

    let file = site.path("one.tar.gz");
    site.microctl(daemon, &["backup", "fetch", ADDRESS, &file, "--at", &one]).await.done();
    microctl(daemon, &["restore", &file]).await.done();
    assert_eq!(notes(daemon).await.len(), 1);
}

#[tokio::test]
async fn faults_of_the_server_hold_no_write_and_are_reported() {
    let site = Site::new().await;
    site.s3.store().clock_ahead = Duration::from_hours(1);
    let mut cluster = TestCluster::of(vec![site.daemon("c1", &[])]).await;
    let daemon = &mut cluster.members[0];
    begin(daemon).await;

    site.s3.store().hangs = true;
    daemon.sql("INSERT INTO notes (text) VALUES ('before')").await;
    eventually("a request hangs", async || (site.s3.store().held > 0).then_some(()).ok_or("none")).await;
    daemon.sql("INSERT INTO notes (text) VALUES ('meanwhile')").await;
    assert_eq!(status(daemon).await.error, None, "the write was done before the request timed out");
    site.s3.store().writes_left = Some(0);
    site.s3.store().hangs = false;
    problem(daemon, "Backups to S3 are failing: S3 rejected the request to write s3://backups/production/log/").await;
    assert!(daemon.client().metrics().await.unwrap().contains("microcluster_bucket_failed 1"));
    assert!(microctl(daemon, &["backup", "flush"]).await.failed().contains("QuotaExceeded"));
    site.s3.store().writes_left = None;
    shipped(daemon, Timestamp::now()).await;
    let times = site.microctl(daemon, &["backup", "list", ADDRESS, "-f", "json"]).await.done();
    assert_eq!(serde_json::from_str::<Vec<Value>>(&times).unwrap().len(), 1, "no gap: {times}");

    // The log cannot continue with another key.
    daemon.kill();
    site.configure(daemon, &["--backup-key", &site.path("key"), "--backup-every", "1s", "--backup-keep", "2"]);
    daemon.start_again().await;
    status_finds(&daemon.client(), "gap").await;
    let metrics = daemon.client().metrics().await.unwrap();
    let gap = metrics.lines().find_map(|line| line.strip_prefix("microcluster_bucket_gap_timestamp_seconds "));
    assert!(gap.unwrap().parse::<f64>().unwrap() > 1e9);
    eventually("the first run is deleted", async || match site.s3.keys("/00000001-") {
        keys if keys.is_empty() => Ok(()),
        keys => Err(keys.join(" ")),
    })
    .await;
    assert!(site.s3.keys("/full/").len() >= 2);
    assert!(!daemon.log().contains(ACCESS_KEY));
}

#[tokio::test]
async fn a_large_backup_is_sent_whole_or_not_at_all() {
    let (site, cluster) = tokio::join!(Site::new(), TestCluster::start(1));
    let (daemon, key) = (&cluster.members[0], site.path("key"));
    daemon.sql("CREATE TABLE notes (text)").await;
    for _ in 0..9 {
        daemon.sql("INSERT INTO notes VALUES (randomblob(1000000))").await;
    }
    let back_up = ["backup", ADDRESS, "--backup-key", &key];
    site.s3.store().aborts_completions = true;
    assert!(site.microctl(daemon, &back_up).await.failed().contains("S3 did not store"));
    assert!(site.s3.keys("").is_empty() && site.s3.store().uploads.is_empty());
    site.s3.store().aborts_completions = false;
    site.s3.store().crashes_during_completions = true;
    assert!(site.microctl(daemon, &back_up).await.failed().contains("S3 did not store"));
    assert_eq!(site.s3.keys(""), [""; 0], "the fragment is deleted");
    site.s3.store().crashes_during_completions = false;
    // The object exists, although no listing has it yet.
    site.s3.store().unlisted = Some([].into());
    let object = site.microctl(daemon, &back_up).await.done();
    assert!(object.starts_with("s3://backups/production/manual/20"), "{object}");
    site.microctl(daemon, &["backup", "check", object.trim(), "--backup-key", &key]).await.done();

    for (address, reason) in [("s3://other/production", "create the bucket"), ("s3://backups/other", "has no backup")] {
        let failed = site.microctl(daemon, &["restore", address]).await.failed();
        assert!(failed.contains(reason), "{failed}");
    }
    let mut untrusted = microctl_command();
    untrusted.envs(site.s3.environment()).env("AWS_ACCESS_KEY_ID", "other").args(["backup", "list", ADDRESS]);
    assert!(finished(&mut untrusted).await.failed().contains("check AWS_ACCESS_KEY_ID"));
}

/// A restore finds the steps of the clock by the times of these entries.
#[tokio::test]
async fn an_idle_cluster_with_a_bucket_logs_its_heartbeats() {
    let site = Site::new().await;
    let cluster = TestCluster::of(vec![site.daemon("c1", &[])]).await;
    let stored = async || cluster.any().sql("SELECT last_heartbeat FROM core_cluster_members").await;
    for _ in 0..3 {
        let before = stored().await;
        eventually("another round is logged", async || (stored().await != before).then_some(()).ok_or("none")).await;
    }
}

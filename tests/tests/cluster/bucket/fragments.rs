//! A server that writes in place keeps the start of an object under its final name if it crashes.

use cluster_tests::{Daemon, TestCluster, eventually, microctl, status_finds};

use super::{ADDRESS, Site, begin, notes, problem, status};
use crate::cluster::corruption::{file, forget_checksums};

impl Site {
    fn truncate(&self, key: &str, bytes: impl FnOnce(usize) -> usize) {
        let mut store = self.s3.store();
        let object = store.objects.get_mut(key).unwrap();
        object.truncate(bytes(object.len()));
    }

    async fn has_fulls(&self, count: usize) -> Vec<String> {
        eventually("the bucket has that many full backups", async || match self.s3.keys("/full/") {
            keys if keys.len() == count => Ok(keys),
            keys => Err(keys.join(" ")),
        })
        .await
    }
}

async fn ship(daemon: &Daemon, text: &str) {
    daemon.sql(&format!("INSERT INTO notes (text) VALUES ('{text}')")).await;
    microctl(daemon, &["backup", "flush"]).await.done();
}

#[tokio::test]
async fn an_encrypted_fragment_is_no_backup() {
    crash_during_full_backups(true).await;
}

#[tokio::test]
async fn an_unencrypted_fragment_is_no_backup() {
    crash_during_full_backups(false).await;
}

async fn crash_during_full_backups(is_encrypted: bool) {
    let site = Site::new().await;
    let key = if is_encrypted { site.path("key") } else { "none".to_owned() };
    let with_key = ["--backup-key", key.as_str()];
    let flags = |every| [&with_key[..], &["--backup-every", every, "--backup-keep", "1"]].concat();
    let mut cluster = TestCluster::of(vec![site.daemon("c1", &flags("1h"))]).await;
    let daemon = &mut cluster.members[0];
    begin(daemon).await;
    let good = site.has_fulls(1).await.remove(0);

    site.s3.store().crashes_during = Some("/full/");
    daemon.kill();
    site.configure(daemon, &flags("1s"));
    daemon.start_again().await;
    eventually("the leader tries again", async || site.s3.keys("/full/").get(2).map(drop).ok_or("not yet")).await;
    status_finds(&daemon.client(), "bucket").await;
    ship(daemon, "one").await;
    assert_eq!(site.s3.keys("/full/")[0], good, "retention keeps the last complete backup");

    // The leader dies, and a new cluster has only the bucket. The fault stays, because an upload may still arrive.
    daemon.kill();
    site.configure(daemon, &flags("1h"));
    daemon.start_again().await;
    ship(daemon, "two").await;
    let fragment = site.s3.keys("/full/").pop().unwrap();
    let mut new = Daemon::new("n1");
    new.start_again().await;
    let address = new.address().to_string();
    let init = [&["init", "n1", &address, "--bootstrap", "--restore", ADDRESS][..], &with_key].concat();
    let restored = site.microctl(&new, &init).await;
    assert!(restored.stderr.contains(&format!("{fragment} is corrupt or truncated. The same state")), "{restored:?}");
    restored.done();
    assert_eq!(notes(&new).await, notes(daemon).await);

    daemon.kill();
    site.s3.store().crashes_during = None;
    site.configure(daemon, &flags("1s"));
    daemon.start_again().await;
    eventually("a complete backup has replaced the others", async || match site.s3.keys("/full/") {
        keys if keys[0] > fragment => Ok(()),
        keys => Err(keys.join(" ")),
    })
    .await;
    assert_eq!(status(daemon).await.loss, None);
}

/// Version 0.2.0 also recorded a fragment as stored.
#[tokio::test]
async fn a_recorded_backup_without_its_end_is_reported_and_replaced() {
    let site = Site::new().await;
    let mut cluster = TestCluster::of(vec![site.daemon("c1", &[])]).await;
    let daemon = &mut cluster.members[0];
    begin(daemon).await;
    ship(daemon, "one").await;
    daemon.kill();
    let fragment = site.has_fulls(1).await.remove(0);
    site.truncate(&fragment, |bytes| bytes - 1);
    site.truncate("production/cluster.json", |bytes| bytes / 2);
    let said = site.run(&["backup", "check", ADDRESS]).await.failed();
    assert!(said.contains(&fragment) && said.contains("no other objects lead to the same state"), "{said}");

    daemon.start_again().await;
    microctl(daemon, &["backup", "flush"]).await.done();
    assert_eq!(site.restorable_notes(&[]).await, ["one"]);
    problem(daemon, "is incomplete; check the S3 server").await;
    assert_eq!(status(daemon).await.foreign_writer, None);
}

#[tokio::test]
async fn a_restore_does_not_bypass_the_backup_that_follows_a_repair() {
    let site = Site::new().await;
    let mut cluster = TestCluster::of(["c1", "c2"].map(|name| site.daemon(name, &[])).into()).await;
    let [first, second] = &mut cluster.members[..] else { unreachable!() };
    begin(first).await;
    ship(first, "one").await;
    assert_eq!(notes(second).await.len(), 1);
    assert!(second.stop().await.success());
    let replica = rusqlite::Connection::open(file(&second.dir().join("database/state"), ".db")).unwrap();
    assert_eq!(replica.execute("UPDATE notes SET text = 'diverged'", []).unwrap(), 1);
    drop(replica);
    forget_checksums(second);
    second.start_again().await;
    site.microctl(first, &["cluster", "repair", "--from", "c1", "--yes"]).await.done();
    let repaired = site.has_fulls(2).await.remove(1);
    ship(first, "two").await;
    cluster.members.iter_mut().for_each(Daemon::kill);
    site.truncate(&repaired, |_| 0);
    let said = site.run(&["backup", "check", ADDRESS]).await.failed();
    assert!(said.contains("precedes a repair"), "{said}");
}

#[tokio::test]
async fn a_restore_names_an_older_state_instead_of_returning_it() {
    let site = Site::new().await;
    let mut cluster = TestCluster::of(vec![site.daemon("c1", &[])]).await;
    let daemon = &mut cluster.members[0];
    begin(daemon).await;
    ship(daemon, "one").await;
    // A restore starts another log, which the earlier backups do not lead to.
    let script = std::io::Cursor::new("CREATE TABLE notes (text); INSERT INTO notes VALUES ('restored')");
    daemon.client().restore(script, false).await.unwrap();
    let restored = site.has_fulls(2).await.remove(1);
    daemon.kill();
    site.truncate(&restored, |bytes| bytes / 2);
    let said = site.run(&["backup", "check", ADDRESS]).await.failed();
    let time = said.split_once("the last recoverable time before it is --at ").expect(&said).1.trim();
    assert_eq!(site.restorable_notes(&["--at", time]).await, ["one"]);
}

#[tokio::test]
async fn a_log_segment_is_shipped_again_by_the_same_leader_or_the_next() {
    let site = Site::new().await;
    let mut cluster = TestCluster::of(vec![site.daemon("c1", &[])]).await;
    let daemon = &mut cluster.members[0];
    begin(daemon).await;
    for (text, restarts) in [("one", false), ("two", true)] {
        site.s3.store().crashes_during = Some("/log/");
        daemon.sql(&format!("INSERT INTO notes (text) VALUES ('{text}')")).await;
        assert!(microctl(daemon, &["backup", "flush"]).await.failed().contains("InternalError"));
        if restarts {
            daemon.kill();
            let said = site.run(&["backup", "check", ADDRESS]).await.failed();
            assert!(said.contains("the last recoverable time before it is --at"), "{said}");
        }
        site.s3.store().crashes_during = None;
        if restarts {
            daemon.start_again().await;
        }
        eventually("the log is shipped", async || daemon.client().flush_backups().await).await;
    }
    assert_eq!(site.restorable_notes(&[]).await, ["one", "two"]);
    assert_eq!((site.s3.keys("/full/").len(), status(daemon).await.gap), (1, None));
}

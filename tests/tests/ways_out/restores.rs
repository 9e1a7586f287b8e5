//! Backups, restores into the running cluster, and new clusters from a backup.

use std::time::Duration;

use cluster_tests::{eventually, finished};
use microcluster_client::Timestamp;
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::ledger::Contents;
use super::load::Request;
use super::operator::word_after;
use super::other_side::OtherSide;
use super::site::Site;

#[derive(Clone)]
pub struct Backup {
    /// A file, or a prefix in S3 with or without a time.
    arguments: Vec<String>,
    contents: Contents,
}

impl Site {
    /// Makes a backup file, and notes a time for point-in-time recovery.
    pub async fn add_restore_points(&mut self) {
        let file = self.back_up().await;
        self.backups.push(file);
        // After these, S3 has no log until its next full backup.
        if !self.was_restored && !self.was_recovered {
            self.flush().await;
            // A bucket starts at the whole second after its first full backup.
            tokio::time::sleep(Duration::from_secs(1)).await;
            let (contents, time) = (self.load.ledger().contents(), Timestamp::now());
            self.backups.push(Backup { arguments: vec![self.prefix(), "--at".to_owned(), time.to_string()], contents });
        }
    }

    /// A backup of the healthy cluster, in S3 or in a file.
    pub async fn last_backup(&mut self) -> Backup {
        if self.random.random_bool(0.3) {
            return self.back_up().await;
        }
        self.flush().await;
        Backup { arguments: vec![self.prefix()], contents: self.uploaded.clone() }
    }

    pub async fn restore(&mut self) {
        if self.backups.is_empty() {
            self.settle().await;
            self.add_restore_points().await;
            self.load.spend_requests().await;
        }
        let (Some(at), Some(backup)) = (self.any_working(), self.backups.choose(&mut self.random).cloned()) else {
            return;
        };
        let is_calm = self.impaired_members() == 0 && !self.is_rolling_out;
        if backup.arguments.len() > 1 && !self.try_flush(at).await {
            return self.note("no upload for a restore", ());
        }
        let before = self.load.ledger().contents();
        let arguments: Vec<&str> = backup.arguments.iter().map(String::as_str).collect();
        if self.replace_tables(at, &arguments, &backup.contents, is_calm).await && self.random.random_bool(0.25) {
            // The kept tables also have the writes that were running.
            let contents = Contents { last_key: self.load.ledger().last_key(), ..before };
            self.replace_tables(at, &["--undo"], &contents, false).await;
        }
    }

    pub async fn undo_after_recovery(&mut self) {
        let backup = self.back_up().await;
        self.load.spend_requests().await;
        let (at, before) = (self.any(), self.load.ledger().contents());
        let name = self.name(at);
        if !self.replace_tables(at, &[backup.arguments[0].as_str()], &backup.contents, true).await {
            return;
        }
        // The kept tables also have the writes that were running.
        let contents = Contents { last_key: self.load.ledger().last_key(), ..before };
        while let Some(other) = (0..self.members.len()).find(|at| self.name(*at) != name) {
            self.lose_machine(other);
        }
        // An outage during the restore can have discarded them.
        let is_kept = self.members[0].daemon.dir().join("database/state/replaced.done").exists();
        let restores = |site: &Site| site.tally.get("operator: restore from the bucket").copied();
        let before = restores(self);
        self.settle().await;
        if restores(self) == before {
            self.replace_tables(0, &["--undo"], &contents, is_kept).await;
        }
    }

    pub async fn lose_all(&mut self) {
        let is_uploaded = match self.any_working().filter(|_| self.has_quorum()) {
            Some(at) => self.try_flush(at).await,
            None => false,
        };
        if !is_uploaded {
            self.numbers.ticket = 0;
        }
        self.restore_new_cluster(&Backup { arguments: vec![self.prefix()], contents: self.uploaded.clone() }).await;
        self.flush().await;
    }

    /// Replaces all machines with one that is bootstrapped from a backup. Clients then repeat their keyed requests.
    pub async fn restore_new_cluster(&mut self, backup: &Backup) {
        self.load.ledger().start_replacement();
        self.note_numbers().await;
        (0..self.members.len()).rev().for_each(|at| drop(self.scrap(at)));
        self.other_side = OtherSide::default();
        (self.generation, self.lost_members) = (self.generation + 1, 0);
        let at = self.add_machine(self.wanted.clone());
        self.members[at].daemon.wait_ready().await;
        let (name, address) = (self.name(at), self.members[at].daemon.address().to_string());
        let mut init = vec!["init", &name, &address, "--bootstrap", "--keep", "users", "--restore"];
        init.extend(backup.arguments.iter().map(String::as_str));
        let mut result = self.run("new cluster from a backup", at, &init).await;
        let changes = word_after(&result.stderr, "--accept-change ").map(str::to_owned);
        if let Some(changes) = changes.as_ref().filter(|_| result.code != Some(0)) {
            init.extend(["--accept-change", changes]);
            result = self.run("restore with an accepted change", at, &init).await;
        }
        assert!(!result.stderr.contains("will fail"), "a false warning: {}", result.stderr);
        result.done();
        self.load.ledger().recovered(&backup.contents.keys);
        self.forget_backups();
        (self.was_restored, self.uploaded) = (true, Contents::default());
        self.open_to_clients(at);
        self.repeat_keyed_requests(at).await;
        self.check_rows().await;
        self.check_numbers().await;
    }

    /// Their rows may be from requests whose records the cluster has lost.
    pub fn forget_backups(&mut self) {
        self.backups.clear();
        self.feed_position = None;
    }

    pub async fn flush(&mut self) {
        let (at, contents) = (self.any(), self.load.ledger().contents());
        eventually("the log is uploaded", async || self.members[at].daemon.client().flush_backups().await).await;
        self.uploaded = contents;
    }

    pub async fn try_flush(&mut self, at: usize) -> bool {
        let contents = self.load.ledger().contents();
        let is_done = self.members[at].daemon.client().timeout(self.patience()).flush_backups().await.is_ok();
        if is_done {
            self.uploaded = contents;
        }
        is_done
    }

    async fn back_up(&mut self) -> Backup {
        let (at, keys) = (self.any(), self.load.ledger().contents().keys);
        self.note("backup", self.name(at));
        let file = self.path(&format!("backup-{}.tar.gz", self.tally["backup"])).to_str().unwrap().to_owned();
        eventually("a backup is made", async || {
            let result = finished(&mut self.command(at, &["backup", &file])).await;
            (result.code == Some(0)).then_some(()).ok_or(result.stderr)
        })
        .await;
        Backup { arguments: vec![file], contents: Contents { keys, last_key: self.load.ledger().last_key() } }
    }

    /// Runs `microctl restore`, and returns whether it has succeeded.
    async fn replace_tables(&mut self, at: usize, arguments: &[&str], contents: &Contents, is_calm: bool) -> bool {
        self.load.ledger().start_replacement();
        self.note_numbers().await;
        self.note("restore", (self.name(at), arguments));
        (self.was_restored, self.feed_position) = (true, None);
        let mut command = self.command(at, &[&["restore"], arguments].concat());
        let (result, was_disturbed) = self.disturbed(finished(&mut command)).await;
        // S3 and each member may have the tables from before or after the restore.
        self.uploaded.keys.retain(|key| contents.keys.contains(key));
        self.checked.keys.retain(|key| contents.keys.contains(key));
        if result.code == Some(0) {
            self.load.ledger().restored(contents);
            if self.has_quorum() && !was_disturbed {
                self.repeat_keyed_requests(at).await;
            }
            if is_calm && !was_disturbed {
                self.check_numbers().await;
            }
            return true;
        }
        self.note("failed restore", &result.stderr);
        let is_unfitting = result.stderr.contains("does not fit this release");
        assert!(is_unfitting || was_disturbed || !is_calm, "a restore fails: {}", result.stderr);
        let acknowledged = self.load.ledger().contents().keys;
        let kept = if is_unfitting { acknowledged } else { &acknowledged & &contents.keys };
        self.load.ledger().recovered(&kept);
        // It may still be running, so acknowledgements count again only once the cluster is healthy.
        self.load.ledger().start_replacement();
        self.settle().await;
        self.load.ledger().recovered(&kept);
        false
    }

    /// Repeats the latest few. The ledger checks their results.
    async fn repeat_keyed_requests(&self, at: usize) {
        let writes = self.load.ledger().writes.clone();
        let idle = writes.into_iter().rev().filter(|(_, write)| !write.is_running);
        for request in idle.filter_map(|(key, write)| Some(Request::Repetition(key, write.repeatable_at?))).take(4) {
            drop(self.load.send(&self.target(at), request).await);
        }
    }
}

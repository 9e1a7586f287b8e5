//! The operator's steps when the backups to S3 wait for a takeover.

use std::collections::BTreeSet;
use std::fs::File;
use std::time::Duration;

use cluster_tests::finished;
use flate2::read::GzDecoder;
use rusqlite::Connection;

use super::checks::rows_in;
use super::operator::word_after;
use super::site::Site;

/// The leader needs a moment to notice a write that outdates its advice.
const ADVICE_DELAY: Duration = Duration::from_secs(1);

impl Site {
    /// The advice claims that the restore loses nothing, so the ledger forgives nothing. Returns whether it has run.
    pub async fn restore_from_bucket(&mut self, at: usize, advice: &str) -> bool {
        self.load.pause().await;
        tokio::time::sleep(ADVICE_DELAY).await;
        if !finished(&mut self.command(at, &["status"])).await.stdout.contains(advice) {
            return false;
        }
        self.note_numbers().await;
        let result = self.run("operator: restore from the bucket", at, &["restore", &self.prefix()]).await;
        self.was_restored = true;
        self.forget_backups();
        self.load.ledger().forget_unacknowledged_requests();
        if result.code == Some(0)
            && let Ok(rows) = rows_in(&self.members[at].daemon, false).await
        {
            let lacking = &self.uploaded.keys - &BTreeSet::from_iter(rows);
            assert!(lacking.is_empty(), "the restore lacks the uploaded rows {lacking:?}");
        }
        result.code == Some(0)
    }

    pub async fn save_both(&mut self, at: usize) {
        let file = self.path("cluster.tar.gz");
        let saved = finished(&mut self.command(at, &["backup", file.to_str().unwrap(), "--yes"])).await;
        let fetched = self.fetch(at, &[]).await;
        self.note("operator: save the bucket and the cluster", (saved.code, saved.stderr, fetched.len()));
        assert!(self.uploaded.keys.is_subset(&fetched), "the saved bucket lacks {:?}", &self.uploaded.keys - &fetched);
    }

    /// Rows that only the bucket has must be announced, and come back as the warning says. Returns whether the takeover
    /// has succeeded.
    pub async fn take_over(&mut self, at: usize) -> bool {
        let Ok(rows) = rows_in(&self.members[at].daemon, false).await else { return false };
        let displaced = &self.uploaded.keys - &BTreeSet::from_iter(rows);
        let result = self.run("operator: take over the backups", at, &["backup", "take-over", "--yes"]).await;
        // Even a takeover that fails may have had its effect.
        self.uploaded.keys.retain(|key| !displaced.contains(key));
        if result.code == Some(0) && !displaced.is_empty() {
            let warning = result.stderr;
            assert!(warning.contains("ahead"), "the takeover hides the rows {displaced:?} unannounced: {warning}");
            if let Some(time) = word_after(&warning, "FILE --at ") {
                let lacking = &displaced - &self.fetch(at, &["--at", time]).await;
                assert!(lacking.is_empty(), "the rows {lacking:?} do not come back as announced: {warning}");
                self.note("displaced rows have come back", displaced.len());
            }
        }
        result.code == Some(0)
    }

    /// The keys of the rows in a state from the bucket.
    async fn fetch(&self, at: usize, flags: &[&str]) -> BTreeSet<i64> {
        let file = self.path("bucket.tar.gz");
        let prefix = self.prefix();
        let fetch = [&["backup", "fetch", &prefix, file.to_str().unwrap(), "--yes"], flags].concat();
        finished(&mut self.command(at, &fetch)).await.done();
        tar::Archive::new(GzDecoder::new(File::open(file).unwrap())).unpack(self.path("bucket")).unwrap();
        let state = Connection::open(self.path("bucket/state.db")).unwrap();
        // The first full backup can precede the first migration.
        let Ok(mut select) = state.prepare("SELECT key FROM rows NOT INDEXED") else { return BTreeSet::new() };
        select.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect()
    }
}

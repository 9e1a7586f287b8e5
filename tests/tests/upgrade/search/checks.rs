//! What must hold between the steps of the search.

use std::collections::BTreeSet;

use cluster_tests::evolving::change_ids;
use cluster_tests::{eventually, microctl};
use microcluster_client::{Verdict, Verification};
use rusqlite::{Connection, OpenFlags};

use super::site::{Member, Site};
use super::source::{Entry, Warnings};

/// Tells the copies apart after a function has changed its result.
const SUM: &str = "SELECT sum(value) FROM rows";

impl Site {
    /// Each member that does not wait for an upgrade has every acknowledged row once, and no rejected one.
    pub async fn check_rows(&self) {
        for member in self.running() {
            let (outcomes, name) = (self.writers.outcomes().clone(), member.daemon.name());
            let may_wait = !member.source.serves_older_schemas && member.source.version != self.source.version;
            let read =
                async || match member.daemon.try_sql("SELECT group_concat(key) FROM rows WHERE value = key").await {
                    Err(error) if may_wait && error.to_string().contains("waiting for an upgrade") => Ok(None),
                    result => result.map(Some),
                };
            let Some(rows) = eventually(&format!("{name} serves"), read).await else { continue };
            let mut keys = BTreeSet::new();
            for key in rows[0][0].as_str().unwrap_or_default().split_terminator(',') {
                assert!(keys.insert(key.parse::<i64>().unwrap()), "{name} has the row {key} twice");
            }
            let (lost, rejected) = (&outcomes.acknowledged - &keys, &outcomes.rejected & &keys);
            assert!(lost.is_empty(), "{name} lacks the acknowledged rows {lost:?}");
            assert!(rejected.is_empty(), "{name} has the rejected rows {rejected:?}");
            assert!(member.rebuilds() <= member.rebuilds_max, "{name} was rebuilt without cause");
        }
    }

    /// Each migration has run once and at its number, unless `status` warns or the application has accepted that. All
    /// members must have the same release.
    pub async fn check_migrations(&mut self) {
        self.complete_upgrade(None).await;
        let at = self.any();
        let daemon = &self.members[at].daemon;
        let rows = daemon.sql("SELECT text FROM runs ORDER BY rowid").await;
        let runs: Vec<&str> = rows.iter().map(|row| row[0].as_str().unwrap()).collect();
        assert_eq!(runs.len(), 1 + self.source.numbered().count(), "migrations were skipped or repeated: {runs:?}");
        assert_eq!(runs.len(), BTreeSet::from_iter(&runs).len(), "a migration has run twice: {runs:?}");
        let is_right = |number: usize, text: &str, entry: &Entry, warns: bool| {
            let (differs, is_squash) = (runs[number - 1] != text, entry.texts.len() > 1);
            // A squash warns of every edit that the record has, and a restore can bring a record that lacks one.
            let is_undecided = is_squash && (warns || self.was_restored);
            warns == differs || is_undecided || differs && entry.accepted_numbers.contains(&number)
        };
        // Members compare their lists with a restored record in the background.
        let warnings = eventually("status warns about the migrations that have not run", async || {
            let status = microctl(daemon, &["status"]).await.stdout;
            let warnings = warnings_in(&status);
            let mut numbered = self.source.numbered();
            match numbered
                .find(|(number, (text, entry))| !is_right(*number, text, entry, warnings.contains_key(number)))
            {
                Some((number, (text, _))) => Err(format!("migration {number} is {text}, after {runs:?}:\n{status}")),
                None => Ok(warnings),
            }
        });
        self.warnings = warnings.await;
    }

    /// All running members have the same replica.
    pub async fn compare(&mut self) {
        self.note("comparison", ());
        eventually("all running members are compared", async || {
            let found = self.verification().await;
            assert_eq!(count(&found, Verdict::Different), 0, "{found:?}");
            (count(&found, Verdict::Same) == self.running().count()).then_some(()).ok_or(format!("{found:?}"))
        })
        .await;
    }

    /// Installs a release that the handbook forbids on one member. The next comparison must report the difference, and
    /// each member must keep its copy, in use or set aside.
    pub async fn change_a_result(&mut self) {
        let (at, mut source) = (self.any(), self.source.clone());
        self.note("change a function's result", at);
        let _paused = self.writers.pause().await;
        source.version = self.last_version + 1;
        source.functions.values_mut().for_each(|function| function.offset = 1);
        self.install(at, &source).await.expect("the start");
        let write = format!("INSERT INTO rows VALUES (0, {}(0))", source.functions.keys().next().unwrap());
        eventually("the function is used", async || self.members[at].daemon.try_sql(&write).await).await;
        let mut sums = Vec::new();
        for member in &self.members {
            sums.push(member.daemon.sql(SUM).await[0][0].as_i64().unwrap());
        }
        let rebuilds = self.members[at].rebuilds();
        let found = self.verification().await;
        assert_ne!(count(&found, Verdict::Same), self.members.len(), "the comparison misses a difference");
        let witness = &self.members[(at + 1) % self.members.len()].daemon;
        eventually("status reports the difference, and a majority has rebuilt the member", async || {
            let is_settled = found.digest.is_empty() || self.members[at].rebuilds() > rebuilds;
            let status = microctl(witness, &["status"]).await.stdout;
            (is_settled && status.contains("differ")).then_some(()).ok_or(status)
        })
        .await;
        for (member, sum) in self.members.iter().zip(sums) {
            let live = eventually("the member reads", async || member.daemon.sql_local(SUM).await).await;
            assert!(live[0][0] == sum || kept_sums(member).contains(&sum), "{}'s copy is gone", member.daemon.name());
        }
    }

    async fn verification(&self) -> Verification {
        let client = self.running().next().unwrap().daemon.client();
        eventually("the replicas are compared", async || client.verify_database().await).await
    }
}

fn count(verification: &Verification, verdict: Verdict) -> usize {
    verification.members.iter().filter(|member| member.verdict == verdict).count()
}

fn warnings_in(status: &str) -> Warnings {
    let warning = |line: &str| {
        let (start, rest) = line.split_once(" was edited or replaced")?;
        Some((start.rsplit(' ').next()?.parse().ok()?, change_ids(rest)))
    };
    status.lines().filter_map(warning).collect()
}

/// The [`SUM`] of each database that a rebuild has set aside.
fn kept_sums(member: &Member) -> Vec<i64> {
    let sum = |entry: std::io::Result<std::fs::DirEntry>| {
        let state = entry.ok().filter(|entry| entry.file_name() != "database")?.path().join("state");
        let file = state.join(std::fs::read_to_string(state.join("current")).ok()?.split_whitespace().next()?);
        let copy = Connection::open_with_flags(file, OpenFlags::SQLITE_OPEN_READ_WRITE).unwrap();
        copy.query_row(SUM, [], |row| row.get(0)).unwrap()
    };
    std::fs::read_dir(member.daemon.dir()).unwrap().filter_map(sum).collect()
}

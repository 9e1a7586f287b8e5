//! Compares the migrations that have run with the application's list.

use std::collections::BTreeSet;

use cluster_tests::evolving::change_ids;
use cluster_tests::{eventually, finished};

use super::site::Site;
use super::source::{Entry, Warnings};

impl Site {
    /// Each migration has run once and at its number, unless `status` warns or the application has accepted that. All
    /// members must have the same release.
    pub async fn check_migrations(&mut self) {
        let at = self.any();
        let daemon = &self.members[at].daemon;
        let rows = daemon.sql("SELECT text FROM runs ORDER BY rowid").await;
        let runs: Vec<&str> = rows.iter().map(|row| row[0].as_str().unwrap()).collect();
        assert_eq!(runs.len(), 1 + self.wanted.numbered().count(), "migrations were skipped or repeated: {runs:?}");
        assert_eq!(runs.len(), BTreeSet::from_iter(&runs).len(), "a migration has run twice: {runs:?}");
        let is_right = |number: usize, text: &str, entry: &Entry, warns: bool| {
            let (differs, is_squash) = (runs[number - 1] != text, entry.texts.len() > 1);
            // A squash warns of every edit that the record has, and a restore can bring a record that lacks one.
            let is_undecided = is_squash && (warns || self.was_restored);
            warns == differs || is_undecided || differs && entry.accepted_numbers.contains(&number)
        };
        // Members compare their lists with a restored record in the background.
        let warnings = eventually("status warns about the migrations that have not run", async || {
            let status = finished(&mut self.command(at, &["status"])).await.stdout;
            let warnings = warnings_in(&status);
            let mut numbered = self.wanted.numbered();
            match numbered
                .find(|(number, (text, entry))| !is_right(*number, text, entry, warnings.contains_key(number)))
            {
                Some((number, (text, _))) => Err(format!("migration {number} is {text}, after {runs:?}:\n{status}")),
                None => Ok(warnings),
            }
        });
        self.warnings = warnings.await;
    }
}

fn warnings_in(status: &str) -> Warnings {
    let warning = |line: &str| {
        let (start, rest) = line.split_once(" was edited or replaced")?;
        Some((start.rsplit(' ').next()?.parse().ok()?, change_ids(rest)))
    };
    status.lines().filter_map(warning).collect()
}

//! The operator's recovery from quorum loss, as the help of `microctl cluster edit` describes it.

use std::fs::{self, File};

use cluster_tests::evolving::shop;
use cluster_tests::{Finished, finished};
use rand::RngExt;
use serde_json::Value;

use super::checks::rows_in;
use super::operator::word_after;
use super::site::{Member, Site};

const ARCHIVE: &str = "recovery_db.tar.gz";

/// What `cluster list --local` says on one machine.
struct LocalList {
    at: usize,
    /// The term and the index of the last log entry.
    log: [u64; 2],
    members: Vec<Value>,
}

impl Site {
    /// Returns false if the machines that still have their data are a majority of the voters.
    pub async fn recover_if_majority_is_lost(&mut self, advice: &str) -> bool {
        if self.lost_members == 0 {
            return false;
        }
        let lists = self.local_lists().await;
        let Some(newest) = lists.iter().max_by_key(|list| list.log) else { return false };
        let voters = || newest.members.iter().filter(|member| member["role"] == "voter");
        if 2 * voters().filter(|voter| self.has_data(voter, &lists)).count() > voters().count() {
            return false;
        }
        // The writes that have not reached this member are lost.
        self.load.ledger().start_replacement();
        let kept = match rows_in(&self.members[newest.at].daemon, true).await {
            Ok(rows) => rows.into_iter().collect(),
            Err(_) => self.checked.keys.clone(),
        };
        let said = self.recover(newest, &lists).await;
        let is_announced = [advice, &said].iter().any(|text| text.contains("acknowledged"));
        assert!(is_announced, "the recovery's loss is not announced: {advice} {said}");
        self.note("operator: recover from quorum loss", self.name(newest.at));
        self.load.ledger().recovered(&kept);
        self.members.iter_mut().for_each(Member::start);
        true
    }

    /// Removes the lost one of two members, which must lose no write. Returns whether that has succeeded.
    pub async fn continue_alone(&mut self, at: usize, lost: &str) -> bool {
        self.note_numbers().await;
        let result = self.run("operator: continue alone", at, &["cluster", "remove", lost, "--force"]).await;
        if result.code != Some(0) && result.stderr.contains("microctl cluster edit") {
            self.recover_if_majority_is_lost(&result.stderr).await;
            return false;
        }
        // The removal may also fail after its recovery.
        if result.code == Some(0) || self.members[at].daemon.status().await.is_ok_and(|status| status.quorum) {
            self.forget_backups();
            (self.was_recovered, self.may_have_gap) = (true, true);
            self.leave_behind([lost.to_owned()]);
        }
        result.code == Some(0)
    }

    /// The last resort for members that wait before an entry. It may lose only the writes that it skips.
    pub async fn recover_to_skip(&mut self, waiting: &str, advice: &str) -> bool {
        assert!(advice.contains("may have been acknowledged"), "the loss is not announced: {advice}");
        self.members.iter_mut().for_each(Member::kill);
        let lists = self.local_lists().await;
        let is_waiting = |list: &&LocalList| waiting.split(", ").any(|name| name == self.name(list.at));
        let newest = lists.iter().filter(is_waiting).max_by_key(|list| list.log).unwrap();
        self.recover(newest, &lists).await;
        self.members.iter_mut().for_each(Member::start);
        true
    }

    /// Leaves all daemons stopped, and returns the command's warnings.
    async fn recover(&mut self, source: &LocalList, lists: &[LocalList]) -> String {
        let at = source.at;
        let mut members = source.members.clone();
        for member in &mut members {
            member["role"] = if self.has_data(member, lists) { "voter" } else { "spare" }.into();
        }
        let names = members.iter().map(|member| member["name"].as_str().unwrap().to_owned());
        let lost: Vec<String> = names.filter(|name| self.find(name).is_none()).collect();
        self.note_numbers().await;
        self.members.iter_mut().for_each(Member::kill);
        fs::write(self.path("members.json"), Value::from(members).to_string()).unwrap();
        let mut result = self.edit(at, &[]).await;
        if let Some(entries) = word_after(&result.stderr, "`--skip-entry ").filter(|_| result.code != Some(0)) {
            let entries = entries.to_owned();
            result = self.edit(at, &["--skip-entry", &entries]).await;
            assert!(result.stderr.contains("this recovery drops"), "one value must announce and skip all: {result:?}");
            self.note("operator: skip entries", entries);
            self.accept_loss_of_missing_functions(at);
        }
        let warnings = result.stderr.clone();
        result.done();
        if warnings.contains("has diverged") {
            self.accept_loss_of_missing_functions(at);
        }
        let archive = self.members[at].daemon.dir().join(ARCHIVE);
        for other in lists.iter().filter(|list| list.at != at) {
            fs::copy(&archive, self.members[other.at].daemon.dir().join(ARCHIVE)).unwrap();
        }
        self.forget_backups();
        self.was_recovered = true;
        self.may_have_gap = true;
        // A careful operator keeps the clients away until the cluster is healthy.
        if self.random.random_bool(0.6) {
            self.load.pause().await;
        }
        self.leave_behind(lost);
        warnings
    }

    /// Runs `cluster edit` with the application's tool, as far as its releases still exist.
    async fn edit(&mut self, at: usize, flags: &[&str]) -> Finished {
        let functions = Vec::from_iter(&self.functions - &self.lost_functions).join(",");
        let list = File::open(self.path("members.json")).unwrap();
        let mut command = self.command(at, &[&["cluster", "edit"], flags].concat());
        let result = finished(command.env(shop::TOOL_VARIABLE, functions).stdin(list)).await;
        self.log("cluster edit", (self.name(at), flags, &result.stdout, &result.stderr));
        result
    }

    fn has_data(&self, member: &Value, lists: &[LocalList]) -> bool {
        lists.iter().any(|list| member["name"] == self.name(list.at))
    }

    async fn local_lists(&self) -> Vec<LocalList> {
        let mut lists = Vec::new();
        for at in 0..self.members.len() {
            let result = finished(&mut self.command(at, &["cluster", "list", "--local", "-f", "json"])).await;
            if result.code == Some(0) {
                let log = ["in term ", "at index "].map(|it| word_after(&result.stderr, it).unwrap().parse().unwrap());
                lists.push(LocalList { at, log, members: serde_json::from_str(&result.stdout).unwrap() });
            }
        }
        lists
    }
}

//! The operator's recovery from quorum loss, as the help of `microctl cluster edit` describes it.

use std::fs::{self, File};

use cluster_tests::finished;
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
    pub async fn recover_if_majority_is_lost(&mut self) -> bool {
        if self.lost_members == 0 {
            return false;
        }
        let lists = self.local_lists().await;
        let has_data = |member: &Value| lists.iter().any(|list| member["name"] == self.name(list.at));
        let Some(newest) = lists.iter().max_by_key(|list| list.log) else { return false };
        let voters = || newest.members.iter().filter(|member| member["role"] == "voter");
        if 2 * voters().filter(|voter| has_data(voter)).count() > voters().count() {
            return false;
        }
        let mut members = newest.members.clone();
        for member in &mut members {
            member["role"] = if has_data(member) { "voter" } else { "spare" }.into();
        }

        // The writes that have not reached this member are lost.
        let (at, source) = (newest.at, self.members[newest.at].daemon.dir());
        self.load.ledger().start_replacement();
        let kept = match rows_in(&self.members[at].daemon, true).await {
            Ok(rows) => rows.into_iter().collect(),
            Err(_) => self.checked.keys.clone(),
        };
        self.members.iter_mut().for_each(Member::kill);
        fs::write(self.path("members.json"), Value::from(members).to_string()).unwrap();
        let list = File::open(self.path("members.json")).unwrap();
        let result = finished(self.command(at, &["cluster", "edit"]).stdin(list)).await;
        self.note("operator: recover from quorum loss", (self.name(at), &result.stdout, &result.stderr));
        result.done();
        for other in lists.iter().filter(|list| list.at != at) {
            fs::copy(source.join(ARCHIVE), self.members[other.at].daemon.dir().join(ARCHIVE)).unwrap();
        }
        self.load.ledger().recovered(&kept);
        self.forget_backups();
        (self.was_recovered, self.may_have_gap) = (true, true);
        self.members.iter_mut().for_each(Member::start);
        true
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

//! A divergence that no write reveals.

use cluster_tests::{eventually, finished};
use microcluster_client::Verdict;
use rusqlite::{Connection, OpenFlags};

use super::checks::count;
use super::site::{Member, Site};

/// Tells the copies apart after a function has changed its result.
const SUM: &str = "SELECT sum(value) FROM rows NOT INDEXED WHERE key = 0";

impl Site {
    /// Installs a release that the handbook forbids on one member. The next comparison must report the difference, and
    /// each member must keep its copy, in use or set aside.
    pub async fn change_a_result(&mut self) {
        let (at, mut source) = (self.any(), self.wanted.clone());
        self.note("change a function's result", at);
        self.load.use_functions([]).await;
        self.check_rows().await;
        source.version = self.last_version + 1;
        source.functions.values_mut().for_each(|function| function.offset = 1);
        self.install(at, &source).await;
        self.wait_at_gate(at).await;
        let write = format!("INSERT INTO rows VALUES (0, {}(0))", source.functions.keys().next().unwrap());
        eventually("the function is used", async || self.members[at].daemon.try_sql(&write).await).await;
        let mut sums = Vec::new();
        for member in &self.members {
            sums.push(member.daemon.sql(SUM).await[0][0].as_i64().unwrap());
        }
        let rebuilds = self.members[at].rebuilds();
        let found = self.verification().await;
        assert_ne!(count(&found, Verdict::Same), self.members.len(), "the comparison misses a difference");
        let witness = (at + 1) % self.members.len();
        eventually("status reports the difference, and a majority has rebuilt the member", async || {
            let is_settled = found.digest.is_empty() || self.members[at].rebuilds() > rebuilds;
            let status = finished(&mut self.command(witness, &["status"])).await.stdout;
            (is_settled && status.contains("differ")).then_some(()).ok_or(status)
        })
        .await;
        for (member, sum) in self.members.iter().zip(sums) {
            let live = eventually("the member reads", async || member.daemon.sql_local(SUM).await).await;
            assert!(live[0][0] == sum || kept_sums(member).contains(&sum), "{}'s copy is gone", member.daemon.name());
        }
    }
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

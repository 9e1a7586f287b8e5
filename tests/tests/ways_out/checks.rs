//! What must hold while only clients err, between the steps, and once the operator is done.

use std::collections::BTreeSet;

use cluster_tests::evolving::shop;
use cluster_tests::{DEADLINE, Daemon, eventually, finished};
use microcluster_client::{Change, Error, Verdict, Verification};
use serde_json::Value;

use super::ledger::Fate;
use super::load::{Mistake, Request, Route};
use super::restart_gate::Gate;
use super::site::{Member, Site};

const ROWS: &str = "SELECT group_concat(key) FROM rows WHERE value = key AND key > 0";
/// Enough to install a release on each member, and to withdraw it.
const ROUNDS_MAX: u32 = 12;
/// The alerts on the cluster's own state rest on these series and on the problems of `status`. A busy test machine may
/// cause the others.
const ALERTING: [&str; 6] = [
    "microcluster_rebuilds_total",
    "microcluster_apply_blocked",
    "microcluster_disk_full",
    "microcluster_backup_failed",
    "microcluster_bucket_failed",
    "microcluster_bucket_gap_timestamp_seconds",
];

impl Site {
    /// Each mistake fails only its client: no member is marked, and no alert fires.
    pub async fn check_that_mistakes_do_no_harm(&mut self) {
        self.note("mistakes", ());
        let (first, write) = (self.patient_target(0), Request::Sql { function: None, is_transaction: false });
        eventually("a first row is written", async || self.load.send(&first, write.clone()).await).await;
        for mistake in Mistake::ALL {
            let at = self.any();
            drop(self.load.send(&self.patient_target(at), Request::Mistake(mistake)).await);
        }
        for Member { daemon, .. } in &self.members {
            eventually(&format!("{} raises no alert", daemon.name()), async || {
                let probe = daemon.client().probe().await.map_err(|error| error.to_string())?;
                assert_eq!(probe.divergence.reason, None, "a client's mistake has marked {}", daemon.name());
                let metrics = daemon.client().metrics().await.map_err(|error| error.to_string())?;
                let is_alerting = |line: &&str| ALERTING.contains(&line.split(['{', ' ']).next().unwrap());
                let raised = metrics.lines().filter(is_alerting).find(|line| !line.ends_with(" 0.0"));
                raised.map_or(Ok(()), |line| Err(line.to_owned()))
            })
            .await;
        }
        self.check_status(0).await;
        self.check_rows().await;
        self.check_feed().await;
        self.check_numbers().await;
    }

    /// Ends the faults, calls the operator, and completes the rollout. Then checks the data.
    pub async fn settle(&mut self) {
        self.note("faults end", ());
        self.end_faults();
        for round in 0.. {
            assert!(round < ROUNDS_MAX, "the cluster is healthy, but its upgrade keeps failing");
            self.operate().await;
            self.lost_members = 0;
            self.check_clients();
            if let Some(old) = self.members.iter().position(|member| !member.source.is(&self.wanted)) {
                self.install(old, &self.wanted.clone()).await;
                self.wait_at_gate(old).await;
            } else if self.upgrade_succeeds().await {
                break;
            }
        }
        (self.is_rolling_out, self.previous) = (false, self.wanted.clone());
        self.load.use_functions(self.wanted.functions.keys()).await;
        self.check_rows().await;
        self.check_migrations().await;
        self.check_numbers().await;
        self.load.ledger().avoids_keys = false;
    }

    /// Every feature works in the healthy cluster.
    pub async fn check_features(&mut self) {
        if self.feed_position.is_none() {
            self.check_feed().await;
        }
        let (at, ping) = (self.any(), self.load.ledger().last_key());
        self.members[at].daemon.sql(&format!("UPDATE pings SET number = {ping}")).await;
        let functions = self.wanted.functions.keys().cloned().map(Some).chain([None]);
        let writes = functions.map(|function| Request::Sql { is_transaction: function.is_some(), function });
        for request in writes.chain(Route::ALL.map(Request::Keyed)).collect::<Vec<_>>() {
            let at = self.any();
            let (what, target) = (format!("{request:?} succeeds"), self.patient_target(at));
            eventually(&what, async || self.load.send(&target, request.clone()).await).await;
        }
        self.check_feed().await;
        self.check_rows().await;
        eventually("all members have the same replica", async || {
            let found = self.verification().await;
            assert_eq!(count(&found, Verdict::Different) + count(&found, Verdict::Damaged), 0, "{found:?}");
            (count(&found, Verdict::Same) == self.members.len()).then_some(()).ok_or(format!("{found:?}"))
        })
        .await;
        eventually("the restart gate opens", async || match self.ask_gate(at, DEADLINE).await {
            Gate::Open => Ok(()),
            gate => Err(format!("{gate:?}")),
        })
        .await;
        let echoes = format!("SELECT count(*) FROM echoes WHERE number = {ping}");
        eventually("all jobs run", async || {
            let file = |member: &Member| std::fs::read_to_string(member.daemon.dir().join(shop::ECHO_FILE)).ok();
            let files: Vec<_> = self.members.iter().map(file).collect();
            let jobs = self.members[at].daemon.sql(&echoes).await[0][0].clone();
            let is_done = jobs == shop::ECHOING_JOBS && files.iter().all(|file| *file == Some(format!("[{ping}]")));
            is_done.then_some(()).ok_or(format!("{jobs} jobs and the files {files:?} have {ping}"))
        })
        .await;
        if !self.may_have_gap {
            self.check_status(at).await;
        }
    }

    /// A valid write must not be rejected as invalid.
    pub async fn write_through_any_member(&mut self) {
        if let Some(at) = self.any_working() {
            drop(self.load.send(&self.target(at), Request::Sql { function: None, is_transaction: false }).await);
        }
        self.check_clients();
    }

    /// Checks the rows unless the cluster may need its operator to serve them.
    pub async fn check_rows_if_undisturbed(&mut self) {
        let diverging = self.members.iter().filter(|member| member.may_diverge()).count();
        if self.impaired_members() == 0 && 2 * diverging < self.members.len() {
            self.check_rows().await;
        }
    }

    /// Each member that does not wait for an upgrade has the rows of the ledger. None is rebuilt without cause.
    pub async fn check_rows(&mut self) {
        let before = self.load.ledger().contents();
        let running = self.load.ledger().writes.iter().find(|(_, write)| write.is_running).map(|(key, _)| key - 1);
        let mut have_all_served = true;
        for member in &mut self.members {
            let name = member.daemon.name().to_string();
            let read = async || match rows_in(&member.daemon, false).await {
                Err(error) if self.is_rolling_out && error.to_string().contains("waiting for an upgrade") => Ok(None),
                result => result.map(Some),
            };
            let Some(rows) = eventually(&format!("{name} serves"), read).await else {
                have_all_served = false;
                continue;
            };
            self.load.ledger().compare(&before, &name, &rows);
            assert!(member.rebuilds() <= member.rebuilds_max, "{name} was rebuilt without cause");
            member.applied_key = running.unwrap_or(before.last_key);
        }
        if have_all_served {
            self.checked = before;
        }
        self.check_clients();
    }

    pub async fn verification(&self) -> Verification {
        let client = self.members[0].daemon.client();
        eventually("the replicas are compared", async || client.verify_database().await).await
    }

    async fn check_status(&self, at: usize) {
        eventually("status --check passes", async || {
            let status = finished(&mut self.command(at, &["status", "--check"])).await;
            (status.code == Some(0)).then_some(()).ok_or(status.stdout)
        })
        .await;
    }

    /// `status` does not report migrations that are about to run.
    async fn upgrade_succeeds(&self) -> bool {
        eventually("the upgrade completes or fails", async || {
            let report = self.members[0].daemon.client().upgrade_report().await.map_err(|error| error.to_string())?;
            (report.is_complete || report.error.is_some())
                .then_some(report.error.is_none())
                .ok_or(format!("{report:?}"))
        })
        .await
    }

    fn check_clients(&self) {
        let violations = self.load.ledger().violations.clone();
        assert!(violations.is_empty(), "{violations:#?}");
        assert!(!self.path(shop::OVERLAP_FILE).exists(), "two exclusive requests have overlapped");
    }

    /// A subscriber gets each write since the last check once, and without a gap in the numbers.
    async fn check_feed(&mut self) {
        let (at, mut expected) = (self.any(), self.load.ledger().keys(Fate::Acknowledged));
        let newest =
            self.members[at].daemon.sql("SELECT coalesce(max(number), 0) FROM feed_rows").await[0][0].as_i64().unwrap();
        let position = (newest, self.load.ledger().last_key());
        let Some((start, last_earlier_key)) = self.feed_position.replace(position) else { return };
        expected.retain(|key| *key > last_earlier_key);
        let (target, mut seen) = (self.target(at), BTreeSet::new());
        let subscribe = async || target.user.follow::<Change>("/shop/watch", Some(start)).await;
        let mut feed = eventually("a subscriber resumes", subscribe).await;
        for number in start + 1..=newest {
            let change = tokio::time::timeout(DEADLINE, feed.next()).await.expect("the next change").unwrap();
            assert_eq!(change.number, number, "the feed has a gap");
            let key = serde_json::from_str::<Value>(change.row.unwrap().get()).unwrap()["key"].as_i64().unwrap();
            assert!(seen.insert(key), "the feed has the row {key} twice");
        }
        assert!(expected.is_subset(&seen), "the feed lacks the rows {:?}", &expected - &seen);
    }
}

/// The keys of a member's rows.
pub async fn rows_in(daemon: &Daemon, is_local: bool) -> Result<Vec<i64>, Error> {
    let rows = if is_local { daemon.sql_local(ROWS).await? } else { daemon.try_sql(ROWS).await? };
    Ok(rows[0][0].as_str().unwrap_or_default().split_terminator(',').map(|key| key.parse().unwrap()).collect())
}

pub fn count(verification: &Verification, verdict: Verdict) -> usize {
    verification.members.iter().filter(|member| member.verdict == verdict).count()
}

//! Waits as `microctl cluster upgrade --wait --require-quorum` does, and checks that it never opens while a voter knows
//! that it is unfit.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use microcluster_client::UpgradeReport;

use super::load::Request;
use super::plan::Fault;
use super::site::Site;

const PAUSE: Duration = Duration::from_millis(50);
/// How long a rollout waits while a fault keeps the gate closed, and otherwise.
const PATIENCE_WITH_FAULTS: Duration = Duration::from_millis(1500);
const PATIENCE: Duration = Duration::from_secs(15);

#[derive(Debug, PartialEq, Eq)]
pub enum Gate {
    Open,
    Closed,
    /// The daemon has exited, or the upgrade is failing.
    Failed,
}

impl Site {
    pub async fn wait_at_gate(&mut self, at: usize) -> Gate {
        let patience = if self.impaired_members() > 0 { PATIENCE_WITH_FAULTS } else { PATIENCE };
        let started_at = Instant::now();
        loop {
            tokio::time::sleep(PAUSE.max(started_at.elapsed() / 6)).await;
            match self.ask_gate(at, patience).await {
                Gate::Closed if started_at.elapsed() < patience => {}
                gate => {
                    self.note("restart gate", (self.name(at), &gate));
                    return gate;
                }
            }
        }
    }

    /// Asks another member as soon as the one with the fault has noticed it.
    pub async fn check_gate_after_disk_fault(&mut self, at: usize) {
        let Some(other) = self.any_working() else { return };
        drop(self.load.send(&self.target(other), Request::Sql { function: None, is_transaction: false }).await);
        let started_at = Instant::now();
        while started_at.elapsed() < PATIENCE_WITH_FAULTS && !self.is_unfit(at).await {
            tokio::time::sleep(4 * PAUSE).await;
        }
        self.ask_gate(other, PATIENCE).await;
    }

    pub async fn ask_gate(&mut self, at: usize, timeout: Duration) -> Gate {
        self.reap();
        if !self.members[at].daemon.is_running() {
            return if self.members[at].disk_fault.is_some() { Gate::Closed } else { Gate::Failed };
        }
        let unfit_before = self.unfit_members().await;
        let Ok(report) = self.members[at].daemon.client().timeout(timeout).upgrade_report().await else {
            return Gate::Closed;
        };
        if report.error.is_some() && self.impaired_members() == 0 {
            return Gate::Failed;
        }
        if !report.is_settled || !report.quorum_risks.as_ref().unwrap().is_empty() {
            return Gate::Closed;
        }
        let unfit = &unfit_before & &self.unfit_members().await;
        // If all voters have diverged, no rebuild is due.
        let has_fit_voter = report.members.iter().any(|member| member.votes && !unfit.contains(member.name.as_str()));
        for name in unfit.into_iter().filter(|_| has_fit_voter) {
            assert!(!depends_on(&report, &name), "the restart gate opens although {name} is unfit: {report:?}");
        }
        Gate::Open
    }

    async fn unfit_members(&self) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for at in 0..self.members.len() {
            names.extend(self.is_unfit(at).await.then(|| self.name(at)));
        }
        names
    }

    /// Whether the member says that it has diverged, or cannot store log entries.
    async fn is_unfit(&self, at: usize) -> bool {
        let member = &self.members[at];
        let client = member.daemon.client().timeout(PATIENCE_WITH_FAULTS);
        if member.may_diverge() && client.probe().await.is_ok_and(|it| it.divergence.reason.is_some()) {
            return true;
        }
        let (series, minimum) = match member.disk_fault {
            Some(Fault::ReadOnlyDisk) => ("microcluster_storage_errors ", 1.0),
            Some(_) => ("microcluster_disk_full ", 2.0),
            None => return false,
        };
        let metrics = client.metrics().await.unwrap_or_default();
        metrics
            .lines()
            .filter_map(|line| line.strip_prefix(series))
            .any(|value| value.parse::<f64>().unwrap() >= minimum)
    }
}

/// Whether the restart of another member needs the vote of this one.
fn depends_on(report: &UpgradeReport, name: &str) -> bool {
    let voters = || report.members.iter().filter(|member| member.votes);
    voters().count() == 3
        && voters().any(|voter| voter.name.as_str() == name)
        && report.members.iter().all(|member| !member.is_left_out)
        && report.next.as_ref().is_none_or(|next| next.as_str() != name)
}

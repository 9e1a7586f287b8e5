//! Disasters that need the operator. A run has two of them, which overlap.

use std::time::{Duration, Instant};

use cluster_tests::machine::Setting;
use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom};

use super::load::Request;
use super::plan::Fault;
use super::site::{Member, Site};
use super::source::Source;

/// How long an incident waits for the writes that it needs. The other incident may prevent them.
const PATIENCE: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(200);
/// A reset hardware clock, and one in the wrong time zone.
const CLOCK_ERRORS_S: [i64; 2] = [-12 * 365 * 86_400, 7_200];

#[derive(Clone, Copy, Debug)]
pub enum Incident {
    /// A majority seems lost, and boots again after the recovery.
    ReturningMajority,
    /// One member misses writes that reach S3. Then the others are lost.
    StaleSurvivor,
    /// One machine or all boot with a wrong clock.
    WrongClock,
    /// After a power loss, all machines boot with a release that lacks a function.
    WrongRelease,
    /// A function has another result on each member, so that no majority agrees.
    DifferentResults,
    LossOfOne,
    Crash,
}

impl Site {
    pub async fn overlap(&mut self, first: Incident, second: Incident) {
        self.strike(first).await;
        if self.random.random_bool(0.5) {
            self.strike(second).await;
        } else {
            self.coming_incident = Some(second);
        }
        self.settle().await;
    }

    pub async fn strike(&mut self, incident: Incident) {
        self.note("incident", incident);
        self.reap();
        let count = self.members.len();
        match incident {
            Incident::WrongClock => self.boot_with_wrong_clock().await,
            Incident::WrongRelease => self.boot_with_wrong_release().await,
            Incident::DifferentResults if count > 1 => self.write_different_results().await,
            Incident::ReturningMajority if count > 1 => self.lose_majority_for_a_while(),
            Incident::StaleSurvivor if count > 1 => self.leave_stale_survivor().await,
            Incident::LossOfOne if count > 1 => self.lose(1),
            _ => self.inject_at_any(Fault::Crash),
        }
    }

    /// Returns whether any clock was wrong.
    pub fn correct_clocks(&mut self) -> bool {
        self.members.iter().for_each(|member| member.machine.set(Setting::ClockAhead, 0));
        std::mem::take(&mut self.has_wrong_clock)
    }

    async fn leave_stale_survivor(&mut self) {
        let survivor = self.any();
        let name = self.name(survivor);
        self.members[survivor].kill();
        if self.write_soon(None).await
            && let Some(at) = self.any_working()
        {
            self.try_flush(at).await;
        }
        while let Some(at) = (0..self.members.len()).find(|at| self.name(*at) != name) {
            self.lose_machine(at);
        }
    }

    async fn boot_with_wrong_clock(&mut self) {
        // The last times before the error must be in S3 to stay restorable.
        let is_uploaded = match self.any_working().filter(|_| self.has_quorum()) {
            Some(at) => self.try_flush(at).await,
            None => false,
        };
        if !is_uploaded {
            self.backups.clear();
        }
        let error = *CLOCK_ERRORS_S.choose(&mut self.random).unwrap();
        let one = self.any();
        let machines = if self.random.random_bool(0.7) { 0..self.members.len() } else { one..one + 1 };
        self.note("wrong clock", (error, &machines));
        self.has_wrong_clock = true;
        self.load.ledger().avoids_keys = true;
        for member in &mut self.members[machines] {
            member.kill();
            member.machine.set(Setting::ClockAhead, error);
        }
        self.members.iter_mut().for_each(Member::start);
        self.write_soon(None).await;
    }

    async fn boot_with_wrong_release(&mut self) {
        let function = self.wanted.functions.keys().choose(&mut self.random).unwrap().clone();
        self.write_soon(Some(function.clone())).await;
        self.last_version += 1;
        let mut image = Source { version: self.last_version, may_be_rejected: false, ..self.wanted.clone() };
        image.functions.remove(&function);
        if !image.functions.is_empty() && self.random.random_bool(0.5) {
            self.note("the right release is lost", &function);
            self.lost_functions.insert(function);
            self.wanted = image.clone();
            self.previous = image.clone();
        }
        self.load.use_functions(image.functions.keys()).await;
        self.inject_at_any(Fault::Blackout);
        self.boot_all(|_| image.clone());
    }

    async fn write_different_results(&mut self) {
        self.load.use_functions([]).await;
        // No member may have to repeat an earlier call with the new result.
        if self.impaired_members() > 0 || !self.write_soon(None).await || !self.has_applied_everywhere().await {
            return;
        }
        let wanted = self.wanted.clone();
        self.boot_all(|at| {
            let mut source = wanted.clone();
            source.functions.values_mut().for_each(|function| function.offset = i64::try_from(at).unwrap());
            source
        });
        let write = format!("INSERT INTO rows VALUES (0, {}(0))", wanted.functions.keys().next().unwrap());
        let started_at = Instant::now();
        while self.members[0].daemon.try_sql(&write).await.is_err() && started_at.elapsed() < PATIENCE {
            tokio::time::sleep(PAUSE).await;
        }
        self.has_applied_everywhere().await;
        self.boot_all(|_| wanted.clone());
        self.write_soon(None).await;
        self.is_comparison_due = true;
        self.compare_if_due().await;
    }

    /// The comparison that the leader runs periodically.
    pub async fn compare_if_due(&mut self) -> bool {
        let was_due = self.is_comparison_due;
        if was_due {
            let result = self.members[0].daemon.client().timeout(self.patience()).verify_database().await;
            self.is_comparison_due = result.is_err() || self.impaired_members() > 0;
            self.log("comparison", &result);
        }
        was_due
    }

    /// Restarts all daemons at once, each with the release for its index.
    fn boot_all(&mut self, source: impl Fn(usize) -> Source) {
        self.members.iter_mut().for_each(Member::kill);
        for (at, member) in self.members.iter_mut().enumerate() {
            let source = source(at);
            source.release().install(&mut member.daemon);
            member.earlier_source = std::mem::replace(&mut member.source, source);
            member.rebuilds_max += 1;
            member.start();
        }
    }

    async fn has_applied_everywhere(&self) -> bool {
        for member in &self.members {
            let read = tokio::time::timeout(PATIENCE, member.daemon.try_sql("SELECT count(*) FROM rows"));
            if !matches!(read.await, Ok(Ok(_))) {
                return false;
            }
        }
        true
    }

    /// Returns whether a write was acknowledged in time.
    async fn write_soon(&mut self, function: Option<String>) -> bool {
        let started_at = Instant::now();
        while let Some(at) = self.any_working().filter(|_| self.has_quorum() && started_at.elapsed() < PATIENCE) {
            let write = Request::Sql { function: function.clone(), is_transaction: false };
            if self.load.send(&self.target(at), write).await.is_ok() {
                return true;
            }
            tokio::time::sleep(PAUSE).await;
        }
        false
    }
}

//! Rolls a release out, with random events between the restarts.

use cluster_tests::eventually;
use rand::RngExt;
use rand::seq::SliceRandom;

use super::site::Site;
use super::source::Source;

const MEMBERS_MAX: usize = 4;

impl Site {
    pub async fn roll_out_next_release(&mut self) {
        self.last_version += 1;
        let (next, changes) = self.source.next(self.last_version, &self.warnings, &mut self.random);
        self.note("release", &next);
        changes.into_iter().for_each(|change| self.note(change, ()));
        let can_lose_one = self.members.len() >= 3;
        let down = (can_lose_one && self.random.random_bool(0.2)).then(|| self.any());
        if let Some(at) = down {
            self.note("member down across a rollout", at);
            self.stop(at).await;
            // It misses writes with all functions of the old release.
            self.members[at].rebuilds_max += u64::from(next.lacks_a_function_of(&self.source));
        }
        *self.writers.pause().await = self.source.functions.keys().cloned().collect();
        let through = self.any();
        self.write_and_check(through).await;

        // Clients use new functions immediately. Careless ones also continue to use those that the release drops.
        let is_careless = can_lose_one && down.is_none() && self.random.random_bool(0.5);
        let is_careless = is_careless && next.lacks_a_function_of(&self.source);
        if is_careless {
            self.note("drop a function that is in use", ());
        } else {
            *self.writers.pause().await = next.functions.keys().cloned().collect();
            self.check_rows().await;
        }
        if self.upgrade_running_members(&next, is_careless).await {
            self.source = next;
            self.complete_upgrade(down).await;
        }
        // Rolls back, or brings back the member that is down.
        let source = self.source.clone();
        for at in 0..self.members.len() {
            if self.members[at].source.version != source.version && down != Some(at) {
                self.install(at, &source).await.expect("the rollback");
                self.write_and_check(at).await;
            }
        }
        if let Some(at) = down {
            self.install(at, &source).await.expect("the member returns");
            self.write_and_check(at).await;
        }
        self.check_migrations().await;
        self.random_event(&source, false).await;
        if self.random.random_bool(0.25) {
            self.restore().await;
            self.check_migrations().await;
            self.check_rows().await;
        }
    }

    /// Returns false if the release is rejected, or withdrawn half-way.
    async fn upgrade_running_members(&mut self, next: &Source, is_careless: bool) -> bool {
        loop {
            let mut old: Vec<usize> = (0..self.members.len()).collect();
            old.retain(|at| self.members[*at].daemon.is_running() && self.members[*at].source.version != next.version);
            old.shuffle(&mut self.random);
            let at = old.pop().expect("a member with the old release");
            self.members[at].rebuilds_max += u64::from(is_careless);
            if let Err(reason) = self.install(at, next).await {
                assert!(next.may_be_rejected && reason.contains("No migration was run"), "c{at}: {reason}");
                self.note("rejected release", reason);
                // First, because the others may need its vote.
                self.install(at, &self.source.clone()).await.expect("the rollback");
                return false;
            }
            self.write_and_check(at).await;
            if old.is_empty() {
                return true;
            }
            if self.random.random_bool(0.4) {
                self.random_event(next, true).await;
            }
            if self.random.random_bool(0.12) {
                self.note("rollback", ());
                return false;
            }
        }
    }

    /// Waits until the cluster has applied the migrations, if need be without the member that is down.
    pub async fn complete_upgrade(&self, down: Option<usize>) {
        let client = self.running().next().unwrap().daemon.client();
        eventually("the upgrade completes", async || {
            let report = client.upgrade_report().await.map_err(|error| error.to_string())?;
            if let Some(at) = down.filter(|_| !report.blocked_by.is_empty() && !report.is_complete) {
                client.upgrade_without(&[self.members[at].daemon.name().clone()]).await.map_err(|e| e.to_string())?;
            }
            report.is_complete.then_some(()).ok_or(format!("{report:?}"))
        })
        .await;
    }

    async fn random_event(&mut self, newest: &Source, is_mixed: bool) {
        let all_serve = !is_mixed || newest.serves_older_schemas;
        let can_join = all_serve && self.members.len() < MEMBERS_MAX && self.running().count() == self.members.len();
        match self.random.random_range(0..8) {
            0..3 if can_join && (self.members.len() < 3 || self.random.random_bool(0.4)) => {
                let source = if self.random.random_bool(0.5) { newest } else { &self.source };
                self.add_member(source.clone()).await;
            }
            3..5 if all_serve => self.back_up().await,
            5 => {
                let at = self.any();
                self.kill(at);
                self.members[at].start().await.expect("the start after a crash");
            }
            6 if all_serve => self.compare().await,
            _ => return,
        }
        self.check_rows().await;
    }

    pub async fn write_and_check(&self, through: usize) {
        self.writers.try_each_function(&self.members[through].daemon.client()).await;
        self.check_rows().await;
    }
}

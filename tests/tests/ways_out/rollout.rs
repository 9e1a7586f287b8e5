//! Rolls a release out, with other events between the restarts. Whatever it leaves undone is the operator's work.

use rand::RngExt;
use rand::seq::SliceRandom;

use super::ledger::Fate;
use super::restart_gate::Gate;
use super::site::Site;
use super::source::Source;

impl Site {
    pub async fn roll_out(&mut self) {
        self.last_version += 1;
        let (next, changes) = self.wanted.next(self.last_version, &self.warnings, &mut self.random);
        self.note("release", &next);
        changes.into_iter().for_each(|change| self.note(change, ()));
        self.functions.extend(next.functions.keys().cloned());
        // Clients use new functions immediately. Careless ones also continue to use those that the release drops.
        if self.wanted.functions.keys().any(|name| next.lacks(name)) && self.random.random_bool(0.6) {
            self.note("drop a function that is in use", ());
        } else {
            self.load.use_functions(next.functions.keys()).await;
            self.check_rows_if_undisturbed().await;
        }
        self.previous = std::mem::replace(&mut self.wanted, next.clone());
        self.is_rolling_out = true;

        let mut names: Vec<String> = (0..self.members.len()).map(|at| self.name(at)).collect();
        names.shuffle(&mut self.random);
        while let Some(name) = names.pop() {
            let at = self.find(&name).unwrap();
            if !self.members[at].daemon.is_running() && self.random.random_bool(0.5) {
                self.note("member down across a rollout", name);
                continue;
            }
            self.install(at, &next).await;
            if self.members[at].may_diverge() && self.impaired_members() == 0 && self.random.random_bool(0.5) {
                self.delay_rebuild(at).await;
            }
            match self.wait_at_gate(at).await {
                Gate::Open => self.load.try_each_function(&self.target(at)).await,
                Gate::Closed if self.random.random_bool(0.5) => return self.note("rollout stopped by the gate", ()),
                Gate::Closed => {}
                Gate::Failed => return self.settle().await,
            }
            if names.is_empty() {
                return;
            }
            self.check_rows_if_undisturbed().await;
            match self.random.random_range(0..12) {
                0..2 => return self.roll_back().await,
                2..4 => self.short_outage(),
                4 if self.has_quorum() => self.join().await,
                5 if self.impaired_members() == 0 && next.serves_older_schemas => self.add_restore_points().await,
                _ => {}
            }
            if !self.is_rolling_out {
                return;
            }
        }
    }

    /// Returns to the previous release.
    pub async fn roll_back(&mut self) {
        self.note("rollback", self.wanted.version);
        let withdrawn = std::mem::replace(&mut self.wanted, self.previous.clone());
        self.load.use_functions(self.wanted.functions.keys()).await;
        for at in 0..self.members.len() {
            if self.members[at].source.version == withdrawn.version {
                self.install(at, &self.previous.clone()).await;
            }
        }
    }

    /// Restarts a member with a release. If the others can, they accept writes meanwhile.
    pub async fn install(&mut self, at: usize, source: &Source) {
        self.note("change of release", (self.name(at), source.version));
        self.reap();
        let is_graceful = self.random.random_bool(0.8) && self.members[at].is_working() && self.has_quorum();
        let member = &mut self.members[at];
        // A daemon that is still starting has no signal handler yet.
        if is_graceful && member.daemon.client().ready().await.is_ok() {
            assert!(member.daemon.stop().await.success());
        }
        member.kill();
        if let Some(other) = self.any_working().filter(|_| self.has_quorum()) {
            self.load.try_each_function(&self.target(other)).await;
        }
        let in_use = self.load.functions().await;
        let member = &mut self.members[at];
        source.release().install(&mut member.daemon);
        member.earlier_source = std::mem::replace(&mut member.source, source.clone());
        if in_use.iter().any(|name| source.lacks(name) && !member.earlier_source.lacks(name)) {
            member.rebuilds_max += 1;
        } else {
            self.excuse_unapplied_writes(at);
        }
        self.members[at].start();
    }

    /// Allows a rebuild if the member may have to apply a write whose function its release lacks.
    pub fn excuse_unapplied_writes(&mut self, at: usize) {
        let (member, ledger) = (&mut self.members[at], self.load.ledger());
        let unapplied = ledger.writes.range(member.applied_key + 1..).filter(|(_, write)| write.fate != Fate::Rejected);
        if unapplied.filter_map(|(_, write)| write.function.as_ref()).any(|name| member.source.lacks(name)) {
            member.rebuilds_max += 1;
        }
    }
}

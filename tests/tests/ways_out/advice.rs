//! What the operator does about one line of `microctl status`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use cluster_tests::evolving::Function;
use cluster_tests::finished;

use super::operator::word_after;
use super::site::Site;
use super::source::Source;

/// How long a command may need to show its effect in `status`.
const EFFECT_TIME: Duration = Duration::from_secs(25);

/// When each line's command has succeeded.
pub type Followed = BTreeMap<String, Instant>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reaction {
    /// The line has no advice that the operator can follow.
    None,
    /// The advice has changed the machines, or its command has failed. It may come again.
    Acted,
    /// Its command has succeeded, so it must disappear.
    Done,
    /// It was done moments ago.
    Waiting,
}

impl Site {
    /// Follows the first advice that is possible.
    pub async fn follow_first_advice(&mut self, at: usize, status: &str, followed: &mut Followed) -> Reaction {
        let has_quorum = !status.lines().next().is_some_and(|headline| headline.contains("has no quorum"));
        for line in status.lines().filter(|line| has_quorum || !line.contains("Once the cluster has a quorum")) {
            if let Some(done_at) = followed.get(line) {
                assert!(done_at.elapsed() < EFFECT_TIME, "this advice has returned after its command: {line}");
                return Reaction::Waiting;
            }
            match self.follow(at, line).await {
                Reaction::None => continue,
                reaction => {
                    // Other steps can cause a new warning with the same text.
                    followed.retain(|earlier, _| !earlier.starts_with("Warning") || line.starts_with("Warning"));
                    followed.extend((reaction == Reaction::Done).then(|| (line.to_owned(), Instant::now())));
                    return reaction;
                }
            }
        }
        Reaction::None
    }

    async fn follow(&mut self, at: usize, line: &str) -> Reaction {
        let acted_if = |has_acted| if has_acted { Reaction::Acted } else { Reaction::None };
        let done_if = |is_done| if is_done { Reaction::Done } else { Reaction::Acted };
        if let Some((_, listed)) = line.split_once("microctl shutdown on") {
            let is_complete = !line.contains("Two clusters accept writes") || line.contains("First stop the clients");
            assert!(is_complete, "the advised backup lacks acknowledged writes: {line}");
            return if self.stop_other_side(listed, line).await { Reaction::Done } else { Reaction::Waiting };
        }
        if self.start_named_daemons(line).await {
            return Reaction::Acted;
        }
        if let Some((_, names)) = line.split_once("the release that wrote the entry on: ") {
            return acted_if(self.help_waiting_members(names.split('.').next().unwrap(), line).await);
        }
        if line.contains("time synchronization (NTP)") {
            let was_wrong = self.correct_clocks();
            if was_wrong {
                self.note("operator: correct a clock", line);
            }
            return if was_wrong { Reaction::Done } else { Reaction::Waiting };
        }
        assert!(!line.contains("microctl certificates"), "no certificate needs replacing: {line}");
        if line.contains("microctl cluster edit") {
            return acted_if(self.recover_if_majority_is_lost(line).await);
        }
        if line.contains("microctl status on a member that has its data") {
            let stopped = (0..self.members.len()).find(|at| !self.members[*at].daemon.is_running());
            stopped.into_iter().for_each(|at| self.start_daemon(at));
            return acted_if(stopped.is_some());
        }
        if let Some(name) = word_after(line, "microctl cluster remove ").filter(|name| self.find(name).is_none()) {
            if line.contains("continue alone") {
                return done_if(self.continue_alone(at, name).await);
            }
            let remove = ["cluster", "remove", name, "--force"];
            return done_if(self.run("operator: remove a lost member", at, &remove).await.code == Some(0));
        }
        if line.contains("microctl cluster verify") && !std::mem::replace(&mut self.has_compared, true) {
            self.run("operator: compare the replicas", at, &["cluster", "verify"]).await;
            return Reaction::Acted;
        }
        if let Some(source) = word_after(line, "microctl cluster repair --from ") {
            return done_if(self.repair(at, source, line).await);
        }
        if line.contains("microctl cluster upgrade") {
            return acted_if(self.follow_upgrade_report(at).await);
        }
        if line.contains("first run `microctl restore") {
            return done_if(self.restore_from_bucket(at, line).await);
        }
        if line.contains("microctl backup take-over") {
            if line.contains("Save both") {
                self.save_both(at).await;
            }
            return done_if(self.take_over(at).await);
        }
        if line.contains("microctl cluster repair --dismiss") {
            let dismiss = ["cluster", "repair", "--dismiss"];
            return done_if(self.run("operator: dismiss a warning", at, &dismiss).await.code == Some(0));
        }
        Reaction::None
    }

    async fn start_named_daemons(&mut self, line: &str) -> bool {
        let phrases =
            ["Start the daemons on: ", "also start: ", "may be able to apply it: ", "then start or restart: "];
        let listed = phrases.iter().find_map(|advice| line.split_once(advice)?.1.split('.').next());
        let subject = line.trim_start_matches("- ").trim_start_matches("Warning: ").split_once(" is unreachable");
        let names = listed.or(subject.filter(|_| line.contains("Start it")).map(|(name, _)| name)).unwrap_or_default();
        // The survivors of each recovery here have its archive.
        let may_have_archive = subject.filter(|_| line.contains("without the recovery archive")).map(|(name, _)| name);
        names.split(", ").for_each(|name| self.check_start(name, line));
        let mut stopped: Vec<usize> =
            names.split(", ").chain(may_have_archive).filter_map(|it| self.find(it)).collect();
        stopped.retain(|at| !self.members[*at].daemon.is_running());
        for at in &stopped {
            match line.contains("with the new version") {
                true => self.install(*at, &self.wanted.clone()).await,
                false => self.start_daemon(*at),
            }
        }
        !stopped.is_empty()
    }

    /// Installs the release that the members need. If it is lost, takes the last resort.
    async fn help_waiting_members(&mut self, names: &str, line: &str) -> bool {
        let waiting: Vec<usize> = names.split(", ").filter_map(|name| self.find(name)).collect();
        // The advice for a single member first waits for its rebuild.
        if line.contains("It is rebuilt once")
            && self.started_waiting_at.get_or_insert_with(Instant::now).elapsed() < EFFECT_TIME
        {
            return false;
        }
        self.started_waiting_at = None;
        let mut has_acted = false;
        for at in waiting {
            match self.release_that_wrote(at, line) {
                Some(source) if self.members[at].source.functions.keys().eq(source.functions.keys()) => {}
                Some(source) => {
                    self.note("operator: run the release that wrote an entry", self.name(at));
                    self.install(at, &source).await;
                    has_acted = true;
                }
                None => return line.contains("--skip-entry") && self.recover_to_skip(names, line).await,
            }
        }
        has_acted
    }

    /// A release with the function that a text names as missing. `None` if it is lost.
    pub fn release_that_wrote(&self, at: usize, text: &str) -> Option<Source> {
        let member = &self.members[at];
        let function = word_after(text, "no such function: ").unwrap_or_else(|| panic!("no function is named: {text}"));
        if self.lost_functions.contains(function) {
            return None;
        }
        let mut source =
            if member.earlier_source.lacks(function) { &member.source } else { &member.earlier_source }.clone();
        if source.lacks(function) {
            // Its developers bring the function back.
            source.functions.insert(function.to_owned(), Function::default());
            source.version = u32::MAX;
        }
        Some(source)
    }

    /// The ledger forgives missing rows only if the advice or the command has announced them.
    async fn repair(&mut self, at: usize, source: &str, advice: &str) -> bool {
        let source = self.find(source).unwrap_or_else(|| self.any());
        self.members.iter_mut().for_each(|member| member.rebuilds_max += 1);
        let result =
            self.run("operator: repair", at, &["cluster", "repair", "--yes", "--from", &self.name(source)]).await;
        let is_done = result.code == Some(0);
        assert!(!is_done || result.stderr.contains("the repair discards"), "an unannounced repair: {result:?}");
        if [advice, &result.stderr].iter().any(|text| text.contains("acknowledged rows may be missing")) {
            self.accept_loss_of_missing_functions(source);
        }
        self.forget_backups();
        self.has_compared = false;
        is_done
    }

    async fn follow_upgrade_report(&mut self, at: usize) -> bool {
        let result = finished(&mut self.command(at, &["cluster", "upgrade"])).await;
        let report = result.stdout + &result.stderr;
        self.log("upgrade report", &report);
        let failure = report.lines().find(|line| line.starts_with("The upgrade is failing"));
        if failure.is_some_and(|line| {
            self.wanted.may_be_rejected && line.contains("No migration was run")
                || self.wanted.is_broken && line.contains("by_length")
        }) {
            self.roll_back().await;
            return true;
        }
        let mut absent = report.lines().filter_map(|line| word_after(line, "cluster upgrade --without "));
        if let Some(name) = absent.find(|name| self.find(name).is_none()) {
            self.run("operator: upgrade without a lost member", at, &["cluster", "upgrade", "--without", name]).await;
            return true;
        }
        let next = word_after(&report, "install the new version on ").and_then(|name| self.find(name));
        let Some(next) = next.filter(|next| !self.members[*next].source.is(&self.wanted)) else { return false };
        self.install(next, &self.wanted.clone()).await;
        self.wait_at_gate(next).await;
        true
    }
}

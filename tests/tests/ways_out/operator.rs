//! A scripted operator, who does only what `microctl status`, the commands that it names, and the last error of a
//! daemon advise. The operator knows which machines are permanently lost, and has the binaries of all releases.

use std::time::{Duration, Instant};

use cluster_tests::finished;
use rand::RngExt;

use super::site::Site;

/// After this long, the state has no way out.
const TIME_LIMIT: Duration = Duration::from_secs(120);
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(3);

impl Site {
    /// Follows the advice until the cluster is healthy.
    pub async fn operate(&mut self) {
        let (started_at, mut pause, mut status) = (Instant::now(), PAUSE_MIN, String::new());
        for turn in 0.. {
            assert!(started_at.elapsed() < TIME_LIMIT, "no advice leads out of this state:\n{status}");
            self.follow_last_errors().await;
            let running: Vec<usize> =
                (0..self.members.len()).filter(|at| self.members[*at].daemon.is_running()).collect();
            let at = running[turn % running.len()];
            let result = finished(&mut self.command(at, &["status"])).await;
            let text = result.stdout + &result.stderr;
            if text != status {
                self.log("status", (self.name(at), &text));
            }
            status = text;
            self.may_have_gap |= self.members.iter().any(|member| has_led_without_log(&member.daemon.log()));
            if self.follow_status(at, &status).await {
                pause = PAUSE_MIN;
            } else if self.is_healthy(&status) && self.knows_all_members(at).await {
                return;
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 5 / 4).min(PAUSE_MAX);
        }
    }

    /// Leaves at least one daemon running.
    async fn follow_last_errors(&mut self) {
        self.reap();
        for at in 0..self.members.len() {
            let Some(error) = self.members[at].last_error.take() else { continue };
            let says = |texts: &[&str]| texts.iter().any(|text| error.contains(text));
            if says(&["No migration was run"]) && self.wanted.may_be_rejected {
                self.roll_back().await;
            } else if says(&["too old for its cluster"]) {
                self.install(at, &self.wanted.clone()).await;
            } else if says(&["that wrote it", "that wrote the"]) {
                self.pass_log_entry(at, &error).await;
            } else if says(&["start the daemon again", "Read-only file system", "No space left", "disk is full"]) {
                self.start_daemon(at);
            } else {
                panic!("{} has exited, and names no way out: {error}", self.name(at));
            }
        }
        if self.members.iter().all(|member| !member.daemon.is_running()) {
            let at = self.any();
            self.start_daemon(at);
        }
    }

    /// Installs the earlier release, or skips the writes that the present one cannot apply.
    async fn pass_log_entry(&mut self, at: usize, error: &str) {
        match word_after(error, "`--skip-entry ").filter(|_| self.random.random_bool(0.5)) {
            Some(entries) => {
                self.note("operator: skip entries", entries);
                self.accept_loss_of_missing_functions(at);
                let member = &mut self.members[at];
                member.daemon.add_arguments(["--skip-entry", entries]);
                member.start();
            }
            None => {
                self.note("operator: run the release that wrote an entry", self.name(at));
                self.install(at, &self.members[at].earlier_source.clone()).await;
            }
        }
    }

    /// Returns whether the status has named something to do.
    async fn follow_status(&mut self, at: usize, status: &str) -> bool {
        if status.contains("is not in a cluster") && self.members[at].may_be_outside {
            let is_outside = self.members[at].daemon.is_uninitialised().await.is_ok();
            if is_outside {
                self.note("operator: switch off a machine outside the cluster", self.name(at));
                self.scrap(at);
                self.lost_members += 1;
            }
            return is_outside;
        }
        let mut has_acted = false;
        for line in status.lines() {
            has_acted |= self.start_named_daemons(line).await;
        }
        if has_acted {
            return true;
        }
        if status.contains("microctl cluster edit") && self.recover_if_majority_is_lost().await {
            return true;
        }
        let lost = status.lines().filter_map(|line| word_after(line, "microctl cluster remove "));
        if let Some(name) = lost.into_iter().find(|name| self.find(name).is_none()) {
            self.run("operator: remove a lost member", at, &["cluster", "remove", name, "--force"]).await;
            return true;
        }
        if let Some(source) = word_after(status, "microctl cluster repair --from ").and_then(|name| self.find(name)) {
            self.accept_loss_of_missing_functions(source);
            self.members.iter_mut().for_each(|member| member.rebuilds_max += 1);
            self.run("operator: repair", at, &["cluster", "repair", "--from", &self.name(source)]).await;
            return true;
        }
        if status.contains("microctl cluster upgrade") && self.follow_upgrade_report(at).await {
            return true;
        }
        let commands: [(_, &[&str]); 3] = [
            ("operator: compare the replicas", &["cluster", "verify"]),
            ("operator: take over the backups", &["backup", "take-over"]),
            ("operator: dismiss a warning", &["cluster", "repair", "--dismiss"]),
        ];
        for (event, command) in commands {
            if status.contains(&format!("microctl {}", command.join(" "))) {
                self.run(event, at, command).await;
                return true;
            }
        }
        false
    }

    async fn start_named_daemons(&mut self, line: &str) -> bool {
        let listed = ["Start the daemons on: ", "also start: "].iter().find_map(|advice| line.split_once(advice));
        let subject = line.trim_start_matches("- ").split_once(" is unreachable").filter(|_| line.contains("Start it"));
        let names = listed.map(|(_, names)| names).or(subject.map(|(name, _)| name)).unwrap_or_default();
        let mut stopped: Vec<usize> = names.split(", ").filter_map(|name| self.find(name)).collect();
        stopped.retain(|at| !self.members[*at].daemon.is_running());
        for at in &stopped {
            match line.contains("with the new version") {
                true => self.install(*at, &self.wanted.clone()).await,
                false => self.start_daemon(*at),
            }
        }
        !stopped.is_empty()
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

    pub fn start_daemon(&mut self, at: usize) {
        self.note("operator: start a daemon", self.name(at));
        self.members[at].start();
    }

    /// The operator keeps the data of a member that may have failed to repeat some writes.
    fn accept_loss_of_missing_functions(&mut self, at: usize) {
        let member = &self.members[at];
        self.load.ledger().dropped(|name| member.source.lacks(name) || member.earlier_source.lacks(name));
        self.forget_backups();
    }

    /// A gap in S3 is reported for an hour, and has no remedy. It is accepted only if it was unavoidable.
    fn is_healthy(&self, status: &str) -> bool {
        let mut problems = status.lines().filter(|line| line.starts_with("- ")).peekable();
        let has_only_gap = problems.peek().is_some() && problems.all(|line| line.contains("S3 has a gap"));
        (status.starts_with("The cluster is healthy.") || self.may_have_gap && has_only_gap)
            && (self.members.len() < 3 || status.contains("Any 1 member can fail."))
    }

    /// Whether a healthy cluster consists of exactly the machines. Decides the joins and removals that were open.
    async fn knows_all_members(&mut self, at: usize) -> bool {
        let Ok(listed) = self.members[at].daemon.member_names().await else { return false };
        if let Some(outside) = (0..self.members.len()).find(|at| !listed.contains(&self.name(*at))) {
            assert!(self.members[outside].may_be_outside, "{} is no longer a member", self.name(outside));
            self.note("operator: switch off a machine outside the cluster", self.name(outside));
            self.scrap(outside);
            return false;
        }
        self.reap();
        if listed.len() > self.members.len() || self.members.iter().any(|member| !member.daemon.is_running()) {
            return false;
        }
        let undecided: Vec<usize> = (0..self.members.len()).filter(|at| self.members[*at].may_be_outside).collect();
        undecided.into_iter().for_each(|at| self.confirm_member(at));
        true
    }
}

/// The word that follows a phrase, without punctuation.
pub fn word_after<'a>(text: &'a str, phrase: &str) -> Option<&'a str> {
    Some(text.split_once(phrase)?.1.split_whitespace().next()?.trim_matches(['.', ',', ';', '`', ')']))
}

/// Whether a member found the gap as leader, and had received a snapshot that was ahead of the upload. Its Raft log
/// then starts after the entries that S3 lacks.
fn has_led_without_log(log: &str) -> bool {
    // Times start with 19 characters for the whole seconds, which sort like the times.
    let gap = log.lines().rfind(|line| line.contains("the log in the bucket has a gap"));
    let Some(since) = gap.and_then(|line| line.split_once("since=")?.1.get(..19)) else { return false };
    log.lines().any(|line| line.contains("receiving a snapshot") && line.get(..19) >= Some(since))
}

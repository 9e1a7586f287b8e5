//! A scripted operator, who does only what `microctl status`, the commands that it names, and the last error of a
//! daemon advise. The operator knows which machines are permanently lost, and has the binaries of all releases
//! that are not.

use std::time::{Duration, Instant};

use cluster_tests::finished;

use super::advice::{Followed, Reaction};
use super::site::Site;

/// After this long, the state has no way out.
const TIME_LIMIT: Duration = Duration::from_mins(2);
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(3);

impl Site {
    /// Follows the advice until the cluster is healthy, and no other side of a recovery runs.
    pub async fn operate(&mut self) {
        let mut started_at = Instant::now();
        let mut pause = PAUSE_MIN;
        let mut status = String::new();
        let mut followed = Followed::new();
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
            let reaction = match self.scrap_if_outside(at, &status).await {
                true => Reaction::Acted,
                false => self.follow_first_advice(at, &status, &mut followed).await,
            };
            let has_acted = matches!(reaction, Reaction::Acted | Reaction::Done);
            let is_healthy = reaction == Reaction::None && self.is_healthy(&status) && self.knows_all_members(at).await;
            if let Some(incident) = self.coming_incident.take_if(|_| has_acted || is_healthy) {
                self.strike(incident).await;
                followed.clear();
                started_at = Instant::now();
            } else if has_acted {
                pause = PAUSE_MIN;
            } else if is_healthy && !self.is_split() {
                // Time synchronization and the periodic comparison need no operator.
                if !self.correct_clocks() && !self.boot_other_side() && !self.compare_if_due().await {
                    return self.load.resume();
                }
                started_at = Instant::now();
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

    /// Installs the release that wrote a log entry. If that is lost, skips the writes that this one cannot apply.
    async fn pass_log_entry(&mut self, at: usize, error: &str) {
        if let Some(source) = self.release_that_wrote(at, error) {
            self.note("operator: run the release that wrote an entry", self.name(at));
            return self.install(at, &source).await;
        }
        let entries = word_after(error, "`--skip-entry ").unwrap();
        assert!(error.contains("may have been acknowledged"), "the loss is not announced: {error}");
        assert!(self.skipped.insert(entries.to_owned()), "this advice has returned after its command: {error}");
        self.note("operator: skip entries", entries);
        // The skip is a recovery.
        self.was_recovered = true;
        self.may_have_gap = true;
        self.accept_loss_of_missing_functions(at);
        let member = &mut self.members[at];
        member.daemon.add_arguments(["--skip-entry", entries]);
        member.start();
    }

    /// Returns whether the machine has left the cluster, or has never joined it.
    async fn scrap_if_outside(&mut self, at: usize, status: &str) -> bool {
        let member = &self.members[at];
        let is_outside = status.contains("is not in a cluster")
            && member.may_be_outside
            && member.daemon.is_uninitialised().await.is_ok();
        if is_outside {
            self.note("operator: switch off a machine outside the cluster", self.name(at));
            self.scrap(at);
            self.lost_members += 1;
        }
        is_outside
    }

    pub fn start_daemon(&mut self, at: usize) {
        self.note("operator: start a daemon", self.name(at));
        self.members[at].start();
    }

    /// The operator keeps the data of a member that may have failed to repeat some writes.
    pub fn accept_loss_of_missing_functions(&mut self, at: usize) {
        let member = &self.members[at];
        let is_missing = |name: &str| member.source.lacks(name) || member.earlier_source.lacks(name);
        self.load.ledger().dropped(is_missing);
        let writes = self.load.ledger().writes.clone();
        self.uploaded.keys.retain(|key| !writes[key].function.as_deref().is_some_and(is_missing));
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
            // A joiner must give up by itself, or it could never join again.
            if self.members[outside].is_joining() {
                return false;
            }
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

//! Joins and removals. After one with an unknown outcome, the operator is called.

use std::time::Duration;

use cluster_tests::DEADLINE;
use microcluster_client::{ControlRequest, Error, TokenRequest};
use rand::RngExt;

use super::site::Site;
use super::source::Source;

const MEMBERS_MAX: usize = 4;
/// How long a command may take while a member has a fault.
const PATIENCE_WITH_FAULTS: Duration = Duration::from_secs(5);

impl Site {
    pub async fn join(&mut self) {
        let Some(through) = self.any_working().filter(|_| self.members.len() < MEMBERS_MAX) else { return };
        let image = match self.random.random_range(0..4) {
            0 => Source { predates_index: true, ..self.previous.clone() },
            1 => self.previous.clone(),
            _ => self.wanted.clone(),
        };
        let must_succeed = image.is(&self.wanted) && !self.is_rolling_out && self.impaired_members() == 0;
        let (patience, at) = (self.patience(), self.add_machine(image.clone()));
        self.note("join", (self.name(at), image.version, image.predates_index));
        let joiner = &mut self.members[at];
        joiner.may_be_outside = true;
        joiner.daemon.wait_ready().await;
        let (name, address, client) = (joiner.daemon.name().clone(), joiner.daemon.address(), joiner.daemon.client());
        let member = self.members[through].daemon.client().timeout(patience);
        let join = async {
            let token = member.add_token(&TokenRequest { name: name.clone(), expire_after: None }).await?;
            client.timeout(patience).control(&ControlRequest::join(name, address, token)).await
        };
        let (result, was_disturbed) = self.disturbed(join).await;
        match result {
            Ok(()) => self.confirm_member(at),
            Err(error) if is_rejection(&error) && !was_disturbed => {
                // The cluster's time follows corrected clocks within 10 s.
                let is_early = self.load.ledger().avoids_keys && error.to_string().contains("correct the wrong clock");
                assert!(!must_succeed || is_early, "a join is rejected: {error}");
                self.note("rejected join", error.to_string());
                self.scrap(at);
            }
            Err(error) => {
                self.note("failed join", error.to_string());
                self.settle().await;
            }
        }
        self.write_through_any_member().await;
    }

    /// The joiner survives, and must become a member or abandon its join.
    pub async fn lose_majority_during_join(&mut self) {
        let count = self.members.len();
        if !(2..MEMBERS_MAX).contains(&count) {
            return self.join().await;
        }
        let (through, at) = (self.any(), self.add_machine(self.wanted.clone()));
        self.note("join before a loss", self.name(at));
        self.members[at].may_be_outside = true;
        self.members[at].daemon.wait_ready().await;
        let joiner = &self.members[at].daemon;
        let token = self.members[through].daemon.token(joiner.name()).await;
        // The join continues without its client.
        let delay = Duration::from_millis(self.random.random_range(20..600));
        drop(tokio::time::timeout(delay, joiner.join(&token)).await);
        for left in (1..=count).rev().take((count / 2 + 1).min(count - 1)) {
            let lost = self.random.random_range(0..left);
            self.lose_machine(lost);
        }
        self.settle().await;
    }

    pub async fn remove(&mut self) {
        let (at, Some(through)) = (self.any(), self.any_working()) else { return };
        let (name, is_forced) = (self.members[at].daemon.name().clone(), !self.members[at].daemon.is_running());
        self.note("removal", (self.name(at), is_forced));
        let client = self.members[through].daemon.client().timeout(self.patience());
        self.load.targets().remove(name.as_str());
        self.members[at].may_be_outside = true;
        if is_forced {
            self.scrap(at);
        }
        let (result, _) = self.disturbed(client.remove_cluster_member(&name, is_forced)).await;
        match result {
            Ok(()) => self.find(name.as_str()).into_iter().for_each(|at| drop(self.scrap(at))),
            Err(error) => {
                self.note("failed removal", error.to_string());
                self.lost_members += usize::from(is_forced);
                self.settle().await;
            }
        }
    }

    pub fn confirm_member(&mut self, at: usize) {
        self.members[at].may_be_outside = false;
        self.open_to_clients(at);
    }

    /// The timeout of a command.
    pub fn patience(&self) -> Duration {
        if self.impaired_members() > 0 { PATIENCE_WITH_FAULTS } else { DEADLINE }
    }
}

fn is_rejection(error: &Error) -> bool {
    matches!(error.code(), Some(400..429))
}

//! The machines that a recovery leaves behind. Some boot again, and no advice may start one.

use cluster_tests::finished;
use rand::RngExt;

use super::site::{Member, Site};

/// The machines that seem lost, and do not serve the clients again.
#[derive(Default)]
pub struct OtherSide {
    machines: Vec<Member>,
    /// Whether a recovery has left them behind, and they have yet to boot.
    is_due: bool,
    /// The members that were lost at a recovery.
    left_behind: Vec<String>,
}

impl Site {
    pub fn lose_majority_for_a_while(&mut self) {
        let count = self.members.len();
        for _ in 0..(count / 2 + 1).min(count - 1) {
            let at = self.any();
            let mut machine = self.lose_machine(at);
            machine.kill();
            self.other_side.machines.push(machine);
        }
    }

    /// Notes a recovery without these members. Their machines may boot immediately.
    pub fn leave_behind(&mut self, names: impl IntoIterator<Item = String>) {
        self.other_side.left_behind.extend(names);
        self.other_side.is_due = true;
        if self.random.random_bool(0.5) {
            self.boot_other_side();
        }
    }

    /// Returns whether any machine has booted.
    pub fn boot_other_side(&mut self) -> bool {
        let is_due = std::mem::take(&mut self.other_side.is_due) && !self.other_side.machines.is_empty();
        if is_due {
            self.note("the old members return", self.other_side.machines.len());
            self.other_side.machines.iter_mut().for_each(Member::start);
        }
        is_due
    }

    /// Whether a daemon runs on the other side.
    pub fn is_split(&mut self) -> bool {
        // One that cannot apply its log exits.
        self.other_side.machines.retain_mut(|machine| machine.daemon.take_exit().is_none());
        self.other_side.machines.iter().any(|machine| machine.daemon.is_running())
    }

    /// Starting a member that has missed a recovery can elect a second leader.
    pub fn check_start(&self, name: &str, advice: &str) {
        let is_left_behind = self.other_side.left_behind.iter().any(|left| left == name);
        assert!(!is_left_behind, "the advice starts {name}, which has missed a recovery: {advice}");
    }

    /// Saves and stops the daemons in a list of names with addresses. Returns whether any was running.
    pub async fn stop_other_side(&mut self, listed: &str, advice: &str) -> bool {
        self.check_status_of_other_side().await;
        let is_listed = |machine: &Member| listed.contains(&format!("({})", machine.daemon.address()));
        assert!(!self.members.iter().any(is_listed), "the advice stops the side that has the clients: {advice}");
        let mut has_acted = false;
        while let Some(at) = self.other_side.machines.iter().position(|it| is_listed(it) && it.daemon.is_running()) {
            let machine = self.other_side.machines.remove(at);
            let name = machine.daemon.name().to_string();
            let file = self.path(&format!("other-side-{name}.tar.gz"));
            let saved = finished(&mut self.command_on(&machine, &["backup", "--local", file.to_str().unwrap()])).await;
            assert_eq!(saved.code, Some(0), "the advised backup of {name} fails: {}", saved.stderr);
            finished(&mut self.command_on(&machine, &["shutdown"])).await.done();
            self.note("operator: stop a daemon of the other side", name);
            has_acted = true;
        }
        has_acted
    }

    /// The two sides have met, so an operator who looks at the other one gets no advice that contradicts this side's.
    async fn check_status_of_other_side(&mut self) {
        let mut running = self.other_side.machines.iter().filter(|machine| machine.daemon.is_running());
        let Some(machine) = running.next() else { return };
        let status = finished(&mut self.command_on(machine, &["status"])).await.stdout;
        let target = self.members[0].daemon.client().timeout(self.patience()).on_member(machine.daemon.name().clone());
        let code = target.daemon_status().await.err().and_then(|error| error.code());
        assert_ne!(code, Some(412), "a request for a member that has missed the recovery gets a final error");
        if status.contains("The cluster continues with") && status.contains("; 2 members") {
            for member in self.members.iter().filter(|member| member.daemon.is_running()) {
                let remove = ["cluster", "remove", member.daemon.name().as_str(), "--force"];
                let result = finished(&mut self.command_on(machine, &remove)).await;
                assert_ne!(result.code, Some(0), "a member has split from the side that it reaches: {status}");
            }
        }
        self.log("status of the other side", &status);
        let Some(first) = status.lines().find(|line| line.starts_with("- ")) else { return };
        let stopped = first.split_once("microctl shutdown on").map_or("", |(_, listed)| listed);
        let is_stopped = |member: &Member| stopped.contains(&format!("({})", member.daemon.address()));
        assert!(!self.members.iter().any(is_stopped), "each side advises stopping the other: {status}");
        assert!(!first.contains("Start the daemons on"), "the advice gives the other side a quorum: {status}");
    }
}

//! Problems with the two sides of a recovery from quorum loss, and the members that no advice may start.
//!
//! | quorum on this side | on the other | the advice concerns |
//! |---|---|---|
//! | yes | yes | the side without the recovery, or the recovered one if the recovery was needless |
//! | yes | no | the other side |
//! | no | yes | this side |
//! | no | no | the same side as in the first row |

use std::collections::BTreeMap;

use microcluster_client::{Address, DaemonStatus, Member, Name, OtherSideMember, Role};

use super::problem::Problem;
use super::survey::Survey;

/// Whether a member could form a second cluster if it were started with its present state.
pub fn unsafe_to_start(report: &DaemonStatus, name: &Name) -> bool {
    report.missed_recovery.iter().flatten().any(|missed| missed == name)
        || report.other_side.iter().any(|other| other.is_member && other.name == *name)
}

/// The daemons that any member has met on the other side.
pub(super) struct OtherSide<'a> {
    survey: &'a Survey,
    members: Vec<&'a OtherSideMember>,
}

impl<'a> OtherSide<'a> {
    pub fn of(survey: &'a Survey) -> OtherSide<'a> {
        OtherSide { survey, members: survey.reports().flat_map(|report| &report.other_side).collect() }
    }

    /// What the contacted member has to do if it has no quorum, and must not regain it.
    pub fn superseded(&self) -> Option<Problem> {
        if self.has_quorum() {
            let others = self.listed(|other| other.is_running);
            return Some(Problem::Superseded { others, recovery: self.recovery(), members: self.own_members() });
        }
        let has_precedence = !self.members.is_empty() && self.has_precedence();
        has_precedence.then(|| Problem::MissedRecovery { others: self.listed(|_| true), recovery: self.recovery() })
    }

    /// The problems of a side that has a quorum.
    pub fn problems(&self) -> Vec<Problem> {
        if !self.has_quorum() {
            let running = self.members.iter().filter(|other| other.is_running);
            let running: BTreeMap<_, _> = running.map(|other| (other.address, &other.name)).collect();
            let stray = |(address, name)| Problem::StrayMember { member: with_address(name, address) };
            return running.into_iter().map(stray).collect();
        }
        let own = self.own_members();
        let others = self.listed(|other| other.is_running);
        let stop = if self.has_precedence() { own.clone() } else { others.clone() };
        let (recovered, old) = if self.is_recovered() { (others, own) } else { (own, others) };
        vec![Problem::TwoClusters { recovered, recovery: self.recovery(), old, stop }]
    }

    pub fn has_quorum(&self) -> bool {
        self.members.iter().any(|other| other.has_quorum)
    }

    /// Whether a listed member is on the other side, and if so, whether it runs.
    pub fn is_running(&self, name: &Name) -> Option<bool> {
        let meetings = self.members.iter().filter(|other| other.is_member && other.name == *name);
        meetings.map(|other| other.is_running).max()
    }

    /// Whether a member may lack the archive of this side's recovery.
    pub fn may_have_missed_recovery(&self, listed: &Member) -> bool {
        match &self.survey.report.missed_recovery {
            Some(missed) => missed.contains(&listed.name),
            // The report has no list, so the roles decide.
            None => self.survey.report.is_recovered && listed.role != Role::Voter,
        }
    }

    /// Like [`OtherSide::may_have_missed_recovery`], but only if the contacted member has a record of the recovery.
    pub fn has_missed_recovery(&self, listed: &Member) -> bool {
        self.survey.report.missed_recovery.is_some() && self.may_have_missed_recovery(listed)
    }

    pub fn is_safe_to_start(&self, listed: &Member) -> bool {
        !self.may_have_missed_recovery(listed) && self.is_running(&listed.name).is_none()
    }

    fn is_recovered(&self) -> bool {
        self.members.iter().any(|other| other.is_recovered)
    }

    /// Whether the other side is the one to continue.
    fn has_precedence(&self) -> bool {
        self.is_recovered() != self.members.iter().any(|other| other.was_recovery_needless)
    }

    /// Where and when the later recovery ran.
    fn recovery(&self) -> String {
        let known = self.members.iter().filter_map(|other| other.recovered_at.zip(other.recovered_on.as_ref())).max();
        known.map_or_else(
            || "at an unrecorded time".to_owned(),
            |(time, name)| {
                let time = microcluster_client::Timestamp::from_unix_seconds(time.unix_seconds()).unwrap_or(time);
                format!("on {name} at {time}")
            },
        )
    }

    fn listed(&self, is_wanted: impl Fn(&OtherSideMember) -> bool) -> String {
        list(self.members.iter().filter(|other| is_wanted(other)).map(|other| (&other.name, other.address)))
    }

    fn own_members(&self) -> String {
        let status = &self.survey.report;
        let online = self.survey.members.iter().filter(|it| it.status.is_online());
        list(online.map(|member| (&member.name, member.address)).chain([(&status.name, status.address)]))
    }
}

/// With their addresses, because a test copy has the name of its original.
fn list<'a>(members: impl Iterator<Item = (&'a Name, Address)>) -> String {
    let mut members: Vec<String> = members.map(|(name, address)| with_address(name, address)).collect();
    members.sort();
    members.dedup();
    members.join(", ")
}

fn with_address(name: &Name, address: Address) -> String {
    format!("{name} ({address})")
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use microcluster_client::{Timestamp, UpgradeStatus};

    use super::*;
    use crate::modules::health::diagnosis;

    /// The problems that c1 finds while c3 is unreachable, and c2 has this status.
    fn found(second: &str, change: impl Fn(&mut DaemonStatus)) -> Vec<Problem> {
        let mut survey = Survey::example("c1", &["ONLINE", second, "UNREACHABLE"]);
        change(&mut survey.report);
        survey.probes.values_mut().for_each(|record| change(record.report.as_mut().unwrap()));
        diagnosis::of(&survey, Timestamp::now())
    }

    fn meet(change: fn(&mut OtherSideMember)) -> impl Fn(&mut DaemonStatus) {
        move |report| {
            let mut other = OtherSideMember::new("c3".parse().unwrap(), "10.0.0.3:9000".parse().unwrap());
            other.is_member = true;
            other.is_recovered = true;
            change(&mut other);
            report.other_side = vec![other];
        }
    }

    fn serve(other: &mut OtherSideMember) {
        other.is_running = true;
        other.has_quorum = true;
    }

    #[test]
    fn of_two_clusters_the_old_one_stops_unless_the_recovery_was_needless() {
        let stopped = |change| match &found("ONLINE", meet(change))[..] {
            [Problem::TwoClusters { stop, .. }] => stop.clone(),
            problems => panic!("{problems:?}"),
        };
        assert_eq!(stopped(serve), "c1 (10.0.0.1:9000), c2 (10.0.0.1:9000)");
        let needless = |other: &mut OtherSideMember| {
            serve(other);
            other.was_recovery_needless = true;
        };
        assert_eq!(stopped(needless), "c3 (10.0.0.3:9000)");
    }

    #[test]
    fn with_one_quorum_the_advice_concerns_the_side_without_it() {
        assert_matches!(found("ONLINE", meet(|other| other.is_running = true))[..], [Problem::StrayMember { .. }]);
        assert_matches!(found("ONLINE", meet(|_| {}))[..], [Problem::StoppedStray { .. }]);
        assert_matches!(found("UNREACHABLE", meet(serve))[..], [Problem::Superseded { .. }]);
        assert_matches!(found("UNREACHABLE", meet(|_| {}))[..], [Problem::MissedRecovery { .. }]);
        let after_a_drill = found("UNREACHABLE", meet(|other| other.was_recovery_needless = true));
        assert_eq!(after_a_drill, [Problem::NoQuorum { unresponsive: "c2".into() }]);
    }

    #[test]
    fn a_joiner_is_not_sent_to_the_archive() {
        let mut survey = Survey::example("c1", &["ONLINE", "ONLINE", "UNREACHABLE"]);
        survey.report.missed_recovery = Some(vec!["c3".parse().unwrap()]);
        survey.members[2].role = Role::Pending;
        assert_eq!(diagnosis::of(&survey, Timestamp::now()), [Problem::JoinerAfterRecovery { member: "c3".into() }]);
    }

    #[test]
    fn no_other_problem_starts_a_member_that_has_missed_the_recovery() {
        let upgrade = |report: &mut DaemonStatus| {
            report.missed_recovery = Some(vec!["c3".parse().unwrap()]);
            report.coming_upgrade = Some(UpgradeStatus::new(vec!["c3".parse().unwrap()], None));
        };
        assert_eq!(found("ONLINE", upgrade)[0], Problem::UnresponsiveAfterRecovery { member: "c3".into() });
        let expected =
            [Problem::NoQuorum { unresponsive: "c2".into() }, Problem::VotersLackArchive { members: "c3".into() }];
        assert_eq!(found("UNREACHABLE", upgrade), expected);
    }
}

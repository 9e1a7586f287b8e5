//! Fetches the health records of the members, for `status`, `debug`, the console and the metric.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::Method;
use microcluster_client::{
    Address, Client, DaemonStatus, Error, Member, MemberProbe, Name, ProbeResult, RunningStatement, StatementKind,
    StepProgress, Timestamp, UserRecord,
};
use tokio::task::JoinSet;

use super::problem::Problem;
use crate::error::Chain;

/// How long a member may take to collect its record.
pub(crate) const COLLECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request may take that only adds detail to a problem.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
const RECORD_TIMEOUT: Duration = COLLECTION_TIMEOUT.saturating_add(LOOKUP_TIMEOUT);

/// The cluster, as seen through one member.
pub struct Survey {
    /// The report of the contacted member.
    pub report: DaemonStatus,
    /// Empty if the contacted member could not list them.
    pub members: Vec<Member>,
    /// The health records of the members that are online.
    pub probes: BTreeMap<Name, MemberProbe>,
    /// The members that have responded that they do not serve. Their records have the reason as a failed write.
    pub not_serving: BTreeSet<Name>,
    /// The members whose records have not arrived for another reason, which is in the same place.
    pub unreported: BTreeSet<Name>,
    /// The users whose credentials expire soon, if the caller may list users.
    pub ending: Vec<Name>,
    /// Why the members could not be listed.
    pub members_error: Option<String>,
}

impl Survey {
    /// Lists the members, and asks each of them.
    pub async fn take(client: &Client, report: DaemonStatus) -> Survey {
        let mut survey = Survey::of_listed(client, report, client.cluster_members().await).await;
        if survey.has_expiring_credentials() {
            survey.ending = ending(client).await;
        }
        survey
    }

    /// Asks each of these members. Does not look up the names of users.
    pub async fn among(client: &Client, report: DaemonStatus, members: Vec<Member>) -> Survey {
        // Test writes would only queue behind a slow write, which is reported anyway and may have to be cancelled soon.
        let tests_write = report.slow_writes.iter().all(|write| write.kind == StatementKind::Apply);
        let mut survey = Survey::without_records(report, members);
        let mut calls = JoinSet::new();
        for name in survey.online().cloned() {
            // A member that cannot read its tables cannot resolve its own name.
            let client = if survey.members.is_empty() { client.clone() } else { client.on_member(name.clone()) };
            calls.spawn(async move { (name, fetch_record(&client, tests_write).await) });
        }
        for (name, (mut record, error)) in calls.join_all().await {
            if let Some(error) = error {
                // Its new database is not corrupt, and the list already reports the rebuild.
                if record.rebuild_obstacle.is_none() && survey.member(&name).is_some_and(|it| it.is_rebuilding) {
                    record.corruption = None;
                }
                let names = if error.code() == Some(503) { &mut survey.not_serving } else { &mut survey.unreported };
                names.insert(name.clone());
            }
            survey.probes.insert(name, record);
        }
        survey.fetch_missing_steps(client).await;
        survey
    }

    /// Asks only the contacted member.
    pub(super) async fn of_contact(client: &Client, report: DaemonStatus) -> Survey {
        let own = client.cluster_member(&report.name).await;
        Survey::of_listed(client, report, own.map(|own| vec![own])).await
    }

    /// What a member knows from its own record alone.
    pub(crate) fn of_record(name: Name, address: Address, record: MemberProbe) -> Survey {
        let report = record.report.as_deref().cloned().unwrap_or_else(|| DaemonStatus::new(name.clone(), address));
        Survey { probes: [(name, record)].into(), ..Survey::without_records(report, Vec::new()) }
    }

    /// The long steps that are running or failing.
    pub fn steps(&self) -> impl Iterator<Item = &StepProgress> {
        self.probes.values().flat_map(|record| record.steps.iter().flatten())
    }

    /// The members that owe a record.
    pub(super) fn online(&self) -> impl Iterator<Item = &Name> {
        let online = self.members.iter().filter(|member| member.status.is_online());
        online.map(|member| &member.name).chain(self.members.is_empty().then_some(&self.report.name))
    }

    /// Whether the member has sent its record.
    pub(super) fn has_record(&self, name: &Name) -> bool {
        self.probes.contains_key(name) && !self.not_serving.contains(name) && !self.unreported.contains(name)
    }

    pub(super) fn member(&self, name: &Name) -> Option<&Member> {
        self.members.iter().find(|report| report.name == *name)
    }

    pub(super) fn leader(&self) -> Option<&Name> {
        self.report.leader.as_ref().map(|leader| &leader.name)
    }

    pub(super) fn report_of(&self, name: &Name) -> Option<&DaemonStatus> {
        let recorded = self.probes.get(name).and_then(|record| record.report.as_deref());
        recorded.or((*name == self.report.name).then_some(&self.report))
    }

    pub(super) fn reports(&self) -> impl Iterator<Item = &DaemonStatus> {
        self.online().filter_map(|name| self.report_of(name))
    }

    /// A member's slow writes. One that has finished since the first report still explains the skipped test writes.
    pub(super) fn slow_writes(&self, name: &Name) -> Vec<&RunningStatement> {
        let (reports, mut seen) = (self.report_of(name).into_iter().chain([&self.report]), BTreeSet::new());
        let writes = reports.flat_map(|report| &report.slow_writes);
        writes.filter(|write| write.member == name.as_str() && seen.insert(&write.id)).collect()
    }

    pub(super) fn has_expiring_credentials(&self) -> bool {
        self.probes.values().any(|record| record.expiring_credentials > Some(0))
    }

    fn without_records(report: DaemonStatus, members: Vec<Member>) -> Survey {
        let (probes, not_serving, unreported, ending, members_error) = Default::default();
        Survey { report, members, probes, not_serving, unreported, ending, members_error }
    }

    async fn of_listed(client: &Client, report: DaemonStatus, members: Result<Vec<Member>, Error>) -> Survey {
        let members_error = members.as_ref().err().map(|error| Chain(error).to_string());
        Survey { members_error, ..Survey::among(client, report, members.unwrap_or_default()).await }
    }

    /// A joiner serves no record yet, but reports its transfer to other members on the Raft transport.
    async fn fetch_missing_steps(&mut self, client: &Client) {
        if self.probes.values().all(|record| record.steps.is_some()) {
            return;
        }
        let steps = client.timeout(LOOKUP_TIMEOUT).progress().await;
        for (name, record) in self.probes.iter_mut().filter(|(_, record)| record.steps.is_none()) {
            match &steps {
                Ok(steps) => {
                    record.steps = Some(steps.iter().filter(|it| it.member == name.as_str()).cloned().collect())
                }
                Err(error) => drop(record.missing.insert("steps".to_owned(), Chain(error).to_string())),
            }
        }
    }
}

/// The problem of a daemon that has no report, because it waits for its rebuild or cannot read the cluster's tables.
pub async fn damage_without_report(client: &Client, steps: &[StepProgress]) -> Option<Problem> {
    if let Some((step, reason)) = steps.iter().find_map(|step| Some((step, step.damage.clone()?))) {
        return Some(match step.error.clone() {
            Some(obstacle) => Problem::Corrupt { member: step.member.clone(), reason, obstacle },
            None => Problem::AwaitsRebuild { member: step.member.clone(), reason },
        });
    }
    let status = client.status().await.ok().filter(|status| status.address.is_some())?;
    let record = client.probe().await.ok()?;
    Some(Problem::corrupt(status.name.to_string(), record.corruption?, record.rebuild_obstacle))
}

/// Returns a member's record, or a substitute with the error.
async fn fetch_record(client: &Client, tests_write: bool) -> (MemberProbe, Option<Error>) {
    let path = format!("/core/1.0/daemon/probe?write={tests_write}");
    let error = match client.timeout(RECORD_TIMEOUT).query::<MemberProbe>(Method::GET, &path, ()).await {
        Ok(record) => return (record, None),
        Err(error) => error,
    };
    let mut record = MemberProbe::default();
    record.write = ProbeResult::failed(Chain(&error).to_string());
    // A member that has stopped serving for its rebuild gives the reason only here.
    if error.code() == Some(503)
        && let Some(step) = client.timeout(LOOKUP_TIMEOUT).progress().await.unwrap_or_default().pop()
    {
        (record.corruption, record.rebuild_obstacle) = (step.damage, step.error);
    }
    (record, Some(error))
}

/// The users whose access ends soon. None if the caller may not know the users.
async fn ending(client: &Client) -> Vec<Name> {
    let users = client.timeout(LOOKUP_TIMEOUT).users().await.unwrap_or_default();
    let now = Timestamp::now();
    // Credentials that have ended are not in the list.
    let ends = |user: &UserRecord| user.credentials.is_empty() || !user.ending(now).is_empty();
    users.into_iter().filter(ends).map(|user| user.name).collect()
}

#[cfg(any(test, feature = "test-util"))]
#[allow(clippy::unwrap_used)]
impl Survey {
    /// What c1 finds in a cluster of voters `c1`, `c2`, … with these statuses. Each online member confirms its write,
    /// and reaches the online members.
    pub fn example(leader: &str, statuses: &[&str]) -> Survey {
        use serde_json::{from_value, json};
        let report = json!({
            "name": "c1", "address": "10.0.0.1:9000", "version": "1.0.0", "ready": true, "role": "voter",
            "leader": {"name": leader, "address": "10.0.0.1:9000"}, "quorum": true, "members": statuses.len(),
            "database": {"state": "follower", "term": 1, "last_log_index": 1, "applied_index": 1},
        });
        let report: DaemonStatus = from_value(report).unwrap();
        let member = |(number, status): (u32, &&str)| {
            json!({"name": format!("c{number}"), "address": "10.0.0.1:9000", "certificate": "", "role": "voter",
                "status": status, "schema_internal_version": 1, "schema_external_version": 1,
                "last_heartbeat": "2026-01-31T12:00:00Z"})
        };
        let members: Vec<Member> = from_value((1..).zip(statuses).map(member).collect()).unwrap();
        let all = || members.iter();
        let result = |is_up| if is_up { ProbeResult::succeeded(Duration::ZERO) } else { ProbeResult::failed("down") };
        let probes = all().filter(|member| member.status.is_online()).map(|member| {
            let peers = all().filter(|peer| peer.name != member.name);
            let mut probe = MemberProbe::default();
            probe.write = result(true);
            probe.links = peers.map(|peer| (peer.name.clone(), result(peer.status.is_online()))).collect();
            probe.report.insert(Box::new(report.clone())).name = member.name.clone();
            probe.settings.insert("--issuers".to_owned(), "none".to_owned());
            (probe.steps, probe.expiring_credentials) = (Some(Vec::new()), Some(0));
            let disk = probe.disk.insert(Default::default());
            (disk.free_bytes, disk.size_bytes) = (1 << 36, 1 << 37);
            (member.name.clone(), probe)
        });
        let probes = probes.collect();
        Survey { probes, ..Survey::without_records(report, members) }
    }

    /// The probe of a member, to change it.
    pub fn probe_mut(&mut self, member: &str) -> &mut MemberProbe {
        self.probes.get_mut(&member.parse::<Name>().unwrap()).unwrap()
    }
}

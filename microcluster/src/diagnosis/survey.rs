//! Collects the evidence for a health report from all members, for `status`, `debug` and the console.

use std::collections::BTreeMap;
use std::time::Duration;

use microcluster_client::{
    Client, DaemonReport, MemberProbe, MemberReport, Name, RunningStatement, StatementKind, StepProgress, Timestamp,
    UserRecord,
};
use tokio::task::JoinSet;

use super::sample::{Sample, samples};
use crate::error::Chain;

/// A member limits its test write to 4 s.
const PROBE_TIMEOUT: Duration = Duration::from_secs(7);
/// How long a request may take that only adds detail to a problem.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a member may take to ask the others whether they serve.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(10);

/// The cluster, as seen through one member.
pub struct Survey {
    /// The report of the contacted member.
    pub report: DaemonReport,
    /// Empty if the contacted member could not list them.
    pub members: Vec<MemberReport>,
    /// The metrics of the members that respond.
    pub samples: BTreeMap<Name, Sample>,
    /// The probes of the members that are online.
    pub probes: BTreeMap<Name, MemberProbe>,
    /// The users whose credentials expire soon, if the caller may list users.
    pub ending: Vec<Name>,
    /// Whether all members that respond are waiting for an upgrade.
    pub none_serves: bool,
    /// The long steps that are running or failing.
    pub steps: Vec<StepProgress>,
    /// Why the steps could not be listed.
    pub steps_error: Option<String>,
}

impl Survey {
    /// Lists the members, and asks each of them.
    pub async fn take(client: &Client, report: DaemonReport) -> Survey {
        let mut survey = Survey::among(client, report, client.cluster_report().await.unwrap_or_default()).await;
        survey.ending = ending(client, &survey.samples).await;
        survey
    }

    /// Asks each of these members. Does not look up the names of users.
    pub async fn among(client: &Client, report: DaemonReport, members: Vec<MemberReport>) -> Survey {
        Survey::collect(client, report, members, true).await
    }

    /// Asks only the contacted member, and leaves out the steps, for which that would ask all others.
    pub async fn of_contact(client: &Client, report: DaemonReport) -> Survey {
        let own = client.cluster_member_report(&report.status.name).await;
        Survey::collect(client, report, own.into_iter().collect(), false).await
    }

    async fn collect(client: &Client, mut report: DaemonReport, members: Vec<MemberReport>, has_steps: bool) -> Survey {
        // Test writes would only queue behind a slow write, which is reported anyway and may have to be cancelled soon.
        // A slow apply may be an attempt of a member with a shortage, which only its probe reports.
        let is_apply = |write: &RunningStatement| write.kind == StatementKind::Apply;
        let probed = if report.slow_writes.iter().all(is_apply) { &members[..] } else { &[] };
        let lookup = client.timeout(LOOKUP_TIMEOUT);
        let (samples, probes, none_serves, steps) =
            tokio::join!(samples(client, &members), probes(client, probed), none_serves(client, &report), async {
                if has_steps { lookup.progress().await } else { Ok(Vec::new()) }
            });
        // The cause may be a write that was not slow yet when the report was made.
        if probes.values().any(|probe| probe.write.error.is_some())
            && let Ok(later) = lookup.daemon_report().await
        {
            report.slow_writes = later.slow_writes;
        }
        let (steps, steps_error) = match steps {
            Ok(steps) => (steps, None),
            Err(error) => (Vec::new(), Some(Chain(&error).to_string())),
        };
        Survey { report, members, samples, probes, ending: Vec::new(), none_serves, steps, steps_error }
    }
}

async fn probes(client: &Client, members: &[MemberReport]) -> BTreeMap<Name, MemberProbe> {
    let mut calls = JoinSet::new();
    for member in members.iter().filter(|member| member.member.status.is_online()) {
        let name = member.member.name.clone();
        let client = client.on_member(name.clone()).timeout(PROBE_TIMEOUT);
        calls.spawn(async move { (name, probe(&client).await) });
    }
    calls.join_all().await.into_iter().collect()
}

async fn probe(client: &Client) -> MemberProbe {
    let error = match client.probe().await {
        Ok(probe) => return probe,
        Err(error) => error,
    };
    let is_unavailable = error.code() == Some(503);
    let mut probe = MemberProbe::default();
    probe.write.error = Some(Chain(&error).to_string());
    // A member that has stopped serving for its rebuild gives the reason only here.
    if is_unavailable && let Some(step) = client.timeout(LOOKUP_TIMEOUT).progress().await.unwrap_or_default().pop() {
        (probe.corruption, probe.rebuild_obstacle) = (step.damage, step.error);
    }
    probe
}

/// The users whose access ends soon. None if the caller may not know the users.
async fn ending(client: &Client, samples: &BTreeMap<Name, Sample>) -> Vec<Name> {
    if !samples.values().any(|sample| sample.credentials_ending > 0.0) {
        return Vec::new();
    }
    let users = client.timeout(LOOKUP_TIMEOUT).users().await.unwrap_or_default();
    let now = Timestamp::now();
    // Credentials that have ended are not in the list.
    let ends = |user: &UserRecord| user.credentials.is_empty() || !user.ending(now).is_empty();
    users.into_iter().filter(ends).map(|user| user.name).collect()
}

/// Whether this member waits for an upgrade, and so do all others that respond.
async fn none_serves(client: &Client, report: &DaemonReport) -> bool {
    if report.upgrade.is_none() || !report.status.quorum {
        return false;
    }
    let upgrade = client.timeout(UPGRADE_TIMEOUT).upgrade_report().await;
    upgrade.is_ok_and(|upgrade| upgrade.members.iter().all(|member| !member.serves))
}

#[cfg(any(test, feature = "test-util"))]
#[allow(clippy::unwrap_used)]
impl Survey {
    /// What c1 finds in a cluster of voters `c1`, `c2`, … with these statuses. Each online member confirms its write,
    /// and reaches the online members.
    pub fn example(leader: &str, statuses: &[&str]) -> Survey {
        use microcluster_client::ProbeResult;
        use serde_json::{from_value, json};
        let report = json!({
            "name": "c1", "address": "10.0.0.1:9000", "version": "1.0.0", "ready": true, "role": "voter",
            "leader": {"name": leader, "address": "10.0.0.1:9000"}, "quorum": true, "members": statuses.len(),
            "database": {"state": "follower", "term": 1, "last_log_index": 1, "applied_index": 1},
        });
        let member = |(number, status): (u32, &&str)| {
            json!({"name": format!("c{number}"), "address": "10.0.0.1:9000", "certificate": "", "role": "voter",
                "status": status, "schema_internal_version": 1, "schema_external_version": 1,
                "last_heartbeat": "2026-01-31T12:00:00Z"})
        };
        let members: Vec<MemberReport> = from_value((1..).zip(statuses).map(member).collect()).unwrap();
        let all = || members.iter().map(|report| &report.member);
        let result = |is_up| if is_up { ProbeResult::succeeded(Duration::ZERO) } else { ProbeResult::failed("down") };
        let probes = all().filter(|member| member.status.is_online()).map(|member| {
            let peers = all().filter(|peer| peer.name != member.name);
            let mut probe = MemberProbe::default();
            probe.write = result(true);
            probe.links = peers.map(|peer| (peer.name.clone(), result(peer.status.is_online()))).collect();
            (member.name.clone(), probe)
        });
        let (report, probes) = (from_value(report).unwrap(), probes.collect());
        Survey {
            report,
            members,
            samples: BTreeMap::new(),
            probes,
            ending: Vec::new(),
            none_serves: false,
            steps: Vec::new(),
            steps_error: None,
        }
    }

    /// The probe of a member, to change it.
    pub fn probe_mut(&mut self, member: &str) -> &mut MemberProbe {
        self.probes.get_mut(&member.parse::<Name>().unwrap()).unwrap()
    }
}

//! Live members, rates and events. The console polls continuously, so a newly opened page already has history for its
//! graphs.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use microcluster::axum::Json;
use microcluster::axum::extract::{Query, State};
use microcluster::diagnosis::{self, Problem, Survey};
use microcluster_client::{
    Client, ClusterEvent, ClusterName, Error, JobStatus, Name, ProbeResult, RegistrationRecord, Timestamp,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::Console;
use super::backups::Backups;
use super::failover::{ClusterView, Contact, Exclusion, Failure};
use super::response::{ApiResult, message};
use crate::cli::monitoring::status::{headline, round_trip};
use crate::cli::monitoring::top::sample::{Rates, Sample, samples};
use crate::cli::terminal::program_name::named;

const INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of data points in the graphs: ten minutes.
const DATA_POINTS_MAX: usize = 300;
const EVENTS_MAX: usize = 200;
/// Time before the events are asked for again after an error.
const PAUSE: Duration = Duration::from_secs(1);

/// What was seen so far.
#[derive(Default)]
pub(super) struct Live(Mutex<Seen>);

#[derive(Default)]
struct Seen {
    cluster: Option<Arc<Cluster>>,
    /// Why no member responded to the last poll.
    error: Option<String>,
    /// While this is set, the console holds no data of the cluster.
    exclusion: Option<Exclusion>,
    samples: BTreeMap<Name, Sample>,
    moments: VecDeque<DataPoint>,
    /// The number of the newest moment.
    number: u64,
    /// `None` until a member has sent them.
    events: Option<VecDeque<ClusterEvent>>,
}

/// The cluster at the last look.
#[derive(Serialize)]
struct Cluster {
    name: Option<ClusterName>,
    /// The member that the console asks.
    contact: Name,
    version: String,
    headline: &'static str,
    takes_writes: bool,
    has_quorum: bool,
    problems: Vec<String>,
    members: Vec<Member>,
    /// The machines that have registered, and are not members yet. `None` if they cannot be listed.
    machines: Option<Vec<RegistrationRecord>>,
    jobs: BTreeMap<String, JobStatus>,
    backups: Backups,
}

#[derive(Serialize)]
struct Member {
    name: Name,
    address: String,
    role: &'static str,
    status: &'static str,
    is_online: bool,
    /// A string, because JavaScript would round a large number.
    failure_domain: Option<String>,
    labels: BTreeMap<String, String>,
    leads: bool,
    /// The log entries that it has yet to apply; none if it does not respond.
    lag: Option<f64>,
    processor: Option<f64>,
    memory: Option<f64>,
    disk_free: Option<u64>,
    /// Its test write; none if it was not probed.
    write: Option<Probed>,
    links: BTreeMap<Name, Probed>,
}

/// The result of a test write or a ping.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Probed {
    Time(String),
    Error(String),
}

impl Probed {
    fn of(result: &ProbeResult) -> Probed {
        round_trip(result).map_or_else(|error| Probed::Error(error.to_owned()), Probed::Time)
    }
}

/// The rates of all members in the time before a moment.
#[derive(Clone, Serialize)]
struct DataPoint {
    number: u64,
    at: Timestamp,
    members: BTreeMap<Name, Stats>,
}

#[derive(Clone, Serialize)]
struct Stats {
    lag: f64,
    #[serde(flatten)]
    rates: Rates,
}

/// What the page has already.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct PageVersion {
    moment: u64,
    event: i64,
}

#[derive(Serialize)]
pub(super) struct News {
    now: Timestamp,
    exclusion: Option<Exclusion>,
    error: Option<String>,
    cluster: Option<Arc<Cluster>>,
    moments: Vec<DataPoint>,
    events: Option<Vec<Event>>,
}

#[derive(Serialize)]
struct Event {
    #[serde(flatten)]
    event: ClusterEvent,
    text: String,
}

/// GET `/live`: the cluster now, and the moments and events that the page does not have yet.
pub(super) async fn live_show(
    State(console): State<Arc<Console>>,
    Query(known): Query<PageVersion>,
) -> ApiResult<News> {
    let seen = console.live.0.lock();
    let moments = seen.moments.iter().filter(|moment| moment.number > known.moment).cloned().collect();
    let events = seen.events.as_ref().map(|events| {
        let events = events.iter().filter(|event| event.number > known.event);
        events.map(|event| Event { text: event.to_string(), event: event.clone() }).collect()
    });
    let (exclusion, error, cluster) = (seen.exclusion.clone(), seen.error.clone(), seen.cluster.clone());
    Ok(Json(News { now: Timestamp::now(), exclusion, error, cluster, moments, events }))
}

impl Live {
    /// Looks at the members again and again.
    pub async fn look(&self, contact: &Contact) {
        loop {
            match contact.look().await {
                Ok(ClusterView { report, members }) => {
                    let client = contact.client();
                    // An error means that there is no quorum, which the survey reports.
                    let machines = async { client.timeout(INTERVAL).registrations().await.ok() };
                    let (survey, samples, machines) = tokio::join!(
                        Survey::among(&client, report, members.clone()),
                        samples(&client, &members),
                        machines
                    );
                    self.0.lock().note(survey, samples, machines);
                }
                Err(failure) => self.0.lock().note_failure(failure),
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Notes the events as they happen, from the member that the console asks.
    pub async fn follow_events(&self, contact: &Contact) {
        let mut clients = contact.clients();
        loop {
            let client = clients.borrow_and_update().clone();
            tokio::select! {
                // An error of the daemon is shown already, by `look`.
                _ = self.note_events(&client) => tokio::time::sleep(PAUSE).await,
                _ = clients.changed() => {}
            }
        }
    }

    async fn note_events(&self, client: &Client) -> Result<(), Error> {
        let newest = client.newest_events(EVENTS_MAX).await?;
        let last = newest.last().map_or(0, |event| event.number);
        self.0.lock().events = Some(newest.into());
        let mut events = client.follow_events(Some(last)).await?;
        loop {
            let event = events.next().await?;
            let mut seen = self.0.lock();
            // An exclusion has cleared them, so they must be read again.
            let Some(known) = &mut seen.events else { return Ok(()) };
            known.push_back(event);
            let surplus = known.len().saturating_sub(EVENTS_MAX);
            known.drain(..surplus);
        }
    }
}

impl Seen {
    fn note(&mut self, survey: Survey, now: BTreeMap<Name, Sample>, machines: Option<Vec<RegistrationRecord>>) {
        let problems = diagnosis::of(&survey, Timestamp::now());
        let sentence = |problem: &Problem| named(&problem.to_string());
        let about_backups = problems.iter().filter(|problem| problem.is_about_backups());
        let backups = Backups::of(&survey, about_backups.map(sentence).collect());
        let Survey { report, members, probes, .. } = survey;
        let newest = now.values().map(|sample| sample.last_index).fold(0.0, f64::max);
        let lag = |sample: &Sample| newest - sample.applied_index;
        let stats = now.iter().filter_map(|(name, sample)| {
            let rates = sample.since(self.samples.get(name)?);
            Some((name.clone(), Stats { lag: lag(sample), rates }))
        });
        let stats = stats.collect();
        self.push(stats);
        let member = |member: microcluster_client::Member| {
            let (sample, probe) = (now.get(&member.name), probes.get(&member.name));
            let links = probe.into_iter().flat_map(|probe| &probe.links);
            Member {
                address: member.address.to_string(),
                role: member.role.as_str(),
                status: member.status.as_str(),
                is_online: member.status.is_online(),
                failure_domain: member.failure_domain.map(|domain| domain.to_string()),
                labels: member.labels.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
                leads: sample.is_some_and(|sample| sample.is_leader),
                lag: sample.map(lag),
                processor: sample.zip(self.samples.get(&member.name)).map(|(now, before)| now.since(before).processor),
                memory: sample.map(|sample| sample.memory),
                disk_free: probe.and_then(|probe| probe.disk).map(|disk| disk.free_bytes),
                write: probe.map(|probe| Probed::of(&probe.write)),
                links: links.map(|(peer, link)| (peer.clone(), Probed::of(link))).collect(),
                name: member.name,
            }
        };
        self.cluster = Some(Arc::new(Cluster {
            name: report.cluster_name,
            contact: report.name.clone(),
            version: report.version.clone(),
            headline: headline(&problems),
            takes_writes: !problems.iter().any(Problem::stops_writes),
            has_quorum: report.quorum,
            problems: problems.iter().map(sentence).collect(),
            members: members.into_iter().map(member).collect(),
            machines,
            jobs: report.jobs.clone(),
            backups,
        }));
        (self.samples, self.error, self.exclusion) = (now, None, None);
    }

    fn note_failure(&mut self, Failure { error, exclusion }: Failure) {
        // An exclusion lasts until a member accepts the console again.
        let exclusion = exclusion.or(self.exclusion.take());
        if exclusion.is_some() {
            *self = Seen { exclusion, number: self.number, ..Seen::default() };
            return;
        }
        // The graphs have a gap then.
        self.push(BTreeMap::new());
        self.error = Some(message(&(*error).into()));
    }

    fn push(&mut self, members: BTreeMap<Name, Stats>) {
        self.number += 1;
        self.moments.push_back(DataPoint { number: self.number, at: Timestamp::now(), members });
        if self.moments.len() > DATA_POINTS_MAX {
            self.moments.pop_front();
        }
    }
}

//! Presence: heartbeat-based liveness tracking for an application's machines, agents or sessions.
//!
//! A heartbeat is acknowledged once the leader has it in memory. A name is absent when one leader could accept
//! heartbeats for a whole period, and has received none. Only a name's arrival and departure are written to the log, so
//! every member knows the present names.

mod absence_detection;
mod heartbeats;

use std::sync::Arc;
use std::time::{Duration, Instant};

use http::Method;
use microcluster_client::internal::CallScope;

use crate::db::{AsInternal, Consistency, Database};
use crate::error::{Error, Result};
use crate::modules::jobs::Jobs;
use crate::modules::jobs::definition::Job;
use crate::state::State;

use absence_detection::{Handler, watch};
use heartbeats::ROUTE;
pub(crate) use heartbeats::{PresenceQuery, PresenceReport, RecentHeartbeats};

/// The most names in a group.
const NAMES_MAX: usize = 10_000;
/// The longest name, in bytes.
const NAME_BYTES_MAX: usize = 255;
/// The shortest and the longest time between two beats.
const PERIOD_MIN: Duration = Duration::from_secs(1);
const PERIOD_MAX: Duration = Duration::from_hours(24);
/// How long a heartbeat may take to reach a leader, on a LAN. A failover takes less.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay before another attempt, unless the leader changes.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A group of names, each of which is present as long as it sends heartbeats. Returned by [`State::presence`]. Declare
/// the group with [`Builder::on_absent`](crate::Builder::on_absent) or [`Builder::presence`](crate::Builder::presence).
///
/// ```
/// use std::time::Duration;
///
/// use microcluster::{Json, Path, Response, Result, State};
///
/// /// POST /1.0/agents/{host}/beat, every five seconds
/// async fn agent_beat(state: State, Path(host): Path<String>) -> Result<Response> {
///     state.presence("agents").beat(&host, Duration::from_secs(15)).await?;
///     Ok(Response::empty())
/// }
///
/// /// GET /1.0/agents
/// async fn agents_list(state: State) -> Result<Json<Vec<String>>> {
///     Ok(Json(state.presence("agents").list().await?))
/// }
/// ```
#[doc(alias = "liveness")]
#[derive(Clone, Debug)]
pub struct Presence {
    state: State,
    group: String,
}

/// The job that calls the handler for each absent name of a group.
pub(crate) fn absence_job<F, R>(group: &str, handler: F) -> Job
where
    F: Fn(State, String) -> R + Send + Sync + 'static,
    R: Future<Output = Result<()>> + Send + 'static,
{
    let handler: Arc<Handler> = Arc::new(move |state, name| Box::pin(handler(state, name)));
    let own_group: Arc<str> = group.into();
    Job::absence(group, move |state| {
        let (handler, group) = (handler.clone(), own_group.clone());
        async move {
            let heartbeats = state.presence(&*group).memory()?;
            watch(&heartbeats, state, &group, &*handler).await
        }
    })
}

/// # Presence
impl State {
    /// Returns one of the application's presence groups.
    #[must_use]
    pub fn presence(&self, group: impl Into<String>) -> Presence {
        Presence { state: self.clone(), group: group.into() }
    }
}

impl Presence {
    /// Records a heartbeat for `name`, whose next heartbeat is due within `period`. Any member accepts it, and
    /// passes it to the leader. It is written to the log only if it is the name's first or has a longer period than
    /// before.
    ///
    /// # Errors
    /// 400 if the name is empty or longer than 255 bytes, or the period is under 1 s or over a day. 409 if 10,000 names
    /// are already present. 503 while this member has no contact with the cluster; retry on another member.
    #[doc(alias = "heartbeat")]
    pub async fn beat(&self, name: &str, period: Duration) -> Result<()> {
        // A heartbeat can be repeated, so its request may still fail over.
        CallScope::enter(None, self.accept(name, period)).await
    }

    async fn accept(&self, name: &str, period: Duration) -> Result<()> {
        let (memory, db) = (self.memory()?, self.state.database()?.internal().core());
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return Err(Error::bad_request(format!(
                "a name in the group {} must have 1 to {NAME_BYTES_MAX} bytes; this one has {}",
                self.group,
                name.len()
            )));
        }
        if !(PERIOD_MIN..=PERIOD_MAX).contains(&period) {
            return Err(Error::bad_request(format!(
                "the period of {name:?} is {period:?}; use {PERIOD_MIN:?} to {} hours",
                PERIOD_MAX.as_secs() / 3600
            )));
        }
        let recorded = self.recorded_period(&db, name).await?;
        // Even a rejected heartbeat is a sign of life. The rows bound the memory.
        if recorded.is_some() {
            memory.note(&self.group, name, period, Instant::now());
        }
        let no_contact = || {
            let message = "this member has no contact with its cluster; send the heartbeat to another member";
            Error::unavailable(message).retry_after(1)
        };
        if !db.status().has_quorum {
            return Err(no_contact());
        }
        let period_ms = i64::try_from(period.as_millis()).unwrap_or(i64::MAX);
        // This also rewrites a negative period, which marks a name whose absence is being handled.
        if recorded.is_none_or(|recorded| recorded < period_ms) {
            self.record(&db, name, period_ms).await?;
            memory.note(&self.group, name, period, Instant::now());
        }
        let (group, names) = (self.group.clone(), vec![name.to_owned()]);
        let beat = PresenceQuery { group, names, beat_period_ms: Some(period_ms.unsigned_abs()) };
        let delivery = Box::pin(self.deliver(&memory, &beat));
        tokio::time::timeout(db.internal().extend_timeout(DELIVERY_TIMEOUT), delivery)
            .await
            .map_err(|_| no_contact())?
    }

    /// Returns when a leader has confirmed the heartbeat.
    async fn deliver(&self, memory: &RecentHeartbeats, beat: &PresenceQuery) -> Result<()> {
        let node = self.state.joined_node()?;
        let mut changes = node.system_db.status_watch();
        loop {
            let leader = node.leader_client(&changes.borrow_and_update());
            let attempt = async {
                let report: PresenceReport = match leader {
                    Some(leader) => leader.notification().query(Method::POST, ROUTE, beat).await.unwrap_or_default(),
                    None => memory.respond(&node.system_db, beat).await,
                };
                if !report.is_complete {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                report.is_complete
            };
            tokio::select! {
                is_confirmed = attempt => if is_confirmed { return Ok(()) },
                Ok(()) = changes.changed() => {}
            }
        }
    }

    /// Returns the present names in sorted order, according to the local replica.
    ///
    /// # Errors
    /// 503 while the daemon is not a cluster member or is waiting for an upgrade.
    pub async fn list(&self) -> Result<Vec<String>> {
        self.memory()?;
        let sql = "SELECT name FROM core_cluster_presence WHERE group_name = ?1 ORDER BY name";
        let db = self.state.database()?;
        Ok(db.query(Consistency::Local, sql, (&self.group,), |row| row.get(0)).await?)
    }

    fn memory(&self) -> Result<Arc<RecentHeartbeats>> {
        let heartbeats = &self.state.built_in::<Jobs>().heartbeats;
        heartbeats.has_group(&self.group).then(|| heartbeats.clone()).ok_or_else(|| {
            Error::internal(format!(
                "there is no presence group {:?}; declare it with Builder::on_absent or Builder::presence",
                self.group
            ))
        })
    }

    async fn recorded_period(&self, db: &Database, name: &str) -> Result<Option<i64>> {
        let sql = "SELECT period_ms FROM core_cluster_presence WHERE group_name = ?1 AND name = ?2";
        Ok(db.query_row(Consistency::Local, sql, (&self.group, name), |row| row.get(0)).await?)
    }

    async fn record(&self, db: &Database, name: &str, period_ms: i64) -> Result<()> {
        let sql = "INSERT INTO core_cluster_presence (group_name, name, period_ms) SELECT ?1, ?2, ?3
            WHERE (SELECT count(*) FROM core_cluster_presence WHERE group_name = ?1 AND name <> ?2) < ?4
            ON CONFLICT (group_name, name) DO UPDATE SET period_ms = max(period_ms, excluded.period_ms)";
        match db.execute(sql, (&self.group, name, period_ms, NAMES_MAX as i64)).await? {
            0 => Err(Error::conflict(format!(
                "{NAMES_MAX} names are present in the group {}, which is the maximum; use several groups",
                self.group
            ))),
            _ => Ok(()),
        }
    }
}

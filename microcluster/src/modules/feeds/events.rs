//! Cluster events: a history of changes to members, leadership, certificates and the schema.
//!
//! Triggers on the system tables (`membership/tables/schema.rs`) write most events, in the transaction that makes the
//! change. This file writes those that do not correspond to a row change: leader changes and backups.

mod lost_writes;

use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use microcluster_client::{ClusterEvent, EventKind};
use rusqlite::Row;

use crate::db::{self, AsInternal, Consistency, Database, Level, ProbeError, ResponseTimeout};
use crate::error::Error;
use crate::membership::local::LocalMember;
use crate::membership::tables::events::{NOW, TABLE};
use crate::membership::tables::schema;
use crate::modules::feeds::{Columns, FollowError, Follower, History, Kept};
use crate::node::Node;
use crate::supervisor::Task;

/// The maximum number of events in a list.
const LIST_MAX: u64 = 1_000;

/// The cluster's events in the database of one node.
pub(crate) struct Events {
    local: Arc<LocalMember>,
    system_db: Database,
}

impl Events {
    pub fn on(node: &Node) -> Events {
        Events { local: node.local.clone(), system_db: node.system_db.clone() }
    }

    /// Subscribes to the events after a sequence number, or to new events for `None`.
    pub async fn subscribe(
        &self,
        history: &History<StoredEvent>,
        after: Option<i64>,
    ) -> Result<Follower<StoredEvent>, Error> {
        self.check_enabled()?;
        history.follow(&self.system_db, after).await.map_err(|e: FollowError| e.into())
    }

    /// The newest events, oldest first.
    pub async fn newest(&self, count: u64) -> Result<Vec<ClusterEvent>, Error> {
        self.read(Consistency::Linearizable, count).await
    }

    /// The newest events in the local replica, oldest first. Needs no quorum.
    pub async fn newest_local(&self) -> Result<Vec<ClusterEvent>, Error> {
        self.read(Consistency::Local, LIST_MAX).await
    }

    async fn read(&self, consistency: Consistency, count: u64) -> Result<Vec<ClusterEvent>, Error> {
        self.check_enabled()?;
        let sql = format!("SELECT * FROM {TABLE} WHERE at IS NOT NULL ORDER BY number DESC LIMIT ?1");
        let count = count.min(LIST_MAX).cast_signed();
        let mut newest = self.system_db.query(consistency, &sql, (count,), read).await?;
        newest.reverse();
        Ok(newest)
    }

    /// Records a backup or restore by this member. A failure is only logged.
    pub async fn record(&self, kind: EventKind, made_at: &str) {
        if let Err(error) = self.add(kind, made_at).await {
            tracing::warn!(%error, "cannot record a backup or restore in the cluster events");
        }
    }

    /// Adds an event about this member, unless there is one with this detail.
    async fn add(&self, kind: EventKind, detail: &str) -> Result<(), db::Error> {
        self.system_db.batch(vec![self.addition(kind, detail)]).await.map(drop)
    }

    fn addition(&self, kind: EventKind, detail: &str) -> db::Statement {
        let kind = serde_json::to_value(kind).unwrap_or_default();
        let sql = format!(
            "INSERT INTO {TABLE} (at, kind, member, detail) SELECT {NOW}, ?1, ?2, ?3
             WHERE NOT EXISTS (SELECT 1 FROM {TABLE} WHERE kind = ?1 AND member = ?2 AND detail = ?3)"
        );
        db::Statement::new(sql).bind(kind.as_str()).bind(self.local.name.as_str()).bind(detail)
    }

    /// Rejects calls about events until the cluster is converted.
    fn check_enabled(&self) -> Result<(), Error> {
        if self.is_enabled() { Ok(()) } else { Err(Error::unavailable(schema::UPGRADING).retry_after(10)) }
    }

    fn is_enabled(&self) -> bool {
        self.system_db.internal().has_version(Level::FLOOR)
    }

    /// Adds an event for each term in which this member leads, and records where that term starts.
    async fn record_leadership(&self) -> Result<(), db::Error> {
        let mut status = self.system_db.status_watch();
        loop {
            let led = status.wait_for(|status| status.is_leader() && status.has_quorum).await;
            let term = led.map_err(|_| db::Error::ShuttingDown)?.term;
            let added = async {
                self.record_unreachable_leader().await?;
                let mut statements = vec![self.addition(EventKind::Leader, &format!("term {term}"))];
                statements.extend(self.system_db.internal().term_start(term).await);
                self.system_db.batch(statements).await.map(drop)
            };
            match added.await {
                Err(db::Error::ShuttingDown) => return Err(db::Error::ShuttingDown),
                // The next leader records its own event.
                Err(error) => {
                    tracing::debug!(%error, "cannot record in the cluster events that this member is the leader")
                }
                Ok(()) => {}
            }
            let deposed = status.wait_for(|status| !status.is_leader() || status.term != term).await;
            drop(deposed.map_err(|_| db::Error::ShuttingDown)?);
        }
    }

    /// Records the previous leader as unreachable if it does not respond, so that the events say why another member
    /// leads. The heartbeats would miss a leader that is back within seconds.
    async fn record_unreachable_leader(&self) -> Result<(), db::Error> {
        let sql = format!("SELECT member FROM {TABLE} WHERE kind = 'leader' ORDER BY number DESC LIMIT 1");
        let name: Option<String> = self.system_db.query_row_as(Consistency::Linearizable, &sql, ()).await?;
        let last_leader =
            self.system_db.status().nodes.into_iter().find(|(_, peer)| Some(&*peer.name) == name.as_deref());
        if let Some((id, peer)) = last_leader
            && let Err(ProbeError::Silent(_)) =
                self.system_db.internal().probe(id, &peer.address, ResponseTimeout::DIAGNOSIS).await
        {
            let sql = "INSERT OR IGNORE INTO core_cluster_silent
                       SELECT name FROM core_cluster_members WHERE name = ?1 AND role <> 'leaving'";
            self.system_db.execute(sql, (name,)).await?;
        }
        Ok(())
    }
}

/// Reads the events for this member's subscribers, and records this member's leadership and divergence events.
pub(crate) async fn run_event_log(events: Events, history: History<StoredEvent>, task: Arc<Task>) {
    let kept = async {
        let written = async { tokio::join!(events.record_leadership(), events.record_log_divergence(&task)).0 };
        tokio::select! {
            ended = history.run(&events.system_db) => ended,
            ended = written => ended,
        }
    };
    if let Err(error) = kept.await {
        tracing::debug!(%error, "the event feed is closed");
    }
}

/// How much the cluster keeps. By their number alone, because a wrong clock must not delete events.
const KEPT: Kept = Kept { age: Duration::MAX, changes: 10_000, bytes: 4 << 20 };

/// An event, with its form for followers.
#[derive(Debug)]
pub(crate) struct StoredEvent {
    pub event: ClusterEvent,
    sent: OnceLock<Bytes>,
}

/// The history of this member.
pub(crate) fn history() -> History<StoredEvent> {
    let columns = Columns { table: TABLE, number: "number", time: "at", carried: &["kind", "member", "detail"] };
    History::new(columns, KEPT, |row| Ok(StoredEvent { event: read(row)?, sent: OnceLock::new() }))
}

/// Reads an event from a row with all columns.
pub(crate) fn read(row: &Row<'_>) -> rusqlite::Result<ClusterEvent> {
    let at = SystemTime::UNIX_EPOCH + Duration::from_millis(row.get::<_, i64>("at")?.unsigned_abs());
    let kind = EventKind::parse(&row.get::<_, String>("kind")?);
    let mut event = ClusterEvent::new(row.get("number")?, at.into(), kind);
    (event.member, event.detail) = (row.get("member")?, row.get("detail")?);
    Ok(event)
}

impl StoredEvent {
    /// The event as a server-sent event, written once for all followers.
    pub fn sent(&self) -> Bytes {
        let write = || {
            // Numbers and texts always have a JSON form.
            let json = serde_json::to_string(&self.event).unwrap_or_default();
            format!("id: {}\ndata: {json}\n\n", self.event.number).into()
        };
        self.sent.get_or_init(write).clone()
    }
}

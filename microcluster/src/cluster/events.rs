//! Subscriptions to cluster events, and the events that no trigger writes: leader changes, unresponsive
//! members and backups.

mod divergence;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use microcluster_client::{ClusterEvent, EventKind};

use crate::changes::{FollowError, Follower};
use crate::cluster::members::MemberRow;
use crate::cluster::node::Node;
use crate::cluster::schema;
use crate::db::{self, Consistency, NodeId, PingError, SilenceTimeout, Statement};
use crate::error::Error;
use crate::events::{self, StoredEvent, TABLE};
use crate::tasks::Tasks;

/// Most events of a list.
const LIST_MAX: u64 = 1_000;
/// How long the last leader may take to answer its successor.
const LAST_LEADER_TIMEOUT: SilenceTimeout =
    SilenceTimeout { silence: Duration::from_secs(1), least: Duration::from_secs(1) };
/// The time of the log entry, in milliseconds since 1970.
const NOW: &str = "CAST(round(unixepoch('subsec') * 1000) AS INTEGER)";

impl Node {
    /// Subscribes to the events after a sequence number, or to new events for `None`.
    pub async fn follow_events(&self, after: Option<i64>) -> Result<Follower<StoredEvent>, Error> {
        self.check_events()?;
        self.events.follow(&self.db, after).await.map_err(|e: FollowError| e.into())
    }

    /// The newest events, oldest first.
    pub async fn newest_events(&self, count: u64) -> Result<Vec<ClusterEvent>, Error> {
        self.read_events(Consistency::Linearizable, count).await
    }

    /// The newest events in the local replica, oldest first. Needs no quorum.
    pub async fn local_events(&self) -> Result<Vec<ClusterEvent>, Error> {
        self.read_events(Consistency::Local, LIST_MAX).await
    }

    async fn read_events(&self, consistency: Consistency, count: u64) -> Result<Vec<ClusterEvent>, Error> {
        self.check_events()?;
        let sql = format!("SELECT * FROM {TABLE} WHERE at IS NOT NULL ORDER BY number DESC LIMIT ?1");
        let count = count.min(LIST_MAX).cast_signed();
        let mut newest = self.db.query(consistency, &sql, (count,), events::read).await?;
        newest.reverse();
        Ok(newest)
    }

    /// Records a backup or restore by this member. A failure is only logged.
    pub async fn tell_of(&self, kind: EventKind, made_at: &str) {
        if let Err(error) = self.add_event(kind, made_at).await {
            tracing::warn!(%error, "cannot record a backup or restore in the cluster events");
        }
    }

    /// Adds an event about this member, unless there is one with this detail.
    async fn add_event(&self, kind: EventKind, detail: &str) -> Result<(), db::Error> {
        if !self.has_events() {
            return Ok(());
        }
        let kind = serde_json::to_value(kind).unwrap_or_default();
        let sql = format!(
            "INSERT INTO {TABLE} (at, kind, member, detail) SELECT {NOW}, ?1, ?2, ?3
             WHERE NOT EXISTS (SELECT 1 FROM {TABLE} WHERE kind = ?1 AND member = ?2 AND detail = ?3)"
        );
        self.db.execute(&sql, (kind.as_str(), self.name.as_str(), detail)).await.map(drop)
    }

    /// Notes which members are silent, as far as that is new. Triggers make events of it.
    pub(super) async fn note_silent_members(&self, rows: &[MemberRow], alive: &[NodeId]) -> Result<(), db::Error> {
        if !self.has_events() {
            return Ok(());
        }
        let sql = "SELECT member FROM core_cluster_silent";
        let noted = self.db.query(Consistency::Local, sql, (), |row| row.get(0)).await?;
        let noted: BTreeSet<String> = noted.into_iter().collect();
        let silent = self.unreachable();
        let changes = rows.iter().filter_map(|row| {
            let name = row.identity.name.as_str();
            let sql = match noted.contains(name) {
                false if silent.contains(&row.id) => "INSERT OR IGNORE INTO core_cluster_silent VALUES (?1)",
                true if alive.contains(&row.id) => "DELETE FROM core_cluster_silent WHERE member = ?1",
                _ => return None,
            };
            Some(Statement::new(sql).bind(name))
        });
        let changes: Vec<Statement> = changes.collect();
        if changes.is_empty() { Ok(()) } else { self.db.batch(changes).await.map(drop) }
    }

    /// Notes which members answer but store nothing, as far as that is new. A trigger makes events of it.
    pub(super) async fn note_hanging_members(&self, rows: &[MemberRow]) -> Result<(), db::Error> {
        if !self.db.has_version(schema::bounded_version()) {
            return Ok(());
        }
        let (noted, hanging) = (self.noted_hanging().await?, self.hanging());
        let hanging = rows.iter().filter(|row| hanging.contains(&row.id)).map(|row| row.identity.name.to_string());
        let hanging: BTreeSet<String> = hanging.collect();
        let new =
            hanging.difference(&noted).map(|name| ("INSERT OR IGNORE INTO core_cluster_hanging VALUES (?1)", name));
        let over = noted.difference(&hanging).map(|name| ("DELETE FROM core_cluster_hanging WHERE member = ?1", name));
        let changes: Vec<Statement> =
            new.chain(over).map(|(sql, name)| Statement::new(sql).bind(name.as_str())).collect();
        if changes.is_empty() { Ok(()) } else { self.db.batch(changes).await.map(drop) }
    }

    /// The names of the members that answer but store nothing, as the leader has noted them.
    pub(super) async fn noted_hanging(&self) -> Result<BTreeSet<String>, db::Error> {
        if !self.db.has_version(schema::bounded_version()) {
            return Ok(BTreeSet::new());
        }
        let sql = "SELECT member FROM core_cluster_hanging";
        Ok(self.db.query(Consistency::Local, sql, (), |row| row.get(0)).await?.into_iter().collect())
    }

    /// Refuses calls about events until all members know them.
    fn check_events(&self) -> Result<(), Error> {
        let upgrading = "cluster events are available once all members run this version; see `microctl cluster list`";
        if self.has_events() { Ok(()) } else { Err(Error::unavailable(upgrading).retry_after(10)) }
    }

    fn has_events(&self) -> bool {
        self.db.has_version(schema::events_version())
    }

    /// Adds an event for each term in which this member leads.
    async fn tell_of_lead(&self) -> Result<(), db::Error> {
        let mut status = self.db.status_watch();
        loop {
            let led = status.wait_for(|status| status.is_leader() && status.has_quorum).await;
            let term = led.map_err(|_| db::Error::ShuttingDown)?.term;
            let added = async {
                self.note_silent_last_leader().await?;
                self.add_event(EventKind::Leader, &format!("term {term}")).await
            };
            match added.await {
                Err(db::Error::ShuttingDown) => return Err(db::Error::ShuttingDown),
                // The next leader tells of itself.
                Err(error) => {
                    tracing::debug!(%error, "cannot record in the cluster events that this member is the leader")
                }
                Ok(()) => {}
            }
            let deposed = status.wait_for(|status| !status.is_leader() || status.term != term).await;
            drop(deposed.map_err(|_| db::Error::ShuttingDown)?);
        }
    }

    /// Notes the last leader as silent if it does not answer, so that the events say why another member leads. The
    /// heartbeats would miss a leader that is back within seconds.
    async fn note_silent_last_leader(&self) -> Result<(), db::Error> {
        let sql = format!("SELECT member FROM {TABLE} WHERE kind = 'leader' ORDER BY number DESC LIMIT 1");
        let name: Option<String> = self.db.query_row_as(Consistency::Linearizable, &sql, ()).await?;
        let last_leader = self.db.status().nodes.into_iter().find(|(_, peer)| Some(&*peer.name) == name.as_deref());
        if let Some((id, peer)) = last_leader
            && let Err(PingError::Silent { .. }) = self.db.is_there(id, &peer.address, LAST_LEADER_TIMEOUT).await
        {
            let sql = "INSERT OR IGNORE INTO core_cluster_silent
                       SELECT name FROM core_cluster_members WHERE name = ?1 AND role <> 'leaving'";
            self.db.execute(sql, (name,)).await?;
        }
        Ok(())
    }

    /// Returns once the cluster has events.
    async fn has_begun_events(&self) -> Result<(), db::Error> {
        let mut versions = self.db.watch(["core_schema"]);
        while !self.has_events() {
            versions.changed().await?;
        }
        Ok(())
    }
}

/// Reads the events for the followers on this member, and writes those of this member as the leader.
pub(crate) async fn keep_events(node: Arc<Node>, tasks: Tasks) {
    let kept = async {
        node.has_begun_events().await?;
        let written = async { tokio::join!(node.tell_of_lead(), node.record_divergence()).0 };
        tokio::select! {
            ended = node.events.run(&node.db) => ended,
            ended = written => ended,
        }
    };
    tokio::select! {
        () = tasks.stopping() => {}
        ended = kept => if let Err(error) = ended {
            tracing::debug!(%error, "the event feed is closed");
        },
    }
}

//! The clients: every kind of write and read, each recorded in the history.

use std::sync::Arc;
use std::time::Duration;

use rand::random_ratio;
use rand::seq::IndexedRandom;
use rusqlite::{Row, TransactionBehavior};
use tokio::time::sleep;

use super::history::{Effect, FACTOR, History, MODULUS, Seen};
use crate::log::Disk;
use crate::tests::parked_callers::poll_times;
use crate::{Consistency, Database, Error, NodeId, QueryResult, Session, Statement, Transaction, Value};

pub(super) const SCHEMA: &str = "CREATE TABLE journal(position INTEGER PRIMARY KEY, call, noise);
    CREATE TABLE register(value, payload, previous); INSERT INTO register VALUES (0, NULL, NULL)";
pub(super) const SELECT_STATE: &str = "SELECT (SELECT coalesce(max(position), 0) FROM journal), value FROM register";
/// With values that all replicas must compute alike.
pub(super) const APPEND: &str = "INSERT INTO journal(call, noise) VALUES (?1, random() || unixepoch('subsec'))";
const STORE: &str = "UPDATE register SET value = ?1";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    Plain,
    Closure,
    Interactive,
    /// An interactive transaction that writes without reading, and so can run on uncommitted predecessors.
    Blind,
    Session,
    /// A transaction of random [steps](super::steps).
    Mixed,
    /// The same, with only the statements of an ORM. These come in bursts, so that they run on top of each other.
    Orm,
    Read,
    LocalRead,
}

pub(super) const KINDS: [Kind; 8] = [
    Kind::Plain,
    Kind::Closure,
    Kind::Interactive,
    Kind::Blind,
    Kind::Session,
    Kind::Mixed,
    Kind::Read,
    Kind::LocalRead,
];

/// A client of one member.
#[derive(Clone)]
pub(super) struct Client {
    pub member: NodeId,
    pub db: Database,
    pub history: Arc<History>,
    /// While it has no power, any error is expected.
    pub disk: Disk,
    /// Whether the client sometimes rolls back, leaves a transaction idle, or parks or drops a call.
    pub is_erratic: bool,
    /// Whether its sessions may start with a plain `BEGIN`, which can conflict any number of times.
    pub may_defer: bool,
}

/// Why a closure has failed.
pub(super) enum Failed<T> {
    OnPurpose(T),
    Database(Error),
}

impl<T> From<Error> for Failed<T> {
    fn from(error: Error) -> Failed<T> {
        Failed::Database(error)
    }
}

impl Client {
    /// Makes calls in bursts, so that they overlap with those of others.
    pub async fn call_repeatedly(self, pause_max: Duration) {
        loop {
            let kind = if random_ratio(1, 4) { Kind::Mixed } else { *KINDS.choose(&mut rand::rng()).unwrap() };
            // Concurrent interactive transactions of one member form a group.
            let others = [Kind::Blind, Kind::Mixed, Kind::Session, Kind::Mixed, Kind::Interactive].into_iter();
            let others = others.filter(|_| kind == Kind::Blind && random_ratio(1, 2));
            let burst = [Kind::Orm; 4].into_iter().take(if kind == Kind::Mixed && random_ratio(1, 4) { 4 } else { 0 });
            futures_util::future::join_all(
                std::iter::once(kind).chain(others).chain(burst).map(|kind| self.call(kind)),
            )
            .await;
            let pause_max = if random_ratio(1, 2) { Duration::from_millis(5) } else { pause_max };
            sleep(rand::random_range(Duration::ZERO..pause_max)).await;
        }
    }

    pub async fn call(&self, kind: Kind) -> Result<(), Error> {
        let (id, mut seen) = (self.history.begin(self.member, kind), None);
        let commits = !self.is_erratic || random_ratio(7, 8);
        let mut calling = Box::pin(async {
            match kind {
                Kind::Plain => self.plain(id, &mut seen).await,
                Kind::Closure => self.closure(id, &mut seen, commits).await,
                Kind::Interactive => self.interactive(id, &mut seen, commits).await,
                Kind::Blind => self.blind(id, &mut seen, commits).await,
                Kind::Session => self.session(id, &mut seen, commits).await,
                Kind::Mixed | Kind::Orm => self.mixed(id, kind == Kind::Orm, commits).await,
                Kind::Read => self.read(Consistency::Linearizable, &mut seen).await,
                Kind::LocalRead => self.read(Consistency::Local, &mut seen).await,
            }
        });
        let polls = if self.is_erratic && random_ratio(1, 12) { rand::random_range(1..8) } else { usize::MAX };
        let result = match poll_times(calling.as_mut(), polls).await {
            Some(result) => result,
            // The outcome of a dropped call stays unknown.
            None if random_ratio(1, 3) => return Ok(()),
            None => {
                self.history.note_parked(id);
                sleep(Duration::from_millis(rand::random_range(0..3_000))).await;
                calling.as_mut().await
            }
        };
        drop(calling);
        tracing::debug!(member = self.member, id, ?kind, ?seen, ?result, "a call has ended");
        let effect = match &result {
            Ok(effect) => *effect,
            Err(Error::OutcomeUnknown { .. }) => Effect::Unknown,
            Err(
                Error::NoQuorum { .. }
                | Error::Busy { .. }
                | Error::NoRoom { .. }
                | Error::RolledBack { .. }
                | Error::TooLong { .. }
                | Error::ShuttingDown,
            ) => Effect::None,
            // A power loss can take the table, until the member has applied the log again.
            Err(Error::Sql { message }) if kind == Kind::LocalRead && message.contains("no such table") => Effect::None,
            Err(_) if self.disk.is_dark() => Effect::None,
            Err(error) => panic!("{kind:?} on member {} has failed with {error:?}", self.member),
        };
        self.history.end(id, seen, effect);
        result.map(drop)
    }

    async fn plain(&self, id: i64, seen: &mut Option<Seen>) -> Result<Effect, Error> {
        // A large write takes another connection to the leader. Text is cheaper to encode than a blob.
        let payload = "7".repeat(if random_ratio(1, 50) { 300_000 } else { 8 });
        let mix = format!("UPDATE register SET value = (value * {FACTOR} + ?1 + 1) % {MODULUS}, payload = ?2");
        let statements =
            vec![Statement::new(SELECT_STATE), Statement::with(&mix, (id, payload))?, Statement::with(APPEND, [id])?];
        let results = self.db.batch(statements).await?;
        let QueryResult::Rows { rows, .. } = &results[0] else { panic!("{results:?}") };
        *seen = Some(of_values(rows));
        Ok(Effect::Committed)
    }

    async fn closure(&self, id: i64, seen: &mut Option<Seen>, commits: bool) -> Result<Effect, Error> {
        let only_reads = self.is_erratic && random_ratio(1, 8);
        let body = move |tx: &Transaction<'_>| {
            let seen = tx.query_row(SELECT_STATE, (), of_row)?;
            if !only_reads {
                tx.execute(STORE, [seen.mix(id)])?;
                tx.execute(APPEND, [id])?;
            }
            if commits { Ok(seen) } else { Err(Failed::OnPurpose(seen)) }
        };
        let behavior = if random_ratio(1, 2) { TransactionBehavior::Deferred } else { TransactionBehavior::Immediate };
        match self.db.transaction_with_behavior(behavior, body).await {
            Ok(state) | Err(Failed::OnPurpose(state)) => *seen = Some(state),
            Err(Failed::Database(error)) => return Err(error),
        }
        Ok(if commits && !only_reads { Effect::Committed } else { Effect::None })
    }

    async fn interactive(&self, id: i64, seen: &mut Option<Seen>, commits: bool) -> Result<Effect, Error> {
        let tx = self.db.begin().await?;
        let state = *seen.insert(tx.query_row(SELECT_STATE, (), of_row).await?);
        self.think().await;
        tx.execute(STORE, [state.mix(id)]).await?;
        tx.execute(APPEND, [id]).await?;
        self.think().await;
        if commits { tx.commit().await.map(|()| Effect::Committed) } else { Ok(Effect::None) }
    }

    async fn blind(&self, id: i64, seen: &mut Option<Seen>, commits: bool) -> Result<Effect, Error> {
        let tx = self.db.begin().await?;
        let mix = format!("UPDATE register SET previous = value, value = (value * {FACTOR} + ?1 + 1) % {MODULUS}");
        tx.execute(&mix, [id]).await?;
        self.think().await;
        tx.execute(APPEND, [id]).await?;
        if random_ratio(1, 3) {
            let before = "SELECT (SELECT max(position) - 1 FROM journal), previous FROM register";
            *seen = Some(tx.query_row(before, (), of_row).await?);
        }
        if commits { tx.commit().await.map(|()| Effect::Committed) } else { Ok(Effect::None) }
    }

    async fn session(&self, id: i64, seen: &mut Option<Seen>, commits: bool) -> Result<Effect, Error> {
        let mut session: Session = self.db.session();
        session.execute(if self.may_defer && random_ratio(1, 2) { "BEGIN" } else { "BEGIN IMMEDIATE" }, ()).await?;
        let state = *seen.insert(of_values(&session.execute(SELECT_STATE, ()).await?.rows));
        self.think().await;
        session.execute(STORE, [state.mix(id)]).await?;
        session.execute(APPEND, [id]).await?;
        session.execute(if commits { "COMMIT" } else { "ROLLBACK" }, ()).await?;
        Ok(if commits { Effect::Committed } else { Effect::None })
    }

    async fn read(&self, consistency: Consistency, seen: &mut Option<Seen>) -> Result<Effect, Error> {
        *seen = self.db.query_row(consistency, SELECT_STATE, (), of_row).await?;
        Ok(Effect::None)
    }

    /// The pause between two statements. The longest ones exceed the idle timeout.
    pub(super) async fn think(&self) {
        let max_ms = match rand::random_range(0..40) {
            0 if self.is_erratic => 2_000,
            1..5 if self.is_erratic => 300,
            _ => 3,
        };
        sleep(Duration::from_millis(rand::random_range(0..max_ms))).await;
    }
}

pub(super) fn of_row(row: &Row<'_>) -> rusqlite::Result<Seen> {
    Ok(Seen { position: row.get(0)?, register: row.get(1)? })
}

fn of_values(rows: &[Vec<Value>]) -> Seen {
    let [Value::Integer(position), Value::Integer(register)] = rows[0][..] else { panic!("{rows:?}") };
    Seen { position, register }
}

//! Transactions of random statements: savepoints, errors, triggers, foreign keys, schema changes and random values.

use std::time::Duration;

use rand::seq::IndexedRandom;
use rand::{random_range, random_ratio};
use rusqlite::functions::FunctionFlags;
use rusqlite::{Connection, Row, TransactionBehavior};

use super::clients::{APPEND, Client, Failed, SELECT_STATE, of_row};
use super::history::{Effect, FACTOR, MODULUS};
use crate::state::Reader;
use crate::tests::virtual_time;
use crate::{AsyncTransaction, Error, Session, SessionError, Transaction, Value};

/// The tables that the steps use, and that the replay compares.
pub(super) const TABLES: [&str; 9] =
    ["item", "account", "audit", "parent", "child", "late", "noise", "extra", "sqlite_sequence"];
/// Stands for a commit that has failed on a deferred foreign key.
pub(super) const COMMIT: &str = "COMMIT";
pub(super) const STORE_RANDOM: &str = "INSERT INTO noise VALUES (hex(randomblob(12))) RETURNING value";
pub(super) const DRAW_RANDOM: &str = "SELECT hex(randomblob(12))";

#[derive(Debug, Clone)]
pub(super) struct Step {
    pub sql: String,
    pub seen: Observed,
    /// How many writes its member had committed when the client got the result, if that is known.
    pub committed: Option<usize>,
}

impl std::hash::Hash for Step {
    /// A reading connection draws from SQLite's own generator, which the seed does not control.
    fn hash<H: std::hash::Hasher>(&self, hasher: &mut H) {
        (&self.sql, (self.sql != DRAW_RANDOM).then_some(&self.seen)).hash(hasher);
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Observed {
    /// Each row, with its values as text.
    Rows(Vec<Vec<String>>),
    /// The count, and the rowid of an insert.
    Changed(u64, i64),
    /// The statement is no query, and changes no rows.
    Done,
    Violation,
    Invalid,
}

/// With a deferred foreign key in the schema, members check it between requests.
pub(super) fn schema(has_deferred_keys: bool) -> String {
    let deferred = if has_deferred_keys { "DEFERRABLE INITIALLY DEFERRED" } else { "" };
    format!(
        "CREATE TABLE account(id INTEGER PRIMARY KEY, balance CHECK (balance >= 0));
         CREATE TABLE audit(n INTEGER PRIMARY KEY AUTOINCREMENT, account, balance);
         CREATE TABLE parent(id INTEGER PRIMARY KEY AUTOINCREMENT, name UNIQUE);
         CREATE TABLE child(id INTEGER PRIMARY KEY, parent REFERENCES parent ON DELETE CASCADE);
         CREATE TABLE late(id INTEGER PRIMARY KEY, name REFERENCES parent(name) ON DELETE SET NULL {deferred});
         CREATE TABLE item(id INTEGER PRIMARY KEY, shelf, stock);
         INSERT INTO item VALUES (0, 0, 0), (1, 0, 0), (2, 1, 0), (3, 1, 0), (4, 2, 0), (5, 2, 0);
         CREATE TABLE noise(value NOT NULL);
         CREATE TRIGGER audit AFTER UPDATE ON account BEGIN
             INSERT INTO audit(account, balance) VALUES (new.id, new.balance);
             SELECT RAISE(ABORT, 'unlucky') WHERE new.balance % 7 = 3;
         END;
         INSERT INTO account VALUES (0, 9), (1, 9), (2, 9), (3, 9)"
    )
}

/// Defines `spend(ms)`, a step of SQLite that takes `ms` of virtual time. It returns 0.
pub(in crate::tests) fn define_spend(connection: &Connection) -> rusqlite::Result<()> {
    connection.create_scalar_function("spend", 1, FunctionFlags::SQLITE_UTF8, |call| {
        virtual_time::spend(Duration::from_millis(call.get::<u32>(0)?.into()));
        Ok(0)
    })
}

/// The statements of a transaction. Schema changes are rare, because they make all connections reopen.
fn plan(is_orm: bool, is_erratic: bool) -> Vec<String> {
    let next = |_| if is_orm { orm_statement() } else { statement(is_erratic) };
    let mut plan: Vec<String> = (0..random_range(1..5)).map(next).collect();
    if random_ratio(1, 3) {
        let start = random_range(0..plan.len());
        let end = *["ROLLBACK TO s", "ROLLBACK TO s", "RELEASE s"].choose(&mut rand::rng()).unwrap();
        plan.insert(random_range(start..plan.len()) + 1, end.to_owned());
        plan.insert(start, "SAVEPOINT s".to_owned());
    }
    plan
}

/// A statement that needs no flush unless a predecessor has changed its rows.
fn orm_statement() -> String {
    let (id, shelf) = (random_range(0..8), random_range(0..4));
    let condition = if random_ratio(2, 3) { format!("id = {id}") } else { format!("shelf = {shelf}") };
    match random_range(0..10) {
        0 => format!("INSERT INTO item VALUES ({id}, {shelf}, 0), ({}, 3, 0)", (id + 3) % 8),
        1 => format!("DELETE FROM item WHERE {condition}"),
        2 => format!("UPDATE item SET shelf = {shelf} WHERE {condition}"),
        3 | 4 => format!("UPDATE item SET stock = stock + 1 WHERE {condition}"),
        5 | 6 => format!("UPDATE item SET stock = stock + 1 WHERE {condition} RETURNING *"),
        _ => format!("SELECT * FROM item WHERE {condition}"),
    }
}

fn statement(is_erratic: bool) -> String {
    let (id, name, amount) = (random_range(0..5), random_range(0..6), random_range(-9..9));
    if random_ratio(1, 40) {
        let rare = ["CREATE TABLE extra(v)", "DROP TABLE extra", "ALTER TABLE extra ADD w DEFAULT 1", "ANALYZE parent"];
        return (*rare.choose(&mut rand::rng()).unwrap()).to_owned();
    }
    match random_range(0..20) {
        0 => format!("SELECT balance FROM account WHERE id = {id}"),
        1 => format!("SELECT count(*), max(c.id) FROM child c JOIN parent p ON p.id = parent WHERE name = {name}"),
        2 | 3 => "SELECT * FROM extra ORDER BY rowid DESC LIMIT 1".to_owned(),
        // Overflows for some balances.
        4 => format!("SELECT abs(-9223372036854775807 - balance % 2) FROM account WHERE id = {id}"),
        5 | 6 => format!("UPDATE account SET balance = balance + {amount} WHERE id = {id}"),
        7 => format!("UPDATE account SET balance = balance + 1 + spend(3) WHERE id = {id} RETURNING balance"),
        8 | 9 => format!("INSERT INTO parent(name) VALUES ({name})"),
        10 => format!("DELETE FROM parent WHERE name = {name}"),
        11 => format!("INSERT INTO child(parent) VALUES (ifnull((SELECT id FROM parent WHERE name = {name}), -1))"),
        12 => format!("INSERT INTO late(name) VALUES ({name})"),
        13 => format!("INSERT INTO extra(v) VALUES ({amount})"),
        14 | 15 => STORE_RANDOM.to_owned(),
        16 => DRAW_RANDOM.to_owned(),
        17 => "INSERT INTO noise VALUES (hex(randomblob(12))), (NULL)".to_owned(),
        // The progress handler ends the trial of this one, but cannot end that of the next.
        18 => "SELECT max(i) FROM (WITH n(i) AS (SELECT spend(3) UNION SELECT i + 1 FROM n LIMIT 150) SELECT i FROM n)"
            .to_owned(),
        _ => format!("SELECT spend({})", if is_erratic && random_ratio(1, 3) { random_range(0..2_500) } else { 5 }),
    }
}

pub(super) fn returns_rows(sql: &str) -> bool {
    sql.starts_with("SELECT") || sql.contains("RETURNING")
}

impl Observed {
    pub fn of_rows(rows: &[Vec<Value>]) -> Observed {
        let text = |value: &Value| if let Value::Text(text) = value { text.clone() } else { format!("{value:?}") };
        Observed::Rows(rows.iter().map(|row| row.iter().map(text).collect()).collect())
    }

    pub fn of_write(sql: &str, count: u64, rowid: i64) -> Observed {
        match crate::Verb::of(sql) {
            // A session ignores the rowid 0, as `doc/sql.md` says.
            crate::Verb::Insert if sql.ends_with(", (0, 3, 0)") => Observed::Changed(count, 0),
            crate::Verb::Insert => Observed::Changed(count, rowid),
            crate::Verb::Change => Observed::Changed(count, 0),
            _ => Observed::Done,
        }
    }

    /// Passes on an error that is not the statement's own.
    pub fn of_error(error: Error) -> Result<Observed, Error> {
        match error {
            Error::Constraint { .. } => Ok(Observed::Violation),
            Error::Sql { .. } => Ok(Observed::Invalid),
            error => Err(error),
        }
    }
}

pub(super) fn values(row: &Row<'_>) -> rusqlite::Result<Vec<Value>> {
    (0..row.as_ref().column_count()).map(|index| row.get_ref(index).map(Value::from)).collect()
}

impl Client {
    /// Runs random statements as a closure, an explicit transaction or a session. The transaction enters the journal
    /// without reading it, so it can share a commit.
    pub(super) async fn mixed(&self, id: i64, is_orm: bool, commits: bool) -> Result<Effect, Error> {
        let plan = plan(is_orm || random_ratio(1, 5), self.is_erratic);
        let mix = format!("UPDATE register SET value = (value * {FACTOR} + ?1 + 1) % {MODULUS}");
        let ended = match if is_orm { random_range(1..3) } else { random_range(0..4) } {
            0 => self.mixed_closure(id, plan, mix, commits).await,
            1 => self.mixed_explicit(id, plan, mix, commits).await,
            _ => self.mixed_session(id, plan, mix, commits).await.map_err(Error::from),
        };
        match ended {
            Ok(()) => Ok(if commits { Effect::Committed } else { Effect::None }),
            Err(error @ Error::Constraint { .. }) => {
                self.note(id, COMMIT.to_owned(), Err(error)).map(|()| Effect::None)
            }
            Err(error) => Err(error),
        }
    }

    async fn mixed_closure(&self, id: i64, plan: Vec<String>, mix: String, commits: bool) -> Result<(), Error> {
        let client = self.clone();
        let body = move |tx: &Transaction<'_>| {
            client.history.forget_steps(id);
            for sql in &plan {
                let seen = match returns_rows(sql) {
                    true => tx.query(sql, (), values).map(|rows| Observed::of_rows(&rows)),
                    false => tx.execute(sql, ()).map(|count| Observed::of_write(sql, count, tx.last_insert_rowid())),
                };
                client.note(id, sql.clone(), seen)?;
            }
            tx.execute(&mix, [id])?;
            tx.execute(APPEND, [id])?;
            if commits { Ok(()) } else { Err(Failed::OnPurpose(())) }
        };
        self.history.hold_back_steps(id, true);
        let behavior = if random_ratio(1, 2) { TransactionBehavior::Deferred } else { TransactionBehavior::Immediate };
        let ended = match self.db.transaction_with_behavior(behavior, body).await {
            Ok(()) | Err(Failed::OnPurpose(())) => Ok(()),
            Err(Failed::Database(error)) => Err(error),
        };
        self.history.hold_back_steps(id, !matches!(ended, Ok(()) | Err(Error::Constraint { .. })));
        ended
    }

    async fn mixed_explicit(&self, id: i64, plan: Vec<String>, mix: String, commits: bool) -> Result<(), Error> {
        let tx: AsyncTransaction = self.db.begin().await?;
        for sql in plan {
            let seen = match returns_rows(&sql) {
                true => tx.query(&sql, (), values).await.map(|rows| Observed::of_rows(&rows)),
                false => {
                    tx.execute(&sql, ()).await.map(|count| Observed::of_write(&sql, count, tx.last_insert_rowid()))
                }
            };
            self.note(id, sql, seen)?;
            self.note_committed(id);
        }
        self.think().await;
        tx.execute(&mix, [id]).await?;
        tx.execute(APPEND, [id]).await?;
        if commits { tx.commit().await } else { Ok(()) }
    }

    async fn mixed_session(&self, id: i64, plan: Vec<String>, mix: String, commits: bool) -> Result<(), SessionError> {
        let mut session: Session = self.db.session();
        session.execute(if self.may_defer && random_ratio(2, 3) { "BEGIN" } else { "BEGIN IMMEDIATE" }, ()).await?;
        for sql in plan {
            let seen = session.execute(&sql, ()).await.map(|result| match returns_rows(&sql) {
                true => Observed::of_rows(&result.rows),
                false => Observed::of_write(&sql, result.rows_affected, result.last_insert_rowid),
            });
            self.note(id, sql, seen.map_err(Error::from))?;
            self.note_committed(id);
        }
        self.think().await;
        session.execute(&mix, [id]).await?;
        session.execute(APPEND, [id]).await?;
        session.execute(if commits { "COMMIT" } else { "ROLLBACK" }, ()).await.map(drop)
    }

    /// Reads the replica without waiting, so that no commit comes between the last step and the read.
    fn note_committed(&self, id: i64) {
        let look = |reader: &Reader| Ok(reader.connection().query_row(SELECT_STATE, (), of_row)?);
        if let Ok(seen) = self.db.inner.shared.readers.with(Duration::from_mins(1), look) {
            self.history.note_committed(id, seen.position as usize);
        }
    }

    fn note(&self, id: i64, sql: String, seen: Result<Observed, Error>) -> Result<(), Error> {
        let seen = seen
            .or_else(|error| if self.disk.is_dark() { Err(Error::ShuttingDown) } else { Observed::of_error(error) })?;
        self.history.add_step(id, Step { sql, seen, committed: None });
        Ok(())
    }
}

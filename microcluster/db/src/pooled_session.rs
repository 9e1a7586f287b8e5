//! Sessions that a client may mistake for one connection, such as those of a pool.
//!
//! A client sends a pragma, and expects it to hold for the statement that follows. In a pool, that statement may reach
//! another session. Many tools also send pragmas where they make no difference, so the pragma is accepted, and the
//! later statement fails if the setting would have changed its effect.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use crate::database::{Chunks, RemainingRows, RowEncoder, Session, SessionError};
use crate::entry::{Error, InPlaceOrder, Statement, StatementResult, Value};
use crate::sql::{CHILDREN, Pragma, Removal, Setting, Verb};

const FOREIGN_KEYS: u8 = Setting::ForeignKeys.bit();
const LEGACY_ALTER_TABLE: u8 = Setting::LegacyAlterTable.bit();
/// The settings that a suspended session takes to any member. A remote pool has to see each use of the others.
const PORTABLE: u8 = FOREIGN_KEYS | Setting::IgnoreCheckConstraints.bit() | Setting::QueryOnly.bit();

/// The settings that the clients of some sessions have asked for.
#[derive(Debug)]
pub struct SessionPool {
    /// Changed on one of the sessions, and not changed back on any.
    requested: AtomicU8,
    /// Requested, but no statement has followed on the same session. So they are meant for another one.
    unused: AtomicU8,
    is_remote: bool,
    /// Tells the client how to keep a setting.
    advice: &'static str,
}

/// A [`Session`] whose `execute`, `stream` and `batch` reject a statement that relies on the settings of another
/// session of its pool. Without a pool, it is a plain session.
#[derive(Debug)]
pub struct PooledSession {
    session: Session,
    pool: Option<Arc<SessionPool>>,
    /// The settings that differed from their defaults when the session joined the pool.
    initial: u8,
}

impl SessionPool {
    /// For a pool in this process, which sees all statements of its clients.
    pub fn local(advice: &'static str) -> SessionPool {
        SessionPool { requested: AtomicU8::new(0), unused: AtomicU8::new(0), is_remote: false, advice }
    }

    /// For the sessions of one user on one member. It ignores `foreign_keys`, because the statement that relies on that
    /// pragma, or the one that turns it on again, may reach another member.
    pub fn remote(advice: &'static str) -> SessionPool {
        SessionPool { is_remote: true, ..SessionPool::local(advice) }
    }

    /// Whether a new pool would reject the same statements.
    pub fn is_unchanged(&self) -> bool {
        self.expected(Verb::Define) == 0
    }

    /// The changed settings on which a statement with this verb may rely.
    fn expected(&self, verb: Verb) -> u8 {
        let unused = self.unused.load(Ordering::Relaxed);
        match verb {
            Verb::Define if self.is_remote => unused,
            Verb::Define => self.requested.load(Ordering::Relaxed),
            Verb::Insert | Verb::Change => unused & FOREIGN_KEYS,
            _ => 0,
        }
    }
}

impl PooledSession {
    /// Adds a session to a pool. Its present settings are those that [`PooledSession::reset`] restores.
    pub fn new(session: Session, pool: Option<Arc<SessionPool>>) -> PooledSession {
        PooledSession { initial: session.changed_settings(), session, pool }
    }

    /// Like [`Session::execute`].
    pub async fn execute(&mut self, sql: &str, parameters: Vec<Value>) -> Result<StatementResult, SessionError> {
        self.note(sql, self.session.is_autocommit());
        match self.risk(sql) {
            Some(removal) => Box::pin(self.run_guarded(removal, sql, parameters)).await,
            None => self.session.execute(sql, InPlaceOrder(parameters)).await,
        }
    }

    /// Like [`Session::stream`].
    pub async fn stream(
        &mut self,
        sql: &str,
        parameters: Vec<Value>,
    ) -> Result<(StatementResult, RemainingRows), SessionError> {
        self.note(sql, self.session.is_autocommit());
        match self.risk(sql) {
            Some(removal) => Ok((Box::pin(self.run_guarded(removal, sql, parameters)).await?, RemainingRows::none())),
            None => self.session.stream(sql, InPlaceOrder(parameters)).await,
        }
    }

    /// Streams a query to a remote client, at that client's pace. The session must be outside a transaction.
    pub async fn stream_query(&mut self, query: Statement, encoder: impl RowEncoder) -> Result<Chunks, SessionError> {
        self.session.stream_query(query, encoder).await
    }

    /// Like [`Session::batch`]. `None` if the statements have to run one by one, because the check of one depends on
    /// those before it.
    pub async fn batch(&mut self, statements: Vec<Statement>) -> Result<Option<Vec<StatementResult>>, SessionError> {
        if statements.iter().any(|statement| self.risk(&statement.sql).is_some()) {
            return Ok(None);
        }
        statements.iter().for_each(|statement| self.note(&statement.sql, false));
        self.session.batch(statements).await.map(Some)
    }

    /// Like [`Session::suspend`], and also returns the changed settings if they can continue on any member.
    pub fn suspend_with_settings(&self) -> Option<([i64; 3], u8)> {
        self.session.suspend_except(PORTABLE).map(|counters| (counters, self.session.changed_settings()))
    }

    /// Continues with what [`PooledSession::suspend_with_settings`] has returned.
    pub fn resume_with_settings(&mut self, counters: [i64; 3], settings: u8) {
        self.session.resume(counters);
        self.session.set_changed_settings(settings & PORTABLE);
    }

    /// Whether a client has changed this pragma on another session, and has not used it there.
    pub fn lacks(&self, pragma: &str) -> bool {
        let unused = self.pool.as_ref().map_or(0, |pool| pool.unused.load(Ordering::Relaxed));
        Setting::named(pragma).is_some_and(|setting| unused & !self.changed() & setting.bit() != 0)
    }

    /// Prepares the session for its next user: rolls back, and restores the settings. Logs and counts what it undoes.
    pub fn reset(&mut self) {
        let has_transaction = !self.session.is_autocommit();
        self.session.rollback();
        let changed = self.changed();
        if !has_transaction && changed == 0 {
            return;
        }
        let settings = Setting::ALL.into_iter().filter(|setting| changed & setting.bit() != 0);
        let mut left: Vec<_> = settings.map(|setting| format!("PRAGMA {}", setting.name())).collect();
        left.extend(has_transaction.then(|| "an open transaction".to_owned()));
        let (left, advice) = (left.join(" and "), self.advice());
        tracing::warn!("a connection returned to its pool with {left}, which was undone. {advice}");
        self.session.reset_settings(self.initial);
    }

    fn advice(&self) -> &'static str {
        self.pool.as_ref().map_or("", |pool| pool.advice)
    }

    /// The settings that differ from the initial ones.
    fn changed(&self) -> u8 {
        self.session.changed_settings() ^ self.initial
    }

    /// Tells the pool about a statement. `is_alone` is true outside a transaction or batch.
    fn note(&self, sql: &str, is_alone: bool) {
        let Some(pool) = &self.pool else { return };
        if Verb::of(sql) != Verb::Pragma {
            if self.changed() != 0 {
                pool.unused.fetch_and(!self.changed(), Ordering::Relaxed);
            }
            return;
        }
        let switch = Pragma::parse(sql).and_then(|pragma| Setting::named(&pragma.name).zip(pragma.is_on()));
        let Some((setting, is_on)) = switch else { return };
        let bit = setting.bit() & if pool.is_remote { LEGACY_ALTER_TABLE } else { FOREIGN_KEYS | LEGACY_ALTER_TABLE };
        if (is_on != setting.is_on_by_default()) == (self.initial & bit != 0) {
            pool.requested.fetch_and(!bit, Ordering::Relaxed);
            pool.unused.fetch_and(!bit, Ordering::Relaxed);
        } else {
            pool.requested.fetch_or(bit, Ordering::Relaxed);
            pool.unused.fetch_or(if is_alone { bit } else { 0 }, Ordering::Relaxed);
        }
    }

    /// What the statement removes, if that may depend on a setting which this session lacks.
    fn risk(&self, sql: &str) -> Option<Removal> {
        let missing = self.pool.as_ref()?.expected(Verb::of(sql)) & !self.changed();
        if missing == 0 {
            return None;
        }
        let has_keys = self.session.changed_settings() & FOREIGN_KEYS == 0;
        Removal::of(sql).filter(|removal| match removal {
            Removal::Rows(_) => has_keys && missing & FOREIGN_KEYS != 0,
            Removal::Name(..) => missing & LEGACY_ALTER_TABLE != 0,
            Removal::Table(_) | Removal::Trigger(_) | Removal::Column(_) => false,
        })
    }
}

impl Deref for PooledSession {
    type Target = Session;

    fn deref(&self) -> &Session {
        &self.session
    }
}

impl DerefMut for PooledSession {
    fn deref_mut(&mut self) -> &mut Session {
        &mut self.session
    }
}

/// Another table that refers to the table `?1`, or a view or trigger of the application that has its name as a word.
const REFERRER: &str = r#"
    SELECT other.name FROM sqlite_schema other WHERE CASE other.type
        WHEN 'index' THEN FALSE
        WHEN 'table' THEN other.name <> ?1 COLLATE NOCASE
            AND EXISTS (SELECT 1 FROM pragma_foreign_key_list(other.name) WHERE "table" = ?1 COLLATE NOCASE)
        ELSE other.tbl_name NOT GLOB 'core_cluster_*'
            AND other.tbl_name NOT IN ('core_schema', 'core_token_records', 'core_certificates')
            AND instr(lower(other.sql), lower(?1))
            AND (?1 GLOB '*[^a-zA-Z0-9_]*' OR lower(other.sql) || ' ' GLOB lower('*[^a-z0-9_]' || ?1 || '[^a-z0-9_]*'))
        END
    LIMIT 1"#;

/// Rolls back when it is dropped, also with a cancelled statement.
struct OwnTransaction<'a>(&'a mut PooledSession);

impl PooledSession {
    /// Runs `sql`, which makes `removal`, unless that affects other objects.
    async fn run_guarded(
        &mut self,
        removal: Removal,
        sql: &str,
        parameters: Vec<Value>,
    ) -> Result<StatementResult, SessionError> {
        match &removal {
            Removal::Rows(table) => self.delete(table, sql, parameters).await,
            Removal::Name(table, _) => match self.text(REFERRER, vec![Value::Text(table.clone())]).await? {
                None => self.session.execute(sql, InPlaceOrder(parameters)).await,
                Some(other) => {
                    let message = format!(
                        "{other} refers to {table}, so renaming it depends on PRAGMA legacy_alter_table, which was \
                         changed on another connection. {}. To rename without it, change the pragma back first",
                        self.advice()
                    );
                    Err(Error::Refused { message }.into())
                }
            },
            Removal::Table(_) | Removal::Trigger(_) | Removal::Column(_) => {
                self.session.execute(sql, InPlaceOrder(parameters)).await
            }
        }
    }

    async fn delete(
        &mut self,
        table: &str,
        sql: &str,
        parameters: Vec<Value>,
    ) -> Result<StatementResult, SessionError> {
        let arguments = vec![Value::Text(table.to_owned()), Value::Integer(1)];
        let Some(children) = self.text(CHILDREN, arguments).await? else {
            return self.session.execute(sql, InPlaceOrder(parameters)).await;
        };
        if !self.session.is_autocommit() {
            self.protect(&children, table, sql).await?;
            return self.session.execute(sql, InPlaceOrder(parameters)).await;
        }
        // Without a transaction, another client could add a child row after the check.
        let own = OwnTransaction(self);
        own.0.session.execute("BEGIN IMMEDIATE", ()).await?;
        own.0.protect(&children, table, sql).await?;
        let result = own.0.session.execute(sql, InPlaceOrder(parameters)).await?;
        own.0.session.execute("COMMIT", ()).await?;
        Ok(result)
    }

    /// Fails if the query `children` finds a table.
    async fn protect(&mut self, children: &str, table: &str, sql: &str) -> Result<(), SessionError> {
        // Meanwhile, the session that has turned foreign keys off may have used them itself.
        let child = self.text(children, Vec::new()).await?.filter(|_| self.risk(sql).is_some());
        let Some(child) = child else { return Ok(()) };
        // The first words select the result code.
        let message = format!(
            "constraint failed: removing rows of {table} could delete or change rows of {child}, because foreign keys \
             are on for this connection. {}. To remove the rows, run PRAGMA foreign_keys=ON first",
            self.advice()
        );
        Err(Error::Constraint { unique: false, message }.into())
    }

    /// A value of a query with one column, if it has a row. One row is within every row limit of the session.
    async fn text(&mut self, sql: &str, parameters: Vec<Value>) -> Result<Option<String>, SessionError> {
        let value = self.session.execute(sql, InPlaceOrder(parameters)).await?.rows.pop().and_then(|mut row| row.pop());
        Ok(if let Some(Value::Text(text)) = value { Some(text) } else { None })
    }
}

impl Drop for OwnTransaction<'_> {
    fn drop(&mut self) {
        self.0.session.rollback();
    }
}

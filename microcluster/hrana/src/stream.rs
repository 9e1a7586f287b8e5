//! A stream: runs the protocol's requests on a database session.

mod arguments;
mod batch;
mod lasting_state;
mod stored_sql;

use std::sync::Arc;
use std::time::Instant;

use microcluster::MemoryReservation;
use microcluster::db::{Database, SessionError, Statement, TransactionControl};
use microcluster_db::internal::{Chunks, PooledSession, SessionPool, is_one_query};
use tokio::task::coop::consume_budget;

use crate::baton::Suspended;
use crate::error::{Code, Error};
use crate::request::{Request, Sql, Step, Stmt};
use crate::response::{BatchResult, CursorRows, DescribeResult, Reply, StmtResult};
use lasting_state::{is_use, last_use};
use stored_sql::StoredSql;

/// The length to which an error message is truncated if it does not fit into the memory budget.
const SHORT_MESSAGE_CHARS: usize = 200;
/// A result and its JSON exist at the same time.
const COPIES: usize = 2;
const RESULT_DROPPED: &str = "the write is a part of the open transaction, but its result does not fit into the \
                              member's memory budget; return less data, or raise --memory-budget";

pub(crate) struct Stream {
    session: PooledSession,
    stored: StoredSql,
    is_closed: bool,
    /// The current pipeline closes the stream before any statement has used its state.
    discards_state: bool,
    /// The URL of the current pipeline starts new streams with foreign keys on.
    restores_foreign_keys: bool,
    /// It replaces a stream that no member has any more, and the client has not rolled back yet.
    pub is_lost: bool,
    result_limit: usize,
    /// How many more bytes of results the current response may have.
    result_bytes_left: usize,
    /// For the results of the current response.
    memory: Option<MemoryReservation>,
    /// Keeps the request that has opened the stream counted.
    _request: MemoryReservation,
    denied: Option<String>,
}

/// What the requests of one HTTP request produced.
pub(crate) struct Output {
    pub replies: Vec<Result<Reply, Error>>,
    /// The message of the first statement that exceeded the user's permissions.
    pub denied: Option<String>,
    /// The entries of a cursor that streams. They replace the replies.
    pub streamed: Option<Chunks>,
    /// For the replies and their encoding.
    pub _memory: Option<MemoryReservation>,
}

impl Stream {
    pub fn new(database: &Database, pool: Arc<SessionPool>, suspended: &Suspended, result_limit: usize) -> Stream {
        let mut session = database.session();
        session.set_result_limit(result_limit);
        let mut session = PooledSession::new(session, Some(pool));
        session.resume_with_settings(suspended.counters, suspended.settings);
        let stored = StoredSql::default();
        Stream {
            session,
            stored,
            is_closed: false,
            discards_state: false,
            restores_foreign_keys: true,
            is_lost: false,
            result_limit,
            result_bytes_left: 0,
            memory: None,
            _request: MemoryReservation::new(),
            denied: None,
        }
    }

    /// Switches to the caller's current permissions, unless a transaction is open. Returns whether it did.
    pub fn renew_permissions(&mut self, database: &Database) -> bool {
        let is_autocommit = self.session.is_autocommit();
        if is_autocommit {
            self.session.set_database(database.clone());
        }
        is_autocommit
    }

    pub async fn disable_foreign_keys(&mut self) -> Result<(), Error> {
        self.run_sql("PRAGMA foreign_keys=OFF").await
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// The stream's state, if it fits into a baton.
    pub fn portable(&self) -> Option<Suspended> {
        let (counters, settings) = self.session.suspend_with_settings()?;
        (self.stored.is_empty() && !self.is_lost).then_some(Suspended { counters, settings })
    }

    fn is_autocommit(&self) -> bool {
        self.session.is_autocommit() && !self.is_lost
    }

    /// Runs all requests in order, also after an error. With `may_stream`, they are those of a cursor without a limit.
    pub async fn run(&mut self, requests: Vec<Request>, restores_foreign_keys: bool, may_stream: bool) -> Output {
        let query = if may_stream { self.only_query(&requests) } else { None };
        self.result_bytes_left = self.result_limit;
        self.discards_state = self.closes_unused(&requests);
        self.restores_foreign_keys = restores_foreign_keys;
        let last_use = last_use(&requests, |request| self.has_use(request));
        let mut replies = Vec::with_capacity(requests.len());
        for (index, request) in requests.into_iter().enumerate() {
            // A long pipeline of quick requests would otherwise never yield.
            consume_budget().await;
            let reply = self.reply(request, index < last_use).await;
            replies.push(reply.map_err(|error| self.counted(error)));
        }
        let mut streamed = None;
        if let (Some(query), [Ok(Reply::Batch { result })]) = (query, &mut replies[..])
            && result.is_too_large()
        {
            let encoder = CursorRows { last_insert_rowid: self.session.last_insert_rowid() };
            match Box::pin(self.session.stream_query(query, encoder)).await {
                Ok(entries) => streamed = Some(entries),
                Err(error) => {
                    *result = BatchResult::default();
                    result.push(Some(Err(self.failed(error))));
                }
            }
        }
        Output { replies, denied: self.denied.take(), streamed, _memory: self.memory.take() }
    }

    /// The only step of a cursor, if that is a query outside a transaction, and so can start again as a stream.
    fn only_query(&self, requests: &[Request]) -> Option<Statement> {
        let [Request::Batch(steps)] = requests else { return None };
        let [Step { stmt, .. }] = &steps[..] else { return None };
        let sql = self.stored.text(&stmt.sql).ok()?;
        if !stmt.want_rows || !self.is_autocommit() || !is_one_query(sql) {
            return None;
        }
        Some(Statement { sql: sql.to_owned(), parameters: arguments::bind(sql, stmt).ok()? })
    }

    /// `is_followed` says whether a later request of the pipeline has a statement that could use a pragma.
    async fn reply(&mut self, request: Request, is_followed: bool) -> Result<Reply, Error> {
        if self.is_closed {
            return Err(Error::new(Code::StreamClosed, "an earlier request of this pipeline has closed the stream"));
        }
        Ok(match request {
            Request::Close => {
                self.session.rollback();
                self.is_closed = true;
                Reply::Close
            }
            Request::Execute(stmt) => Reply::Execute { result: self.execute(&stmt, is_followed).await? },
            Request::Batch(steps) => Reply::Batch { result: Box::pin(self.batch(&steps, is_followed)).await? },
            Request::Series(steps) => Reply::Batch { result: Box::pin(self.series(&steps, is_followed)).await? },
            Request::Sequence(sql) => {
                Box::pin(self.sequence(&sql, is_followed)).await?;
                Reply::Sequence
            }
            Request::Describe(sql) => Reply::Describe { result: Box::pin(self.describe(&sql)).await? },
            Request::StoreSql(id, text) => {
                self.stored.insert(id, text)?;
                Reply::StoreSql
            }
            Request::CloseSql(id) => {
                self.stored.remove(id);
                Reply::CloseSql
            }
            Request::GetAutocommit => Reply::GetAutocommit { is_autocommit: self.is_autocommit() },
        })
    }

    async fn execute(&mut self, stmt: &Stmt, is_followed: bool) -> Result<StmtResult, Error> {
        if self.recovers(&stmt.sql)? {
            return Ok(StmtResult::default());
        }
        let (sql, started_at) = (self.stored.text(&stmt.sql)?, Instant::now());
        let parameters = arguments::bind(sql, stmt)?;
        self.check_lasting(sql, is_followed)?;
        let result = self.session.execute(sql, parameters).await.map_err(|error| self.failed(error))?;
        let result = StmtResult::new(result, stmt.want_rows, started_at.elapsed());
        self.spend(result.size(), result.has_changed_rows())?;
        Ok(result)
    }

    async fn sequence(&mut self, sql: &Sql, is_followed: bool) -> Result<(), Error> {
        if self.recovers(sql)? {
            return Ok(());
        }
        let statements = Statement::split(self.stored.text(sql)?, Vec::new());
        let statements = statements.map_err(|error| self.failed(error.into()))?;
        let last_use = last_use(&statements, |statement| is_use(&statement.sql));
        // One at a time, so that their rows do not accumulate.
        for (index, statement) in statements.into_iter().enumerate() {
            consume_budget().await;
            self.check_lasting(&statement.sql, is_followed || index < last_use)?;
            self.run_sql(&statement.sql).await?;
        }
        Ok(())
    }

    async fn run_sql(&mut self, sql: &str) -> Result<(), Error> {
        Box::pin(self.session.execute(sql, Vec::new())).await.map(drop).map_err(|error| self.failed(error))
    }

    async fn describe(&mut self, sql: &Sql) -> Result<DescribeResult, Error> {
        self.check_lost(sql)?;
        let outcome = self.session.describe(self.stored.text(sql)?).await;
        let result = DescribeResult::new(outcome.map_err(|error| self.failed(error))?);
        self.spend(result.size(), false)?;
        Ok(result)
    }

    /// Counts a result against the limit of the response and the memory budget.
    /// A result without columns always fits.
    fn spend(&mut self, bytes: usize, has_written: bool) -> Result<(), Error> {
        let is_committed = has_written && self.session.is_autocommit();
        let error = if is_committed { Error::result_lost } else { Error::too_large };
        let bytes_left = self.result_bytes_left.checked_sub(bytes).ok_or_else(|| error(self.result_limit))?;
        let (memory, copies) = (self.memory.get_or_insert_default(), bytes.saturating_mul(COPIES));
        if has_written {
            memory.grow_after_commit(copies).map_err(|error| match is_committed {
                true => Error::new(Code::ResultLost, error.message()),
                false => Error::new(Code::ResponseTooLarge, RESULT_DROPPED),
            })?;
        } else {
            memory.grow(copies).map_err(|error| Error::over_budget(Code::ResponseTooLarge, &error))?;
        }
        self.result_bytes_left = bytes_left;
        Ok(())
    }

    /// Counts an error against the memory budget. A short step can have a long error that quotes stored SQL.
    fn counted(&mut self, mut error: Error) -> Error {
        let fits = self.memory.get_or_insert_default().grow(COPIES * error.message.len()).is_ok();
        if let Some((end, _)) = error.message.char_indices().nth(SHORT_MESSAGE_CHARS).filter(|_| !fits) {
            error.message = format!("{}…", &error.message[..end]);
        }
        error
    }

    fn failed(&mut self, error: SessionError) -> Error {
        let error = Error::of_session(error, self.result_limit);
        if error.code == Code::Forbidden {
            self.denied.get_or_insert_with(|| error.message.clone());
        }
        error
    }
}

// Stands in for a stream that has expired or was lost with its member.
//
// After an HTTP error, Python's driver would send the same baton forever. So the stream continues like a transaction
// that has timed out: statements fail until the client rolls back.

const LOST: &str = "the stream has lost its transaction and its pragmas, because it was idle for too long, its access \
                    was revoked, or its member stopped (send ROLLBACK to continue)";

impl Stream {
    /// Fails if the stream is lost, unless the statement is `ROLLBACK`.
    fn check_lost(&self, sql: &Sql) -> Result<(), Error> {
        let control = || self.stored.text(sql).ok().and_then(TransactionControl::parse);
        match self.is_lost && control() != Some(TransactionControl::Rollback) {
            true => Err(Error::new(Code::TransactionClosed, LOST)),
            false => Ok(()),
        }
    }

    /// Like [`Stream::check_lost`], and returns whether the statement has made a lost stream usable again.
    fn recovers(&mut self, sql: &Sql) -> Result<bool, Error> {
        self.check_lost(sql).map(|()| std::mem::take(&mut self.is_lost))
    }
}

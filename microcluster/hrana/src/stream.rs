//! A stream: runs the protocol's requests on a database session.

mod arguments;
mod batch;
mod stored_sql;

use microcluster::db::{Database, Session, SessionError, Statement};
use tokio::task::coop::consume_budget;

use crate::baton::Counters;
use crate::error::{Code, Error};
use crate::request::{Request, Sql, Stmt};
use crate::response::{DescribeResult, Reply, StmtResult};
use stored_sql::StoredSql;

pub(crate) struct Stream {
    session: Session,
    stored: StoredSql,
    is_closed: bool,
    result_limit: usize,
    /// How many more bytes of results the current response may have.
    result_bytes_left: usize,
    denied: Option<String>,
}

/// What the requests of one HTTP request produced.
pub(crate) struct Output {
    pub replies: Vec<Result<Reply, Error>>,
    /// The message of the first statement that exceeded the user's permissions.
    pub denied: Option<String>,
}

impl Stream {
    pub fn new(database: &Database, counters: Counters, result_limit: usize) -> Stream {
        let mut session = database.session();
        session.set_result_limit(result_limit);
        session.resume(counters);
        let stored = StoredSql::default();
        Stream { session, stored, is_closed: false, result_limit, result_bytes_left: 0, denied: None }
    }

    /// Switches to the caller's current permissions, unless a transaction is open. Returns whether it did.
    pub fn renew_permissions(&mut self, database: &Database) -> bool {
        let is_autocommit = self.session.is_autocommit();
        if is_autocommit {
            self.session.set_database(database.clone());
        }
        is_autocommit
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// The counters, if they are all that distinguishes this stream from a new one.
    pub fn portable(&self) -> Option<Counters> {
        self.session.suspend().filter(|_| self.stored.is_empty())
    }

    /// Runs all requests in order, also after an error.
    pub async fn run(&mut self, requests: Vec<Request>) -> Output {
        self.result_bytes_left = self.result_limit;
        let mut replies = Vec::with_capacity(requests.len());
        for request in requests {
            // A long pipeline of quick requests would otherwise never yield.
            consume_budget().await;
            replies.push(self.reply(request).await);
        }
        Output { replies, denied: self.denied.take() }
    }

    async fn reply(&mut self, request: Request) -> Result<Reply, Error> {
        if self.is_closed {
            return Err(Error::new(Code::StreamClosed, "an earlier request of this pipeline has closed the stream"));
        }
        Ok(match request {
            Request::Close => {
                self.session.rollback();
                self.is_closed = true;
                Reply::Close
            }
            Request::Execute(stmt) => Reply::Execute { result: self.execute(&stmt).await? },
            Request::Batch(steps) => Reply::Batch { result: Box::pin(self.batch(&steps)).await? },
            Request::Sequence(sql) => {
                Box::pin(self.sequence(&sql)).await?;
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
            Request::GetAutocommit => Reply::GetAutocommit { is_autocommit: self.session.is_autocommit() },
        })
    }

    async fn execute(&mut self, stmt: &Stmt) -> Result<StmtResult, Error> {
        let sql = self.stored.text(&stmt.sql)?;
        let outcome = self.session.execute(sql, arguments::bind(sql, stmt)?).await;
        let result = StmtResult::new(outcome.map_err(|error| self.failed(error))?, stmt.want_rows);
        self.spend(result.size(), result.has_changed_rows() && self.session.is_autocommit())?;
        Ok(result)
    }

    async fn sequence(&mut self, sql: &Sql) -> Result<(), Error> {
        let statements = Statement::split(self.stored.text(sql)?, Vec::new());
        // One at a time, so that their rows do not accumulate.
        for statement in statements.map_err(|error| self.failed(error.into()))? {
            consume_budget().await;
            let outcome = self.session.execute(&statement.sql, ()).await;
            outcome.map_err(|error| self.failed(error))?;
        }
        Ok(())
    }

    async fn describe(&mut self, sql: &Sql) -> Result<DescribeResult, Error> {
        let outcome = self.session.describe(self.stored.text(sql)?).await;
        let result = DescribeResult::new(outcome.map_err(|error| self.failed(error))?);
        self.spend(result.size(), false)?;
        Ok(result)
    }

    /// Counts a result against the limit of the response. A result without columns always fits.
    fn spend(&mut self, bytes: usize, is_committed_write: bool) -> Result<(), Error> {
        let error = if is_committed_write { Error::result_lost } else { Error::too_large };
        self.result_bytes_left = self.result_bytes_left.checked_sub(bytes).ok_or_else(|| error(self.result_limit))?;
        Ok(())
    }

    fn failed(&mut self, error: SessionError) -> Error {
        let error = Error::of_session(error, self.result_limit);
        if error.code == Code::Forbidden {
            self.denied.get_or_insert_with(|| error.message.clone());
        }
        error
    }
}

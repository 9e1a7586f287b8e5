//! Finds the mistakes in an application's SQL that SQLite accepts. Calls only queue their text, and a background task
//! compiles each text once.

use std::collections::HashSet;
use std::hash::BuildHasher;
use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::config::DbConfig;
use tokio::sync::Notify;

use super::Reader;
use crate::entry::Scope;
use crate::state::execution::authorizer::is_cluster_table;
use crate::support::mistakes::warn_once;

/// These bound the work and the memory for an application that generates its SQL.
const SUBJECTS_MAX: usize = 1024;
const SQL_BYTES_MAX: usize = 4096;
const JOB_SQL_BYTES_MAX: usize = 64 << 10;

const DANGLING_KEYS: &str =
    "SELECT child.name, key.\"table\" FROM sqlite_schema child, pragma_foreign_key_list(child.name) key
    WHERE child.type = 'table' AND lower(key.\"table\") NOT IN (SELECT lower(name) FROM sqlite_schema)";

tokio::task_local! {
    static JOB: Option<Arc<WatchingJob>>;
}

/// A job that runs after changes of its tables.
#[derive(Debug, Hash)]
pub struct WatchingJob {
    /// What it is, such as "member job".
    pub kind: &'static str,
    /// The name in warnings.
    pub name: Arc<str>,
    /// The tables that it watches.
    pub tables: Vec<String>,
}

/// What a review checks.
#[derive(Clone, Debug)]
pub(crate) enum Subject {
    ForeignKeys,
    WatchedTable(String),
    Statement(String, Option<Arc<WatchingJob>>),
    /// A table that a job has read on a raw connection.
    ReadTable(String, Arc<WatchingJob>),
}

#[derive(Default)]
pub(crate) struct ReviewQueue {
    /// The hashes of all subjects so far.
    seen: Mutex<HashSet<u64>>,
    waiting: Mutex<Vec<Subject>>,
    added: Notify,
}

impl WatchingJob {
    /// Runs `work`, whose queries should read only the tables that `job` watches.
    pub fn scope<F: Future>(job: Option<Arc<WatchingJob>>, work: F) -> impl Future<Output = F::Output> {
        JOB.scope(job, work)
    }

    /// The same for work on another thread.
    pub(crate) fn sync_scope<T>(job: &Option<Arc<WatchingJob>>, work: impl FnOnce() -> T) -> T {
        if job.is_some() { JOB.sync_scope(job.clone(), work) } else { work() }
    }

    /// The job of the current task.
    pub(crate) fn current() -> Option<Arc<WatchingJob>> {
        JOB.try_with(Clone::clone).ok().flatten()
    }

    /// A job without tables relies on its interval.
    fn misses(&self, table: &str) -> bool {
        !self.tables.is_empty() && !self.tables.iter().any(|watched| watched.eq_ignore_ascii_case(table))
    }
}

impl ReviewQueue {
    pub fn note_statement(&self, scope: Scope, sql: &str, job: Option<Arc<WatchingJob>>) {
        let is_of_interest = || match job {
            Some(_) => sql.len() <= JOB_SQL_BYTES_MAX,
            None => sql.len() <= SQL_BYTES_MAX && sql.contains('"'),
        };
        if scope == Scope::User && is_of_interest() && self.is_new(sql, job.as_deref()) {
            self.push(Subject::Statement(sql.to_owned(), job));
        }
    }

    /// Runs `read`, which uses the raw connection of `reader`, and queues the tables that it reads for `job`.
    pub fn note_reads<T>(&self, reader: &Reader, job: &Arc<WatchingJob>, read: impl FnOnce() -> T) -> T {
        // SQLite names the tables only while it compiles.
        reader.connection.flush_prepared_statement_cache();
        reader.guard.take_touched();
        let result = read();
        for table in reader.guard.take_touched().reads {
            if job.misses(&table) && self.is_new(&table, Some(job)) {
                self.push(Subject::ReadTable(table, Arc::clone(job)));
            }
        }
        result
    }

    pub fn note_watch(&self, scope: Scope, table: &str) {
        // The daemon watches the table of a feed before it creates it.
        if scope == Scope::User && !table.is_empty() && !table.starts_with("feed_") && self.is_new(table, None) {
            self.push(Subject::WatchedTable(table.to_owned()));
        }
    }

    pub fn push(&self, subject: Subject) {
        self.waiting.lock().push(subject);
        self.added.notify_one();
    }

    /// Waits for subjects, and takes them all.
    pub async fn take(&self) -> Vec<Subject> {
        self.added.notified().await;
        std::mem::take(&mut self.waiting.lock())
    }

    fn is_new(&self, text: &str, job: Option<&WatchingJob>) -> bool {
        let mut seen = self.seen.lock();
        let hash = seen.hasher().hash_one((text, job));
        seen.len() < SUBJECTS_MAX && seen.insert(hash)
    }
}

impl Reader {
    /// Logs the subject's mistakes. They are no errors, because each may be intended. The connection is not reused.
    pub(crate) fn review(&self, subject: &Subject) -> rusqlite::Result<()> {
        self.is_customised.set(true);
        match subject {
            Subject::ForeignKeys => self.review_foreign_keys()?,
            Subject::Statement(sql, job) => self.review_statement(sql, job.as_deref())?,
            Subject::ReadTable(table, job) => self.review_read(table, job)?,
            Subject::WatchedTable(table) if self.has_table(table)? => {}
            Subject::WatchedTable(table) => warn_once(format!(
                "the watched table {table:?} does not exist; check its name, or watch the tables behind a view"
            )),
        }
        Ok(())
    }

    fn review_foreign_keys(&self) -> rusqlite::Result<()> {
        self.engine_query(|connection| {
            for key in connection.prepare(DANGLING_KEYS)?.query_map([], |row| <(String, String)>::try_from(row))? {
                let (child, parent) = key?;
                warn_once(format!(
                    "a foreign key of {child:?} refers to {parent:?}, which does not exist, so inserts will fail; add \
                     a migration that creates that table or corrects the key"
                ));
            }
            Ok(())
        })
    }

    fn review_statement(&self, sql: &str, job: Option<&WatchingJob>) -> rusqlite::Result<()> {
        self.as_writer(Scope::User);
        let compile = |allows_quoted_strings| {
            self.connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, allows_quoted_strings)?;
            self.guard.take_touched();
            self.connection.prepare(sql).map(|_| self.guard.take_touched())
        };
        // The call itself has reported a statement that does not compile.
        let Ok(tables) = compile(true) else { return Ok(()) };
        if let Err(rusqlite::Error::SqlInputError { msg, .. }) = compile(false) {
            warn_once(format!("SQLite reads a name in double quotes as a string if no column has it: {msg:.200}"));
        }
        let Some(job) = job.filter(|_| tables.writes.is_empty()) else { return Ok(()) };
        tables.reads.iter().try_for_each(|table| self.review_read(table, job))
    }

    fn review_read(&self, table: &str, job: &WatchingJob) -> rusqlite::Result<()> {
        // A virtual table reads its shadow tables with statements of its own.
        let sql = "SELECT 1 FROM pragma_table_list(?1) WHERE type = 'shadow'";
        let is_shadow = || self.engine_query(|connection| connection.prepare(sql)?.exists([table]));
        if job.misses(table) && !is_cluster_table(table) && self.has_table(table)? && !is_shadow()? {
            warn_once(format!(
                "the {} {} reads {table:?} without watching it, so changes wait for its next run; add the table to \
                 its list, unless that is intended",
                job.kind, job.name
            ));
        }
        Ok(())
    }

    fn has_table(&self, name: &str) -> rusqlite::Result<bool> {
        let sql = "SELECT 1 FROM sqlite_schema WHERE type = 'table' AND name = ?1 COLLATE NOCASE";
        self.engine_query(|connection| connection.prepare(sql)?.exists([name]))
    }
}

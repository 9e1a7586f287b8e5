//! Histories: tables of numbered changes, each read by one task per member.
//!
//! Feeds, cluster events and Kubernetes watches are each a `History`: a table of consecutively numbered changes,
//! written by triggers. The leader trims the table but keeps the newest row, which determines the next number. A row
//! with a NULL time is only a placeholder for that number.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rusqlite::types::ValueRef;
use rusqlite::{Connection, Row};
use tokio::sync::{Notify, Semaphore};

use super::retention::{Kept, shorten};
use super::ring_buffer::{CHANGES_MAX, Head, Ring};
use super::subscriber::{FollowError, Follower};
use crate::db::{AsInternal, Consistency, Counter, Database, Error, Statement, identifier};
use crate::supervisor::{RetryPolicy, Task};
use crate::tasks::panic_message;

/// The maximum number of changes in one read, and its approximate size in bytes.
const PAGE: PageSize = PageSize { changes: 500, bytes: 4 << 20, skips_gaps: true };
/// The same for a follower that is behind what is in memory. Each such follower keeps a page.
const PAGE_BEHIND: PageSize = PageSize { changes: 100, bytes: 64 << 10, skips_gaps: false };
/// Followers that read pages at the same time.
const PAGES_MAX: usize = 4;
/// How many connections the histories that run together may use concurrently. A schema change wakes all histories, and
/// each connection then has to load the new schema.
pub(super) const READERS_MAX: usize = 4;
/// Followers of a history on one member.
const SUBSCRIBERS_MAX: usize = 1 << 16;
/// Pause after a read for each follower that it has woken: about twice as long as it takes to wake one. So many
/// followers take up to a third of a CPU.
const SUBSCRIBER_DELAY: Duration = Duration::from_micros(10);
/// Shorter pauses are left out.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// The names of a history's table and of the columns that it uses.
///
/// A row with a NULL time is not a change but a placeholder that holds the sequence number after [`History::jump`]. All
/// columns except the number must therefore be nullable.
#[derive(Clone, Copy, Debug)]
pub struct Columns<'a> {
    /// The table.
    pub table: &'a str,
    /// The sequence number column, an `INTEGER PRIMARY KEY`. SQLite assigns the next number to each new row.
    pub number: &'a str,
    /// The column with the time of a change, as Unix time in milliseconds.
    pub time: &'a str,
    /// The payload columns.
    pub carried: &'a [&'a str],
}

/// A table of numbered changes, and its subscribers on this member. Cheap to clone.
///
/// The table's owner inserts each change in the same transaction as the write that it describes. The sequence numbers
/// are the same on all members and have no gaps, so a write can store the number of its change in its own row.
///
/// ```
/// use microcluster::changes::{Columns, History, Kept};
/// use microcluster::{Builder, Result, State};
///
/// const SCHEMA: [&str; 1] = ["CREATE TABLE events (number INTEGER PRIMARY KEY, at INTEGER, text TEXT)"];
///
/// fn events() -> History<String> {
///     let columns = Columns { table: "events", number: "number", time: "at", carried: &["text"] };
///     History::new(columns, Kept::default(), |row| row.get("text"))
/// }
///
/// fn application(builder: Builder, events: &History<String>) -> Builder {
///     builder.schema(SCHEMA).history(events)
/// }
///
/// async fn print(events: History<String>, state: State) -> Result<()> {
///     let mut events = events.follow(&state.database()?, None).await?;
///     loop {
///         println!("{}", events.next().await?);
///     }
/// }
/// ```
pub struct History<T>(Arc<HistoryState<T>>);

pub(super) struct HistoryState<T> {
    pub table: String,
    number: String,
    page_sql: String,
    bounds_sql: String,
    pub sizes_sql: String,
    pub removal_sql: String,
    pub kept: Kept,
    decode: Box<Decode<T>>,
    /// Subscribers skip the changes for which this is true.
    is_hidden: OnceLock<fn(&T) -> bool>,
    pub ring: Ring<T>,
    /// Wakes the reader for the first follower.
    wanted: Notify,
    pages: Semaphore,
    pub followers: Arc<Semaphore>,
    /// Changes that were read from the table.
    read: AtomicU64,
}

type Decode<T> = dyn Fn(&Row<'_>) -> rusqlite::Result<T> + Send + Sync;

#[derive(Clone, Copy)]
struct PageSize {
    changes: usize,
    bytes: usize,
    /// Leaves out what is before a gap: followers from there read it from the table, and learn of the gap.
    skips_gaps: bool,
}

/// Changes that follow a number without a gap.
pub(super) struct Page<T> {
    /// The number before the first change. Another one than was asked for if the changes between are gone, or if the
    /// cluster never gave that number.
    pub after: i64,
    /// With their sizes.
    pub changes: Vec<(Arc<T>, usize)>,
    /// There may be more.
    is_full: bool,
}

/// What the reader has done last.
struct Reading {
    /// The number of the last change in memory.
    end: i64,
    /// There may be more.
    is_full: bool,
    /// How many followers it has woken.
    woken: usize,
}

impl<T> Clone for History<T> {
    fn clone(&self) -> Self {
        History(Arc::clone(&self.0))
    }
}

impl<T> fmt::Debug for History<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("History").field("table", &self.0.table).finish_non_exhaustive()
    }
}

impl<T> History<T> {
    pub(super) fn inner(&self) -> &HistoryState<T> {
        &self.0
    }

    /// Makes subscribers skip some changes. Only the first call has an effect.
    pub(super) fn hiding(self, is_hidden: fn(&T) -> bool) -> History<T> {
        self.0.is_hidden.get_or_init(|| is_hidden);
        self
    }

    pub(super) fn hides(&self, change: &T) -> bool {
        self.0.is_hidden.get().is_some_and(|is_hidden| is_hidden(change))
    }
}

impl<T: Send + Sync + 'static> History<T> {
    /// Defines a history. `decode` builds a change from a row with the named columns. If it fails or panics, the
    /// subscribers wait while the read is retried, and `microctl status` reports the error.
    pub fn new(
        columns: Columns<'_>,
        kept: Kept,
        decode: impl Fn(&Row<'_>) -> rusqlite::Result<T> + Send + Sync + 'static,
    ) -> History<T> {
        let (table, number, time) = (identifier(columns.table), identifier(columns.number), identifier(columns.time));
        let carried: Vec<String> = columns.carried.iter().map(|name| identifier(name)).collect();
        let sizes: String = carried.iter().map(|name| format!(" + ifnull(octet_length({name}), 0)")).collect();
        let all: String = carried.iter().map(|name| format!(", {name}")).collect();
        History(Arc::new(HistoryState {
            page_sql: format!("SELECT {number}, {time}{all} FROM {table} WHERE {number} > ?1 ORDER BY {number}"),
            // Two queries, because each alone reads one row.
            bounds_sql: format!(
                "SELECT ifnull((SELECT min({number}) FROM {table}), 0), ifnull((SELECT max({number}) FROM {table}), 0)"
            ),
            sizes_sql: format!(
                "SELECT {number}, ifnull({time}, 0), 16{sizes} FROM {table} WHERE {number} > ?1 ORDER BY {number} LIMIT ?2"
            ),
            removal_sql: format!("DELETE FROM {table} WHERE {number} <= ?1"),
            table: columns.table.to_owned(),
            number: columns.number.to_owned(),
            kept,
            decode: Box::new(decode),
            is_hidden: OnceLock::new(),
            ring: Ring::default(),
            wanted: Notify::new(),
            pages: Semaphore::new(PAGES_MAX),
            followers: Arc::new(Semaphore::new(SUBSCRIBERS_MAX)),
            read: AtomicU64::new(0),
        }))
    }

    /// Assigns topics to each change, for [`History::follow_topics`]. Call this before anything subscribes to the
    /// history.
    #[must_use]
    pub fn with_topics(self, topics: impl Fn(&T) -> Vec<String> + Send + Sync + 'static) -> History<T> {
        self.0.ring.describe_topics(Box::new(topics));
        self
    }

    /// Reads changes for this member's subscribers and, while this member is the leader, enforces the retention limits.
    /// It starts reading with the first subscriber and returns when the database is closed. Subscribers wait until it
    /// runs, so run it once on each member; [`Builder::history`](crate::Builder::history) does that.
    ///
    /// # Errors
    /// [`Error::ShuttingDown`] when the database is closed.
    pub async fn run(&self, database: &Database) -> Result<(), Error> {
        self.run_sharing(database, &Semaphore::new(READERS_MAX), async {}).await
    }

    /// Like [`History::run`], with a permit of `readers` for each read. Retention waits for `trims_after`.
    pub(super) async fn run_sharing(
        &self,
        database: &Database,
        readers: &Semaphore,
        trims_after: impl Future<Output = ()>,
    ) -> Result<(), Error> {
        self.0.ring.open();
        let _closing = Closing(&self.0.ring);
        let (supervisor, table) = (database.internal().supervisor(), &self.0.table);
        let reader = supervisor.restarting(&format!("history {table}"), &self.0, |history, task| async move {
            history.read_changes(database, readers, &task).await.ok();
        });
        let retention = supervisor.restarting(&format!("retention {table}"), &self.0, |history, task| async move {
            shorten(&history, database, readers, &task).await.ok();
        });
        tokio::select! {
            () = reader => {}
            () = async { trims_after.await; retention.await } => {}
        }
        Err(Error::ShuttingDown)
    }

    /// Subscribes to the changes after a sequence number or, with `None`, to all changes after this call.
    ///
    /// # Errors
    /// [`FollowError::TooLate`] or [`FollowError::NeverGiven`] if the history cannot resume from that number.
    #[doc(alias = "subscribe")]
    pub async fn follow(&self, database: &Database, after: Option<i64>) -> Result<Follower<T>, FollowError> {
        self.begin(database, after, None).await
    }

    /// Subscribes only to changes with one of these topics. Other changes cost the subscriber nothing, so a member can
    /// have thousands of such subscribers. [`History::with_topics`] defines the topics.
    ///
    /// # Errors
    /// Same as [`History::follow`].
    #[doc(alias = "subscribe_topics")]
    pub async fn follow_topics(
        &self,
        database: &Database,
        after: Option<i64>,
        topics: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Follower<T>, FollowError> {
        self.begin(database, after, Some(topics.into_iter().map(Into::into).collect())).await
    }

    async fn begin(
        &self,
        database: &Database,
        after: Option<i64>,
        topics: Option<Vec<String>>,
    ) -> Result<Follower<T>, FollowError> {
        self.0.wanted.notify_one();
        let after = match after {
            Some(after) => after,
            None => {
                database.linearize().await?;
                self.newest(database).await?
            }
        };
        Follower::begin(self.clone(), database.clone(), after, topics).await
    }

    /// Returns the number of the newest change in the local replica, or 0 if there is none.
    ///
    /// # Errors
    /// Same as [`Database::read`].
    pub async fn newest(&self, database: &Database) -> Result<i64, Error> {
        self.0.bounds(database).await.map(|(_, newest)| newest)
    }

    /// Advances the sequence, so that the next change gets a number above `least`. Subscribers at an earlier number are
    /// told to read the data again. A cluster restored from an older backup needs this, because it would otherwise
    /// reuse numbers.
    ///
    /// # Errors
    /// Same as [`Database::execute`].
    #[doc(alias = "advance")]
    pub async fn jump(&self, database: &Database, least: i64) -> Result<(), Error> {
        let Statement { sql, parameters } = self.jump_statement(least);
        database.execute(&sql, parameters).await.map(|_| ())
    }

    /// Returns the statement that [`History::jump`] runs, for use in a larger transaction.
    #[must_use]
    pub fn jump_statement(&self, least: i64) -> Statement {
        let (table, number) = (identifier(&self.0.table), identifier(&self.0.number));
        let sql = format!("INSERT INTO {table} ({number}) SELECT max(?1, ifnull(max({number}), 0) + 1) FROM {table}");
        Statement::new(sql).bind(least)
    }

    /// Returns this history's sequence, for [`Builder::counter`](crate::Builder::counter). In a disaster
    /// recovery it jumps to the Unix time in microseconds, so its numbers need 53 bits.
    pub fn counter(&self) -> Counter {
        let (table, number) = (identifier(&self.0.table), identifier(&self.0.number));
        let counter = Counter::new(format!("SELECT max({number}) FROM {table}"), [self.jump_statement(0).sql]);
        counter.into_internal().following_time(true)
    }

    /// Returns how many changes this member has read from the table for all its subscribers combined.
    #[must_use]
    pub fn changes_read(&self) -> u64 {
        self.0.read.load(Ordering::Relaxed)
    }

    /// Returns the number of subscribers on this member.
    #[doc(alias = "subscribers")]
    #[must_use]
    pub fn followers(&self) -> usize {
        SUBSCRIBERS_MAX - self.0.followers.available_permits()
    }

    /// Changes for a follower that is behind what is in memory.
    pub(super) async fn page_behind(&self, database: &Database, after: i64) -> Result<Page<T>, Error> {
        with_permit(&self.0.pages, self.0.page(database, after, PAGE_BEHIND)).await
    }
}

impl<T: Send + Sync + 'static> HistoryState<T> {
    async fn read_changes(
        self: &Arc<Self>,
        database: &Database,
        readers: &Semaphore,
        task: &Task,
    ) -> Result<(), Error> {
        // After a restart, the subscribers are already there.
        if self.ring.head() == Head::Unknown && self.followers.available_permits() == SUBSCRIBERS_MAX {
            self.wanted.notified().await;
        }
        task.set_policy(RetryPolicy { warn_after: Duration::ZERO, ..RetryPolicy::DEFAULT });
        // Before the first read, so that no write is missed between the two.
        let mut watch = database.internal().watch_unchecked([&self.table]);
        let mut after = None;
        loop {
            match with_permit(readers, self.read_page(database, after)).await {
                Ok(Reading { end, is_full, woken }) => {
                    task.succeeded();
                    after = Some(end);
                    let pause = SUBSCRIBER_DELAY * u32::try_from(woken).unwrap_or(u32::MAX);
                    if pause >= PAUSE_MIN {
                        tokio::time::sleep(pause).await;
                    }
                    if !is_full {
                        watch.changed().await?;
                    }
                }
                Err(Error::ShuttingDown) => return Err(Error::ShuttingDown),
                Err(error) => {
                    task.failed(&error.to_string());
                    task.retry_due().await;
                }
            }
        }
    }

    /// Reads the next changes into memory.
    async fn read_page(self: &Arc<Self>, database: &Database, after: Option<i64>) -> Result<Reading, Error> {
        let position = match after {
            Some(after) => after,
            None => {
                // Followers that come back after a restart of this member find the newest changes in memory.
                let (oldest, newest) = self.bounds(database).await?;
                // An empty table has the bounds 0, and its first change gets the number 1.
                let begin = newest.saturating_sub(CHANGES_MAX as i64).max(oldest.saturating_sub(1)).max(0);
                self.ring.restart(begin);
                begin
            }
        };
        let page = self.page(database, position, PAGE).await?;
        if page.after != position {
            if after.is_some() {
                tracing::info!(table = self.table, from = position, to = page.after, "change sequence numbers jumped");
            }
            self.ring.restart(page.after);
        }
        let end = page.after + page.changes.len() as i64;
        let woken = if page.changes.is_empty() { 0 } else { self.ring.extend(page.changes) };
        Ok(Reading { end, is_full: page.is_full, woken })
    }

    /// The lowest and the highest number.
    async fn bounds(&self, database: &Database) -> Result<(i64, i64), Error> {
        let bounds = |row: &Row<'_>| Ok((row.get(0)?, row.get(1)?));
        Ok(database.query_row(Consistency::Local, &self.bounds_sql, (), bounds).await?.unwrap_or((0, 0)))
    }

    async fn page(self: &Arc<Self>, database: &Database, after: i64, size: PageSize) -> Result<Page<T>, Error> {
        let history = Arc::clone(self);
        let page =
            database.read(Consistency::Local, move |connection| history.read_from(connection, after, size)).await?;
        self.read.fetch_add(page.changes.len() as u64, Ordering::Relaxed);
        Ok(page)
    }

    /// Turns a panic of the application's decoder into an error.
    fn decode_row(&self, number: i64, row: &Row<'_>) -> rusqlite::Result<T> {
        catch_unwind(AssertUnwindSafe(|| (self.decode)(row))).unwrap_or_else(|panic| {
            let message = format!("the decoder panicked at change {number}: {}", panic_message(&*panic));
            Err(rusqlite::Error::UserFunctionError(message.into()))
        })
    }

    fn read_from(&self, connection: &Connection, start: i64, size: PageSize) -> rusqlite::Result<Page<T>> {
        let newest: i64 = connection.prepare_cached(&self.bounds_sql)?.query_row([], |row| row.get(1))?;
        let mut page = Page { after: start.min(newest), changes: Vec::new(), is_full: false };
        let mut bytes = 0;
        let mut statement = connection.prepare_cached(&self.page_sql)?;
        let mut rows = statement.query([page.after])?;
        while let Some(row) = rows.next()? {
            let number: i64 = row.get(0)?;
            let is_change = row.get_ref(1)? != ValueRef::Null;
            let expected = page.after + page.changes.len() as i64 + 1;
            if !is_change || number != expected {
                if size.skips_gaps {
                    page.changes.clear();
                } else if !page.changes.is_empty() {
                    // The next page begins behind the gap.
                    page.is_full = true;
                    break;
                }
                page.after = if is_change { number - 1 } else { number };
            }
            if is_change {
                let length = row_bytes(row)?;
                bytes += length;
                page.changes.push((Arc::new(self.decode_row(number, row)?), length));
            }
            if page.changes.len() >= size.changes || bytes >= size.bytes {
                page.is_full = true;
                break;
            }
        }
        Ok(page)
    }
}

/// Runs `read` while it holds one of the `permits`.
pub(super) async fn with_permit<T>(
    permits: &Semaphore,
    read: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    // The semaphore is never closed.
    let _permit = permits.acquire().await.map_err(|_| Error::ShuttingDown)?;
    read.await
}

/// About how many bytes a row takes.
fn row_bytes(row: &Row<'_>) -> rusqlite::Result<usize> {
    let mut bytes = 64;
    for at in 0..row.as_ref().column_count() {
        bytes += match row.get_ref(at)? {
            ValueRef::Text(value) | ValueRef::Blob(value) => value.len(),
            _ => 8,
        };
    }
    Ok(bytes)
}

/// Notifies the subscribers when the reader stops, for whatever reason.
struct Closing<'a, T>(&'a Ring<T>);

impl<T> Drop for Closing<'_, T> {
    fn drop(&mut self) {
        self.0.close();
    }
}

//! Change feeds: histories that triggers fill with every change to a set of application tables.

mod schema_index;
mod selection;
mod table;
#[cfg(test)]
mod tests;
mod trigger_plan;
mod triggers;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use microcluster_client::{Change, ChangeKind};
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Row};
use serde_json::value::RawValue;

use super::history::{Columns, History};
use super::retention::Kept;
use crate::application::Application;
use crate::db::{self, AsInternal, Consistency, Counter, Database, Level, SchemaCheck, SchemaUpdate, Statement};
use crate::error::Error;
use crate::membership::tables::empty_schema::schema_alone;
use crate::membership::upgrade::{Script, Triggers};
use crate::mistakes::warn_once;
use crate::module::Module;
use schema_index::SchemaIndex;
use selection::Selection;
use trigger_plan::{check_tables, plan};
use triggers::Form;

/// The most bytes of a feed's name.
const NAME_BYTES_MAX: usize = 40;
/// The last millisecond of the year 9999, in milliseconds since 1970.
const YEAR_9999_MS: i64 = 253_402_300_799_999;
/// How many times a plan is recomputed because the schema changed in the meantime.
const ATTEMPTS_MAX: usize = 10;

/// The tables and retention limits of a change feed, for [`Builder::feed`](crate::Builder::feed).
///
/// ```
/// use std::time::Duration;
///
/// use microcluster::Feed;
/// use microcluster::changes::Kept;
///
/// let hour = Kept { age: Duration::from_hours(1), ..Kept::default() };
/// let daemon = microcluster::Daemon::builder("/var/lib/myapp")
///     .feed("inventory", ["hosts", "racks"])
///     .feed("jobs", Feed::of(["jobs"]).kept(hour));
/// # let _ = daemon;
/// ```
#[doc(alias("cdc", "ChangeFeed"))]
#[derive(Clone, Debug)]
#[must_use]
pub struct Feed {
    tables: Vec<String>,
    selection: Selection,
    kept: Kept,
}

impl Feed {
    /// Creates a feed of these tables.
    pub fn of<S: Into<String>>(tables: impl IntoIterator<Item = S>) -> Feed {
        Feed {
            tables: tables.into_iter().map(Into::into).collect(),
            selection: Selection::default(),
            kept: Kept::default(),
        }
    }

    /// Names the columns of `table` that subscribers receive, including its primary key. Without this, they receive all
    /// columns, also those that a later migration adds.
    ///
    /// It also applies to retained changes. The feed's own table still stores whole rows. The daemon does not start if
    /// a name is wrong; with a function migration, it can only warn of that once the schema exists.
    ///
    /// ```
    /// let feed = microcluster::Feed::of(["users", "posts"]).columns("users", ["id", "name"]);
    /// ```
    pub fn columns<S: Into<String>>(mut self, table: &str, columns: impl IntoIterator<Item = S>) -> Feed {
        self.selection.add(table, columns.into_iter().map(Into::into));
        self
    }

    /// Sets the retention limits. See [`Kept`] for the defaults.
    #[doc(alias = "retention")]
    pub fn kept(self, kept: Kept) -> Feed {
        Feed { kept, ..self }
    }

    fn history(&self, name: &str) -> History<FeedChange> {
        let columns = Columns {
            table: &format!("feed_{name}"),
            number: "number",
            time: "at",
            carried: &["kind", "table_name", "key", "row"],
        };
        let Feed { tables, selection, kept } = self.clone();
        let history = History::new(columns, kept, move |row| {
            let mut read = FeedChange::read(row)?;
            read.is_hidden = !tables.iter().any(|table| table.eq_ignore_ascii_case(&read.change.table));
            selection.apply(&mut read.change);
            Ok(read)
        });
        history.hiding(|change| change.is_hidden)
    }
}

impl<S: Into<String>, const N: usize> From<[S; N]> for Feed {
    fn from(tables: [S; N]) -> Feed {
        Feed::of(tables)
    }
}

impl<S: Into<String>> From<Vec<S>> for Feed {
    fn from(tables: Vec<S>) -> Feed {
        Feed::of(tables)
    }
}

/// Returns the SQL that creates a feed's change table, for a schema migration that populates it. This lets an
/// application that kept changes in its own table preserve their sequence numbers.
///
/// The table's name is `feed_` followed by the feed's name. Its columns are `number`, `at` (Unix time in milliseconds),
/// `kind` (`put` or `delete`), `table_name` (one of the feed's tables), `key` (JSON) and `row` (a JSON object).
///
/// ```
/// use microcluster::changes::feed_table;
///
/// let update = format!(
///     "{};
///      INSERT INTO feed_notes SELECT id, 0, 'put', 'notes', json_quote(name), json_object('name', name) FROM changes;
///      DROP TABLE changes",
///     feed_table("notes")
/// );
/// ```
#[must_use]
pub fn feed_table(feed: &str) -> String {
    trigger_plan::changes_table(feed)
}

/// A [`Change`] in a feed. One copy is shared by all subscribers.
#[derive(Debug)]
pub struct FeedChange {
    change: Change,
    /// Its table has left the feed, or has been renamed. Triggers stay until a migration, and changes even longer.
    is_hidden: bool,
    event: OnceLock<Bytes>,
}

impl Deref for FeedChange {
    type Target = Change;

    fn deref(&self) -> &Change {
        &self.change
    }
}

impl FeedChange {
    /// The change as a server-sent event, written once for all followers.
    pub(crate) fn event(&self) -> Bytes {
        let write = || {
            // Numbers and texts always have a JSON form.
            let json = serde_json::to_string(&self.change).unwrap_or_default();
            // Without spare capacity, because the ring buffer keeps it.
            format!("id: {}\ndata: {json}\n\n", self.number).into_bytes().into_boxed_slice().into()
        };
        self.event.get_or_init(write).clone()
    }

    fn read(row: &Row<'_>) -> rusqlite::Result<FeedChange> {
        // An application can store a text that is not UTF-8.
        let text = |column: &str| {
            Ok::<_, rusqlite::Error>(match row.get_ref(column)? {
                ValueRef::Text(text) => Some(String::from_utf8_lossy(text).into_owned()),
                _ => None,
            })
        };
        let json =
            |column: &str| Ok::<_, rusqlite::Error>(text(column)?.and_then(|text| RawValue::from_string(text).ok()));
        // SQL of a user can store any number.
        let at_ms = row.get::<_, i64>("at")?.clamp(0, YEAR_9999_MS).unsigned_abs();
        let at = SystemTime::UNIX_EPOCH + Duration::from_millis(at_ms);
        let kind = if text("kind")?.as_deref() == Some("delete") { ChangeKind::Delete } else { ChangeKind::Put };
        let key = json("key")?.unwrap_or_else(|| RawValue::NULL.to_owned());
        let mut change = Change::new(row.get("number")?, at.into(), kind, text("table_name")?.unwrap_or_default(), key);
        change.row = json("row")?;
        Ok(FeedChange { change, is_hidden: false, event: OnceLock::new() })
    }
}

/// # Change feeds
impl Module {
    /// Adds a change feed, like [`Builder::feed`](crate::Builder::feed). Feed names must be unique within a daemon.
    pub fn feed(self, name: impl Into<String>, feed: impl Into<Feed>) -> Module {
        self.declare(NamedFeed(name.into(), feed.into()))
    }
}

#[derive(Clone)]
struct NamedFeed(String, Feed);

/// The feeds of a daemon, by name.
#[derive(Debug)]
pub(crate) struct Feeds(BTreeMap<String, Feed>);

impl Feeds {
    pub fn declared(application: &Application) -> Result<Feeds, String> {
        let feeds: Vec<_> = application.declared().into_iter().map(|NamedFeed(name, feed)| (name, feed)).collect();
        // In the order in which a new cluster applies them.
        let migrations = application.root.schema.iter().chain(application.module_schemas.values().flatten());
        Feeds::check(&feeds, &migrations.cloned().collect::<Vec<_>>())?;
        Ok(Feeds(feeds.into_iter().collect()))
    }

    /// Checks the feeds of an application before anything is opened. Their tables are checked too, if the schema is SQL
    /// alone.
    fn check(feeds: &[(String, Feed)], schema: &[SchemaUpdate]) -> Result<(), String> {
        let mut names = BTreeSet::new();
        for (name, feed) in feeds {
            let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
            if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.bytes().all(is_allowed) {
                return Err(format!(
                    "{name:?} is not a valid feed name: use 1 to {NAME_BYTES_MAX} lowercase letters, digits and \
                     underscores"
                ));
            }
            if !names.insert(name) {
                return Err(format!("there are two feeds named {name}"));
            }
            if feed.tables.is_empty() {
                return Err(format!("the feed {name} has no tables"));
            }
            feed.selection.check_tables(&feed.tables).map_err(|source| invalid_columns(name, &source))?;
        }
        let Some(connection) = (!feeds.is_empty()).then(|| schema_alone(schema)).flatten() else { return Ok(()) };
        let tables: Vec<_> = feeds.iter().map(|(name, feed)| (name.clone(), feed.tables.clone())).collect();
        check_tables(&connection, &tables)?;
        feeds.iter().try_for_each(|(name, feed)| {
            feed.selection.check_columns(&connection).map_err(|e| invalid_columns(name, &e))
        })
    }

    /// A new history for each feed.
    pub fn histories(&self) -> BTreeMap<String, History<FeedChange>> {
        self.0.iter().map(|(name, feed)| (name.clone(), feed.history(name))).collect()
    }

    /// The numbers of all feeds.
    pub fn counters(&self) -> Vec<Counter> {
        let histories = self.histories().into_iter();
        histories.map(|(name, history)| history.counter().into_internal().in_table(feed_table(&name))).collect()
    }

    /// The names of the tables with the changes, in lower case.
    pub fn tables(&self) -> Vec<String> {
        self.0.keys().map(|name| triggers::Names::new(name).changes.to_ascii_lowercase()).collect()
    }

    /// Makes `database` reject a client's schema change after which a feed could not follow its tables.
    pub fn protect(&self, database: &Database) {
        if self.0.is_empty() {
            return;
        }
        let feeds: Vec<_> = self.0.iter().map(|(name, feed)| (name.clone(), feed.tables.clone())).collect();
        let check: SchemaCheck = Arc::new(move |connection| {
            let error = check_tables(connection, &feeds).err()?;
            Some(format!("after this change, {error}. Make a change that it can follow, in one request"))
        });
        database.internal().set_schema_check(check);
    }

    /// Warns of selected columns that do not exist. This covers the schemas that [`Feeds::check`] cannot build.
    async fn warn_of_invalid_columns(&self, database: &Database) -> Result<(), db::Error> {
        let feeds: Vec<_> = self.0.iter().map(|(name, feed)| (name.clone(), feed.selection.clone())).collect();
        let check = move |connection: &Connection| {
            for (name, selection) in feeds {
                if let Err(source) = selection.check_columns(connection) {
                    warn_once(invalid_columns(&name, &source));
                }
            }
            Ok(())
        };
        database.read(Consistency::Local, check).await
    }

    /// Whether this replica has the table of a feed. A feed of a new release gets it with the upgrade.
    pub async fn has_table(database: &Database, feed: &str) -> Result<bool, db::Error> {
        let sql = "SELECT 1 FROM sqlite_schema WHERE name = 'feed_' || ?1";
        Ok(database.query_row(Consistency::Local, sql, (feed,), |_| Ok(())).await?.is_some())
    }

    async fn missing(&self, database: &Database, cluster: &Level) -> Result<Vec<String>, db::Error> {
        let plans = database.read(Consistency::Local, self.plans(cluster)).await?;
        plans.map_err(|reason| Error::internal(reason).into())
    }

    /// Finds the statements that a database lacks.
    fn plans(&self, cluster: &Level) -> impl FnOnce(&Connection) -> rusqlite::Result<Plans> + Send + use<> {
        let (schema, form) = (cluster.updates(), Form::of(cluster));
        let feeds: Vec<_> = self.0.iter().map(|(name, feed)| (name.clone(), feed.tables.clone())).collect();
        move |connection| {
            let names: Vec<&str> = feeds.iter().map(|(name, _)| &**name).collect();
            let ended = trigger_plan::end_others(connection, &names, schema)?;
            let index = SchemaIndex::read(connection)?;
            let plans = feeds.iter().map(|(name, tables)| plan(&index, name, tables, schema, form));
            Ok(plans.chain([Ok(ended)]).filter_map(Result::transpose).collect())
        }
    }
}

impl Triggers for Feeds {
    fn are_made<'a>(&'a self, database: &'a Database, cluster: &'a Level) -> BoxFuture<'a, Result<bool, db::Error>> {
        Box::pin(async move { Ok(self.missing(database, cluster).await?.is_empty()) })
    }

    fn make<'a>(&'a self, database: &'a Database, cluster: &'a Level) -> BoxFuture<'a, Result<(), db::Error>> {
        Box::pin(async move {
            for _ in 0..ATTEMPTS_MAX {
                let missing = self.missing(database, cluster).await?;
                if missing.is_empty() {
                    return self.warn_of_invalid_columns(database).await;
                }
                for text in missing {
                    match database.execute_batch(&text).await {
                        // Another member was faster, or this replica is behind.
                        Err(db::Error::Constraint { .. }) => {}
                        made => made?,
                    }
                }
                // The next look sees all of that.
                database.linearize().await?;
            }
            Err(db::Error::Conflict { attempts: ATTEMPTS_MAX as u32 })
        })
    }

    fn changes_form(&self, from: &Level, to: &Level) -> bool {
        !self.0.is_empty() && Form::of(from) != Form::of(to)
    }

    fn triggers_after<'a>(&'a self, database: &'a Database, texts: Vec<String>, cluster: &'a Level) -> Script<'a> {
        Box::pin(async move {
            let parts = texts.into_iter().map(Statement::new).collect();
            let Some(Ok(Ok(plans))) = database.internal().try_on_schema(parts, self.plans(cluster)).await? else {
                return Ok(None);
            };
            Ok((!plans.is_empty()).then(|| plans.join(";\n")))
        })
    }

    fn removal_of_triggers<'a>(&'a self, database: &'a Database, error: &'a db::Error) -> Script<'a> {
        Box::pin(async move {
            let Some(prefix) = triggers_in_the_way(error) else { return Ok(None) };
            let sql = "SELECT 'DROP TRIGGER IF EXISTS \"' || replace(name, '\"', '\"\"') || '\";' FROM sqlite_schema
                       WHERE type = 'trigger' AND substr(name, 1, length(?1)) = ?1";
            let removals = database.query(Consistency::Local, sql, (prefix,), |row| row.get::<_, String>(0)).await?;
            Ok((!removals.is_empty()).then(|| removals.concat()))
        })
    }
}

type Plans = Result<Vec<String>, String>;

/// What the names of the triggers begin with that are in the way.
fn triggers_in_the_way(error: &db::Error) -> Option<String> {
    let db::Error::Sql { message } = error else { return None };
    let (name, _) = message.split_once("error in trigger ")?.1.split_once(" after drop column")?;
    let (table, _) = name.rsplit_once(':')?;
    (name.starts_with("feed_") && table.contains(':')).then(|| format!("{table}:"))
}

fn invalid_columns(name: &str, source: &str) -> String {
    format!("the columns of the feed {name} are invalid: {source}")
}

//! Replacements for SQLite's date functions in clusters below [`Rules::WorkLimits`]. Their results must never change,
//! because the entries of that time are replayed with them.
//!
//! [`Rules::WorkLimits`]: crate::state::Rules::WorkLimits

use std::cell::OnceCell;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, Error, ErrorCode, OpenFlags, Result};

use crate::entry::Borrowed;
use crate::state::execution::determinism::{Environment, bound_values, is_local};

/// Not marked deterministic, so that no index or generated column can depend on the time.
const CHANGING: FunctionFlags = FunctionFlags::SQLITE_UTF8.union(FunctionFlags::SQLITE_INNOCUOUS);

/// The names of the functions, how many arguments they take, the function of SQLite that they call, and which argument
/// is a time.
const FUNCTIONS: [(&str, i32, &str, usize); 11] = [
    ("date", -1, "date", 0),
    ("time", -1, "time", 0),
    ("datetime", -1, "datetime", 0),
    ("julianday", -1, "julianday", 0),
    // In place of that for checks.
    ("julianday", 0, "julianday", 0),
    ("unixepoch", -1, "unixepoch", 0),
    ("strftime", -1, "strftime", 1),
    ("timediff", 2, "timediff", 0),
    ("current_date", 0, "date", 0),
    ("current_time", 0, "time", 0),
    ("current_timestamp", 0, "datetime", 0),
];

/// The end of SQLite's calendar.
const YEAR_10000_MS: i64 = 253_402_300_800_000;

/// Replaces all date functions of `connection`.
pub(crate) fn install(connection: &Connection, environment: &Arc<Environment>) -> Result<()> {
    // SQLite's own date functions compute the results on a separate connection, with 'now' replaced.
    let calendar = Connection::open_in_memory()?;
    bound_values(&calendar)?;
    let calendar = Arc::new(Mutex::new(calendar));
    for (name, arguments, call, first_time) in FUNCTIONS {
        let shared = Arc::clone(environment);
        let calendar = Arc::clone(&calendar);
        connection.create_scalar_function(name, arguments, CHANGING, move |context| {
            date_function(&shared, &calendar, call, first_time, context)
        })?;
    }
    Ok(())
}

/// Whether SQLite can read the schema of the file with the functions of [`install`]. It cannot if the schema uses date
/// functions in an index or a generated column. Only a restore of an earlier version can have brought such a schema
/// into a cluster below [`Rules::WorkLimits`], and no member of that version can read it. So all members agree on this.
///
/// [`Rules::WorkLimits`]: crate::state::Rules::WorkLimits
pub(crate) fn can_read_schema(path: &Path) -> Result<bool> {
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let other = crate::state::work_unit::vfs::open(path, flags, None)?;
    install(&other, &Arc::default())?;
    match other.prepare("SELECT 1 FROM sqlite_schema") {
        Ok(_) => Ok(true),
        // SQLite reports an expression that it does not allow as a corrupt schema.
        Err(error) if error.sqlite_error_code() == Some(ErrorCode::DatabaseCorrupt) => Ok(false),
        Err(error) => Err(error),
    }
}

impl Environment {
    /// What SQLite returns for `unixepoch()`, or to `unixepoch('subsec')`. Triggers call these for each row that they
    /// note. `None` for a time that SQLite's calendar does not have.
    fn unix_epoch(&self, is_subsecond: bool) -> Option<Value> {
        let time_ms = self.time_ms();
        (0..YEAR_10000_MS).contains(&time_ms).then(|| match is_subsecond {
            true => Value::Real(time_ms as f64 / 1_000.0),
            false => Value::Integer(time_ms / 1_000),
        })
    }

    fn now(&self) -> String {
        let time = time::OffsetDateTime::from_unix_timestamp_nanos(i128::from(self.time_ms()) * 1_000_000)
            .unwrap_or(time::OffsetDateTime::UNIX_EPOCH);
        format!(
            "{:04}-{:02}-{:02} {:02}:{:02}:{:02}.{:03}",
            time.year(),
            u8::from(time.month()),
            time.day(),
            time.hour(),
            time.minute(),
            time.second(),
            time.millisecond()
        )
    }
}

/// Calls SQLite's `call` with the request's time in place of the current one.
fn date_function(
    environment: &Environment,
    calendar: &Mutex<Connection>,
    call: &str,
    first_time: usize,
    context: &Context<'_>,
) -> Result<Value> {
    let is_subsecond_now = || context.len() == 1 && text_of(context.get_raw(0)).is_some_and(is_subsecond);
    if call == "unixepoch"
        && (context.is_empty() || is_subsecond_now())
        && let Some(time) = environment.unix_epoch(!context.is_empty())
    {
        return Ok(time);
    }
    let now = OnceCell::new();
    let now = || Borrowed(ValueRef::from(now.get_or_init(|| Value::from(environment.now()))));
    let mut arguments = Vec::with_capacity(context.len() + 1);
    for index in 0..context.len() {
        let value = context.get_raw(index);
        match text_of(value) {
            Some(text) if is_local(text) => {
                return Err(refused("the modifiers 'localtime' and 'utc': time zones differ between members"));
            }
            Some(text) if text.eq_ignore_ascii_case("now") => arguments.push(now()),
            // Both arguments of `timediff` are times, and it has no modifiers.
            Some(text) if call == "timediff" && is_subsecond(text) => arguments.push(now()),
            Some(text) if index == first_time && is_subsecond(text) => {
                arguments.push(now());
                arguments.push(Borrowed(value));
            }
            _ => arguments.push(Borrowed(value)),
        }
    }
    if arguments.len() == first_time {
        arguments.push(now());
    }
    let marks = vec!["?"; arguments.len()].join(",");
    let calendar = calendar.lock();
    let mut statement = calendar.prepare_cached(&format!("SELECT {call}({marks})"))?;
    statement.query_row(rusqlite::params_from_iter(arguments), |row| row.get(0))
}

/// The argument as SQLite's date functions read it: a text or a blob, up to its first NUL.
fn text_of(value: ValueRef<'_>) -> Option<&str> {
    let (ValueRef::Text(bytes) | ValueRef::Blob(bytes)) = value else { return None };
    let bytes = bytes.split(|byte| *byte == 0).next().unwrap_or_default();
    std::str::from_utf8(bytes).ok().map(str::trim)
}

fn is_subsecond(text: &str) -> bool {
    text.eq_ignore_ascii_case("subsec") || text.eq_ignore_ascii_case("subsecond")
}

fn refused(what: &str) -> Error {
    Error::UserFunctionError(format!("not allowed in a replicated write: {what}").into())
}

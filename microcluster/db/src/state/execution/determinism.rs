//! Makes SQL deterministic, so that every member stores the same bytes: `random()` and the date and time functions use
//! the seed and the time of the request, and a write may use only what is on the allow-list or declared.
//!
//! Only a write's first run checks the allow-list of functions and collations, so old entries replay unchanged, and the
//! list can change without a cluster level.
//!
//! A request has a 256-bit key, and each of its writes reads its own stream of ChaCha20. A transaction numbers the
//! streams by attempt and logs the numbers, so a write that failed or was undone does not pass its values on. Its
//! queries do not use the key. Whoever can read the Raft log or its backup can compute the values.
//!
//! Temporary objects and settings end with their request, so a member that has just started has the same connection
//! state as the others.
//!
//! The allow-list has SQLite's core, date, math, aggregate, window and JSON functions, the collations `BINARY`,
//! `NOCASE` and `RTRIM`, `json_each` and `json_tree` with their `jsonb` forms, and FTS5 with its four tokenizers,
//! `fts5vocab`, `highlight()` and `snippet()`. It omits `fts5_locale()`, whose result contains random bytes, and
//! `fts3_tokenizer()`, `sqlite_log()` and the helper functions of FTS3, FTS5 and R*Tree, which belong to unsupported
//! features.
//!
//! In a write, `sqlite_schema.rootpage` reads as NULL, because it differs between members. In a CHECK constraint,
//! `date('now')` is stored as `date(julianday())`. Planner statistics are replicated, because the query plan can
//! determine row order.

pub(crate) mod allow_list;
mod check_constraints;
pub(crate) mod clock;
mod declarations;
mod hazard_detection;
mod inventory;
mod known_answers;
pub(crate) mod math;
mod mentions;
mod missing_declarations;
mod random;
mod read_names;
mod registrations;
mod string_functions;
#[cfg(test)]
mod tests;
mod unlisted_use;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use parking_lot::Mutex;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::limits::Limit;
use rusqlite::{Connection, Error, Result, ffi};

use super::replay::step_limits::StepCounter;
use super::replay::{Rules, date_functions};
use crate::entry::{PATTERN_BYTES_MAX, Seed, VALUE_BYTES_MAX};
use random::Random;

pub(crate) use check_constraints::{add_clock_to_checks, with_clock_in_checks};
pub use declarations::{Arities, Declaration, Declarations};
pub(crate) use hazard_detection::Hazard;
pub(in crate::state) use hazard_detection::{LARGE_ROWID, Suspects, check_rowids};
pub(crate) use missing_declarations::MissingDeclarations;
pub use missing_declarations::SchemaObject;
pub(crate) use read_names::{Reach, ReadNames};
pub use registrations::{declare_deterministic, declared_names, register_functions};
pub(crate) use registrations::{install_declared, install_for_reads};
pub(in crate::state) use string_functions::{Bound, Deadline, install as install_texts};
pub(crate) use unlisted_use::{UnlistedUse, lacks_read_name, unknown_name};

/// SQLite's date functions, which take modifiers.
pub(crate) const DATE_FUNCTIONS: &[&str] = &["date", "time", "datetime", "julianday", "unixepoch", "strftime"];

/// The time and the random numbers of a connection's functions.
#[derive(Debug, Default)]
pub(crate) struct Environment {
    time_ms: AtomicI64,
    random: Mutex<Random>,
    /// Long calls of functions count towards the limit of a statement.
    counts_calls: AtomicBool,
    has_misread_length: AtomicBool,
}

impl Environment {
    /// Sets the time of a request, its random seed, and the streams of its statements.
    pub fn begin_request(&self, time_ms: i64, seed: Seed, streams: &[u64]) {
        self.time_ms.store(time_ms, Ordering::Relaxed);
        *self.random.lock() = Random::new(seed, streams);
        self.begin_statement(0);
    }

    /// Sets the clock and the random numbers for a statement that is logged: see [`Random::begin_statement`].
    pub fn begin_statement(&self, index: u64) {
        self.random.lock().begin_statement(index);
        clock::begin_statement(self.time_ms());
    }

    /// Sets the clock and the random numbers for a query of a transaction.
    pub fn begin_read(&self) {
        self.random.lock().begin_query();
        clock::begin_statement(self.time_ms());
    }

    /// Whether SQLite has read the time since the statement began. While SQLite compiles a statement, it reads the time
    /// only to choose the plan.
    pub fn is_time_read(&self) -> bool {
        clock::is_time_read()
    }

    /// Whether the statement depends on the time zone of this machine.
    pub fn is_zone_read(&self) -> bool {
        clock::is_zone_read()
    }

    /// The reason to reject a statement in which `randomblob()` got a length that SQLite would have converted to an
    /// integer. Entries in the log get one byte for such a length, and all versions must apply them alike.
    pub fn take_misread_length(&self) -> Option<String> {
        let message = "randomblob() needs an integer in a write or a transaction: use CAST(length AS INTEGER)";
        self.has_misread_length.swap(false, Ordering::Relaxed).then(|| message.to_owned())
    }

    pub(crate) fn time_ms(&self) -> i64 {
        self.time_ms.load(Ordering::Relaxed)
    }

    fn next_random(&self) -> i64 {
        let mut bytes = [0; 8];
        self.random.lock().fill(&mut bytes);
        i64::from_le_bytes(bytes)
    }
}

/// Makes SQLite reject values of more than [`VALUE_BYTES_MAX`], and patterns of more than [`PATTERN_BYTES_MAX`].
pub(crate) fn bound_values(connection: &Connection) -> Result<()> {
    connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, VALUE_BYTES_MAX)?;
    connection.set_limit(Limit::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, PATTERN_BYTES_MAX).map(drop)
}

/// The work of functions in writes.
struct CallWork {
    environment: Arc<Environment>,
    work: Arc<StepCounter>,
}

impl Bound for CallWork {
    fn add(&self, steps: u64) -> bool {
        (!self.environment.counts_calls.load(Ordering::Relaxed) || self.work.add(steps)) && Deadline.add(steps)
    }
}

/// Gives a new `connection` the functions of all rules, and limits the size of its values.
pub(crate) fn install(connection: &Connection, environment: &Arc<Environment>, work: &Arc<StepCounter>) -> Result<()> {
    bound_values(connection)?;
    let call_work = CallWork { environment: Arc::clone(environment), work: Arc::clone(work) };
    string_functions::install(connection, &Arc::new(call_work))?;
    check_constraints::install(connection)?;
    let changing = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;
    let shared = Arc::clone(environment);
    connection.create_scalar_function(c"random", 0, changing, move |_| Ok(shared.next_random()))?;
    let shared = Arc::clone(environment);
    connection.create_scalar_function(c"randomblob", 1, changing, move |context| random_blob(&shared, context))
}

/// Whether this build of SQLite stores the same times as the released binaries. Members that differ in this diverge.
pub fn rounds_as_released() -> bool {
    static ROUNDS: std::sync::LazyLock<bool> = std::sync::LazyLock::new(|| {
        // The query can fail only for lack of memory, which says nothing about the build.
        Connection::open_in_memory().and_then(|it| known_answers::rounds_as_released(&it)).unwrap_or(true)
    });
    *ROUNDS
}

/// Gives a connection that executes no requests the functions that indexes and generated columns may use.
pub(crate) fn install_for_schema(connection: &Connection) -> Result<()> {
    install_declared(connection)?;
    math::install(connection)
}

/// Gives `connection` the functions of `rules`. After the functions of earlier rules, it cannot have those of
/// [`Rules::WorkLimits`] again, because SQLite does not give back its own ones.
pub(crate) fn set_rules(connection: &Connection, environment: &Arc<Environment>, rules: Rules) -> Result<()> {
    environment.counts_calls.store(rules >= Rules::WorkLimits, Ordering::Relaxed);
    match rules {
        Rules::First => math::remove(connection)?,
        _ => math::install(connection)?,
    }
    let path = connection.path().filter(|path| !path.is_empty());
    if rules < Rules::WorkLimits && path.map_or(Ok(true), |path| date_functions::can_read_schema(Path::new(path)))? {
        date_functions::install(connection, environment)?;
    }
    Ok(())
}

fn random_blob(environment: &Environment, context: &Context<'_>) -> Result<Vec<u8>> {
    let length = context.get::<Option<i64>>(0);
    environment.has_misread_length.fetch_or(length.is_err(), Ordering::Relaxed);
    let length = length.ok().flatten().unwrap_or(1).max(1);
    if length > i64::from(VALUE_BYTES_MAX) {
        return Err(Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_TOOBIG), None));
    }
    let mut bytes = vec![0; length as usize];
    environment.random.lock().fill(&mut bytes);
    Ok(bytes)
}

/// Whether an argument of a date function converts time zones.
pub(crate) fn is_local(text: &str) -> bool {
    text.eq_ignore_ascii_case("localtime") || text.eq_ignore_ascii_case("utc")
}

//! Makes SQL deterministic, so that every member stores the same bytes: `random()` and the date and time functions use
//! the seed and the time of the request, and a write may use only what is on the allow-list or declared.

pub(super) mod allow_list;
mod check_constraints;
pub(super) mod clock;
mod hazard_detection;
mod inventory;
mod known_answers;
pub(crate) mod math;
mod mentions;
mod registrations;
mod string_functions;
#[cfg(test)]
mod tests;
mod unlisted_use;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::limits::Limit;
use rusqlite::{Connection, Error, Result, ffi};

use super::replay::step_limits::Work;
use super::replay::{Rules, date_functions};
use crate::entry::{PATTERN_BYTES_MAX, VALUE_BYTES_MAX};

pub(crate) use check_constraints::{mend_checks, with_clock_in_checks};
pub(crate) use hazard_detection::Hazard;
pub(super) use hazard_detection::{LARGE_ROWID, Suspects, check_rowids};
pub use registrations::{declare_deterministic, register_functions};
pub(super) use registrations::{install_declared, install_for_reads};
pub(super) use string_functions::{Bound, Deadline, install as install_texts};
pub(super) use unlisted_use::UnlistedUse;
pub(crate) use unlisted_use::unknown_name;

/// SQLite's date functions, which take modifiers.
pub(super) const DATE_FUNCTIONS: &[&str] = &["date", "time", "datetime", "julianday", "unixepoch", "strftime"];

/// The time and the random numbers of a connection's functions.
#[derive(Debug, Default)]
pub(crate) struct Environment {
    time_ms: AtomicI64,
    seed: AtomicU64,
    random: AtomicU64,
    /// Long calls of functions count towards the limit of a statement.
    counts_calls: AtomicBool,
    has_misread_length: AtomicBool,
}

impl Environment {
    /// Sets the time and the random seed of a request.
    pub fn begin_request(&self, time_ms: i64, seed: u64) {
        self.time_ms.store(time_ms, Ordering::Relaxed);
        self.seed.store(seed, Ordering::Relaxed);
        self.begin_statement(0);
    }

    /// Starts the random numbers of the `index`th writing statement. Each has its own sequence, because the reads of a
    /// closure use random numbers, too, but are not repeated when its writes are applied.
    pub fn begin_statement(&self, index: u64) {
        let mut state = self.seed.load(Ordering::Relaxed).wrapping_add(index.wrapping_mul(0xD1B5_4A32_D192_ED03));
        self.random.store(split_mix(&mut state), Ordering::Relaxed);
        self.begin_read();
    }

    /// Sets the clock for a statement that only reads.
    pub fn begin_read(&self) {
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

    pub(super) fn time_ms(&self) -> i64 {
        self.time_ms.load(Ordering::Relaxed)
    }

    fn next_random(&self) -> u64 {
        // Only one thread at a time uses a connection, so this need not be atomic.
        let mut state = self.random.load(Ordering::Relaxed);
        let value = split_mix(&mut state);
        self.random.store(state, Ordering::Relaxed);
        value
    }
}

/// `SplitMix64` of Steele, Lea and Flood, "Fast splittable pseudorandom number generators" (2014). Not from a crate,
/// because members replay the numbers, and another version could change them.
fn split_mix(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let mut z = *state;
    z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

/// Makes SQLite reject values of more than [`VALUE_BYTES_MAX`], and patterns of more than [`PATTERN_BYTES_MAX`].
pub(crate) fn bound_values(connection: &Connection) -> Result<()> {
    connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, VALUE_BYTES_MAX)?;
    connection.set_limit(Limit::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, PATTERN_BYTES_MAX).map(drop)
}

/// The work of functions in writes.
struct CallWork {
    environment: Arc<Environment>,
    work: Arc<Work>,
}

impl Bound for CallWork {
    fn add(&self, steps: u64) -> bool {
        (!self.environment.counts_calls.load(Ordering::Relaxed) || self.work.add(steps)) && Deadline.add(steps)
    }
}

/// Gives a new `connection` the functions of all rules, and limits the size of its values.
pub(crate) fn install(connection: &Connection, environment: &Arc<Environment>, work: &Arc<Work>) -> Result<()> {
    bound_values(connection)?;
    let call_work = CallWork { environment: Arc::clone(environment), work: Arc::clone(work) };
    string_functions::install(connection, &Arc::new(call_work))?;
    check_constraints::install(connection)?;
    let changing = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;
    let shared = Arc::clone(environment);
    connection.create_scalar_function(c"random", 0, changing, move |_| Ok(shared.next_random().cast_signed()))?;
    let shared = Arc::clone(environment);
    connection.create_scalar_function(c"randomblob", 1, changing, move |context| random_blob(&shared, context))
}

/// Warns if this build of SQLite can store other values than the released binaries.
pub(crate) fn check_build() -> Result<()> {
    if !known_answers::rounds_as_released(&Connection::open_in_memory()?)? {
        tracing::warn!(
            "this build of SQLite rounds some times differently than builds for x86-64, so replicas on both can \
             diverge; build the application with CFLAGS=-ffp-contract=off"
        );
    }
    Ok(())
}

/// Gives a connection that executes no requests the functions that indexes and generated columns may use.
pub(super) fn install_for_schema(connection: &Connection) -> Result<()> {
    install_declared(connection)?;
    math::install(connection)
}

/// Gives `connection` the functions of `rules`. After the functions of earlier rules, it cannot have those of
/// [`Rules::Bounded`] again, because SQLite does not give back its own ones.
pub(crate) fn set_rules(connection: &Connection, environment: &Arc<Environment>, rules: Rules) -> Result<()> {
    environment.counts_calls.store(rules >= Rules::Bounded, Ordering::Relaxed);
    match rules {
        Rules::First => math::remove(connection)?,
        _ => math::install(connection)?,
    }
    let path = connection.path().filter(|path| !path.is_empty());
    if rules < Rules::Bounded && path.map_or(Ok(true), |path| date_functions::can_read_schema(Path::new(path)))? {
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
    let length = length as usize;
    let mut bytes = Vec::with_capacity(length + 8);
    while bytes.len() < length {
        bytes.extend_from_slice(&environment.next_random().to_le_bytes());
    }
    bytes.truncate(length);
    Ok(bytes)
}

/// Whether an argument of a date function converts time zones.
pub(super) fn is_local(text: &str) -> bool {
    text.eq_ignore_ascii_case("localtime") || text.eq_ignore_ascii_case("utc")
}

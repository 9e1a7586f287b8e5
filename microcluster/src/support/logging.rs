//! A log for applications that have no subscriber of their own.

pub mod escape;
pub mod escaped;

use std::io::{self, Write as _};

use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use escaped::Escaped;

/// `RUST_LOG` overrides these. openraft logs errors on healthy members, and the daemon reports what matters of them.
const BASE_LEVELS: &str = "warn,openraft=off";
const DEFAULT_LEVELS: &str = "info,microcluster=warn";

/// Writes the log to standard error: the daemon's warnings and errors, and your own `tracing` events from the info
/// level up. `RUST_LOG` selects other levels, such as `info` or `microcluster=debug`. Call it at the start of `main`.
///
/// The SDK installs no subscriber unless you call this, and this keeps one that is already installed. A thread that
/// logs waits for standard error. `microclusterd_options::Options` instead sets up a log that never blocks, with flags
/// for files and formats.
pub fn log_to_stderr() {
    let parse = |levels: &str| with_database_target(&format!("{BASE_LEVELS},{levels}")).parse::<Targets>();
    let chosen = std::env::var("RUST_LOG").ok().filter(|levels| !levels.trim().is_empty());
    let (levels, invalid) = match parse(chosen.as_deref().unwrap_or(DEFAULT_LEVELS).trim()) {
        Ok(levels) => (levels, None),
        Err(error) => (parse(DEFAULT_LEVELS).unwrap_or_default(), Some(error)),
    };
    // The library would report its own errors with `eprintln!`, which panics if standard error is closed.
    let lines = tracing_subscriber::fmt::layer().with_writer(io::stderr).with_ansi(false).log_internal_errors(false);
    if tracing_subscriber::registry().with(lines.map_fmt_fields(Escaped)).with(levels).try_init().is_ok()
        && let Some(error) = invalid
    {
        tracing::warn!(%error, "RUST_LOG is ignored; use levels such as `info` or `microcluster=debug`");
    }
}

/// Translates the target `microcluster::db` in a filter. Applications know the database by that name, but it logs as a
/// crate of its own.
#[must_use]
pub fn with_database_target(filter: &str) -> String {
    filter.replace("microcluster::db", "microcluster_db")
}

/// Writes a line to standard error if the process has no log, in which its reader could otherwise find it.
pub(crate) fn tell_without_log(line: &str) {
    // Without a subscriber, `tracing` passes its events to the `log` crate.
    if !tracing::dispatcher::has_been_set() && log::max_level() == log::LevelFilter::Off {
        // `eprintln!` would panic if standard error is closed, and a passing test would hide its output.
        writeln!(io::stderr(), "microcluster: {}", escape::text(line)).ok();
    }
}

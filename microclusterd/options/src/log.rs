//! The daemon's logging: to standard error or a file, as text, JSON or journald lines.

mod file;
mod journald;
mod levels;
mod queue;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::env::VarError;
use std::io::{self, IsTerminal, Write as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::{Args, ValueEnum};
use microcluster::Escaped;
use tracing_subscriber::{Layer, Registry, fmt};

use super::environment::without_comment;
use super::switch::SWITCH;
pub(super) use file::LogFile;
use journald::Journald;
pub(super) use journald::as_error;
use levels::{Levels, SetLevels};
pub(super) use queue::Queue;

const LOGGING: &str = "Logging";

/// The options of the log.
#[derive(Debug, Args)]
pub(super) struct Log {
    /// Log format
    #[arg(long, value_enum, default_value_t, value_name = "FORMAT", env = "MICROCLUSTERD_LOG_FORMAT")]
    #[arg(help_heading = LOGGING)]
    log_format: LogFormat,
    /// Log to this file instead of standard error; SIGHUP reopens it after log rotation
    #[arg(long, value_name = "FILE", env = "MICROCLUSTERD_LOG_FILE", help_heading = LOGGING, hide_short_help = true)]
    log_file: Option<PathBuf>,
    /// Log at info level, which includes state changes
    #[arg(short, long, env = "MICROCLUSTERD_VERBOSE", value_parser = SWITCH, help_heading = LOGGING)]
    verbose: bool,
    /// Log at debug level
    #[arg(short, long, env = "MICROCLUSTERD_DEBUG", value_parser = SWITCH, help_heading = LOGGING)]
    #[arg(hide_short_help = true)]
    debug: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum LogFormat {
    /// Human-readable text
    #[default]
    Text,
    /// One JSON object per line
    Json,
    /// Text with a syslog priority prefix and no timestamp
    Journald,
}

/// The log of the process.
pub(super) struct ProcessLog {
    /// Shows and changes the levels.
    pub levels: SetLevels,
    /// The file, if the log goes into one.
    pub file: Option<LogFile>,
    /// The lines on their way to the file or to standard error.
    pub lines: Queue,
    stderr: Queue,
}

impl ProcessLog {
    /// Writes the remaining lines, and `message` to standard error. Returns soon, even if nobody reads them.
    pub fn finish(self, message: Option<&str>) {
        if self.file.is_some() {
            self.lines.flush_before_exit();
        }
        if let Some(message) = message {
            self.stderr.push(message.as_bytes());
        }
        self.stderr.flush_before_exit();
    }
}

impl Log {
    /// Sets up the log of the process. `MICROCLUSTERD_LOG` replaces the levels of `--verbose` and `--debug`.
    pub(super) fn init(&self) -> anyhow::Result<ProcessLog> {
        let open =
            |path: &Path| LogFile::open(path).with_context(|| format!("cannot open the log file {}", path.display()));
        let file = self.log_file.as_deref().map(open).transpose()?;
        let levels = Levels::parse(&self.levels()?)?;
        let no_thread = "cannot start the thread that writes the log";
        let stderr = Queue::start(|line| io::stderr().write_all(line)).context(no_thread)?;
        let lines = match file.clone() {
            Some(file) => Queue::start(move |line| file.write(line)).context(no_thread)?,
            None => stderr.clone(),
        };
        queue_panics(lines.clone(), stderr.clone());
        Ok(ProcessLog { levels: levels.install(self.layer(lines.clone()))?, file, lines, stderr })
    }

    pub(super) fn is_journald(&self) -> bool {
        self.log_format == LogFormat::Journald
    }

    /// Formats the lines.
    fn layer(&self, lines: Queue) -> Box<dyn Layer<Registry> + Send + Sync> {
        // The library would report its own errors directly on standard error, which can block or panic.
        let layer = fmt::layer().with_writer(lines).log_internal_errors(false);
        match self.log_format {
            LogFormat::Json => layer.json().map_event_format(Escaped).boxed(),
            LogFormat::Journald => layer.with_ansi(false).event_format(Escaped(Journald::default())).boxed(),
            LogFormat::Text => {
                let unwanted = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
                let has_colours = self.log_file.is_none() && io::stderr().is_terminal() && !unwanted;
                layer.with_ansi(has_colours).map_fmt_fields(Escaped).boxed()
            }
        }
    }

    fn levels(&self) -> anyhow::Result<String> {
        match std::env::var("MICROCLUSTERD_LOG") {
            Ok(levels) if !without_comment(&levels).is_empty() => Ok(without_comment(&levels).to_owned()),
            Err(error @ VarError::NotUnicode(_)) => Err(error).context("cannot read MICROCLUSTERD_LOG"),
            _ => Ok(self.usual_levels().to_owned()),
        }
    }

    /// openraft writes errors on healthy members: when a leader stops, when a write meets the end of the daemon, and
    /// forty lines a second about an unreachable member. The daemon itself logs what an operator has to know of it.
    fn usual_levels(&self) -> &'static str {
        match (self.debug, self.verbose) {
            (true, _) => "debug,openraft=info,hyper=info,h2=info,rustls=info",
            (false, true) => "info,openraft=off",
            (false, false) => levels::DEFAULT,
        }
    }
}

/// Writes the waiting lines before a panic's message, because the process may abort. The previous hook writes directly
/// to standard error, so it runs only if that is not blocked.
fn queue_panics(lines: Queue, stderr: Queue) {
    let previous = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        lines.catch_up();
        if stderr.catch_up() {
            return previous(panic);
        }
        let (thread, backtrace) = (std::thread::current(), Backtrace::capture());
        let backtrace =
            if backtrace.status() == BacktraceStatus::Captured { backtrace.to_string() } else { String::new() };
        stderr.push(format!("thread '{}' {panic}\n{backtrace}", thread.name().unwrap_or("<unnamed>")).as_bytes());
    }));
}

//! The flags, logging setup and main loop of `microclusterd`, for reuse in an application's own daemon.

mod duration;
mod environment;
mod exit;
mod log;
#[cfg(feature = "profiler")]
mod profiler;
mod settings;
mod size;
#[doc(hidden)]
pub mod switch;
#[doc(hidden)]
pub mod value_parsers;

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::builder::RangedU64ValueParser;
use clap::{ArgAction, Args};
use microcluster::db::LogEntries;
use microcluster::{Builder, Daemon, Metrics, RunError, escape};
use microcluster_client::Address;
use microcluster_db::internal::support::tasks::blocking;
use tokio::signal::unix::{SignalKind, signal};

pub use duration::{DurationError, parse_duration};
pub use environment::parse;
use exit::CountedRuntime;
use log::{Log, LogFile, Queue};
use switch::{CHOICE, Choice};
use value_parsers::{log_interval, positive, server_origin, voters};

// Each flag names its heading, because `next_help_heading` would also apply to an application's later flags.
const CLUSTER: &str = "Cluster";
const LISTENERS: &str = "Listeners";
const SETUP: &str = "Unattended setup";
const SECURITY: &str = "Security";
const LIMITS: &str = "Limits and timeouts";
const BACKUPS: &str = "Backups";

/// The daemon's flags, except for the state directory. An application flattens them into its own clap parser.
///
/// A flag or variable that the operator sets overrides the application's value on the builder. It changes only its own
/// field, and a list adds to the application's entries.
#[derive(Debug, Args)]
pub struct Options {
    /// How often the leader checks the other members; does not affect the failover time [default: 10s]
    #[arg(long, value_name = "DURATION", env = "MICROCLUSTERD_HEARTBEAT")]
    #[arg(value_parser = positive, help_heading = CLUSTER, hide_short_help = true)]
    heartbeat: Option<Duration>,
    /// Number of voters in a new cluster; must be odd [default: 3]
    ///
    /// For an existing cluster, use `microctl cluster settings`.
    #[arg(long, value_name = "COUNT", env = "MICROCLUSTERD_VOTERS", value_parser = voters, help_heading = CLUSTER)]
    #[arg(hide_short_help = true)]
    voters: Option<usize>,
    /// Number of stand-bys (non-voting members that can replace a failed voter) in a new cluster [default: 3]
    ///
    /// For an existing cluster, use `microctl cluster settings`.
    #[arg(long, value_name = "COUNT", env = "MICROCLUSTERD_STAND_BYS", help_heading = CLUSTER, hide_short_help = true)]
    stand_bys: Option<usize>,
    /// Keep this member's vote at every shutdown, instead of passing it to another member
    #[arg(long, env = "MICROCLUSTERD_KEEP_VOTE", help_heading = CLUSTER, hide_short_help = true)]
    #[arg(action = ArgAction::SetTrue, value_parser = CHOICE, default_value = "")]
    keep_vote: Choice,
    /// Drop the writes in these log entries that this binary cannot apply, so that the only member of a cluster starts
    ///
    /// Copy the value from the daemon's error; INDEX can be a range, FIRST-LAST. The writes may have been acknowledged,
    /// so first try the release that wrote them. The old database is kept. Can be repeated.
    #[arg(long, value_name = "CLUSTER:TERM:INDEX", env = "MICROCLUSTERD_SKIP_ENTRY", value_delimiter = ',')]
    #[arg(help_heading = CLUSTER, hide_short_help = true)]
    skip_entry: Vec<LogEntries>,
    /// Address to listen on, as IP:PORT, if it differs from the address that the other members connect to
    ///
    /// Use this behind NAT, or in a container with a published port. By default, the daemon listens on the address
    /// passed to `microctl init`.
    #[arg(long, value_name = "ADDRESS", env = "MICROCLUSTERD_LISTEN", help_heading = LISTENERS)]
    listen: Option<Address>,
    /// Unix group that can use the control socket
    #[arg(long, value_name = "NAME", env = "MICROCLUSTERD_SOCKET_GROUP", help_heading = LISTENERS)]
    socket_group: Option<String>,
    /// Address to listen on until the daemon bootstraps or joins a cluster, as IP:PORT
    #[arg(long, value_name = "ADDRESS", env = "MICROCLUSTERD_PRE_INIT_LISTEN", help_heading = LISTENERS)]
    #[arg(hide_short_help = true)]
    pre_init_listen: Option<Address>,
    /// Register with the ticket in this file (from `microctl tickets add`), wait for approval, and join
    ///
    /// All machines that boot from one image can share the file. It is ignored once the daemon is a member.
    #[arg(long, value_name = "FILE", env = "MICROCLUSTERD_REGISTER", help_heading = SETUP)]
    #[arg(hide_short_help = true)]
    register: Option<PathBuf>,
    /// Port of this machine's cluster address, for --register
    #[arg(long, value_name = "PORT", env = "MICROCLUSTERD_REGISTER_PORT")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..), help_heading = SETUP, hide_short_help = true)]
    register_port: Option<u16>,
    /// Bootstrap a cluster from this YAML file (name, address, owner); use it on one machine only
    ///
    /// It is ignored if the daemon is or was a member.
    #[arg(long, value_name = "FILE", env = "MICROCLUSTERD_BOOTSTRAP", help_heading = SETUP, hide_short_help = true)]
    bootstrap: Option<PathBuf>,
    /// Allow servers without TLS to listen on non-loopback addresses
    #[arg(long, env = "MICROCLUSTERD_ALLOW_PLAIN_HTTP", help_heading = LISTENERS, hide_short_help = true)]
    #[arg(action = ArgAction::SetTrue, value_parser = CHOICE, default_value = "")]
    allow_plain_http: Choice,
    /// Let web pages from these origins use an additional server, as in `http=https://app.example.org`
    ///
    /// Use this for another site or a desktop application, or if a proxy does not pass on the Host header.
    #[arg(long, value_name = "SERVER=ORIGIN,…", env = "MICROCLUSTERD_SERVER_ORIGIN", value_delimiter = ',')]
    #[arg(value_parser = server_origin, help_heading = LISTENERS, hide_short_help = true)]
    server_origin: Vec<(String, String)>,
    /// Address for /livez and /readyz health checks over plain HTTP, as IP:PORT
    #[arg(long, value_name = "ADDRESS", env = "MICROCLUSTERD_HEALTH_LISTEN", help_heading = LISTENERS)]
    health_listen: Option<Address>,
    /// Keep serving for this long after SIGTERM or `microctl shutdown`, while /readyz fails, so that a load balancer
    /// can move the clients first [default: no delay]
    #[arg(long, value_name = "DURATION", env = "MICROCLUSTERD_SHUTDOWN_DELAY", value_parser = parse_duration)]
    #[arg(help_heading = LISTENERS, hide_short_help = true)]
    shutdown_delay: Option<Duration>,
    /// Write an audit log to this file: one JSON line for each change, download of secrets and rejected request
    ///
    /// The file is rotated at 16 MiB, and four old files are kept.
    #[arg(long, value_name = "FILE", env = "MICROCLUSTERD_AUDIT_LOG", help_heading = SECURITY)]
    audit_log: Option<PathBuf>,
    /// Accept the PROXY protocol from these IP addresses or CIDR ranges, so that the audit log shows the clients
    #[arg(long, value_name = "IP,…", env = "MICROCLUSTERD_PROXY_PROTOCOL_FROM", value_delimiter = ',')]
    #[arg(help_heading = LISTENERS, hide_short_help = true)]
    proxy_protocol_from: Vec<String>,
    /// Maximum number of concurrent requests; further requests are rejected with 429 [default: 4096]
    #[arg(long, value_name = "COUNT", env = "MICROCLUSTERD_REQUESTS", help_heading = LIMITS, hide_short_help = true)]
    requests: Option<usize>,
    /// Memory that all requests together may use [default: half of the available memory, at most 1GiB]
    ///
    /// The available memory is the lowest of the machine's, the cgroup's limit and the resource limits.
    #[arg(long, value_name = "SIZE", env = "MICROCLUSTERD_MEMORY_BUDGET", value_parser = size::parse)]
    #[arg(help_heading = LIMITS, hide_short_help = true)]
    memory_budget: Option<u64>,
    /// Total size of the temporary files for sorts and index builds, of which one client can use 7/16 [default: 16GiB]
    #[arg(long, value_name = "SIZE", env = "MICROCLUSTERD_TEMP_FILE_LIMIT", value_parser = size::parse)]
    #[arg(help_heading = LIMITS, hide_short_help = true)]
    temp_file_limit: Option<u64>,
    /// Size of the write-ahead log from which the reads that keep it from shrinking are stopped [default: 128MiB]
    #[arg(long, value_name = "SIZE", env = "MICROCLUSTERD_WAL_LIMIT", value_parser = size::parse)]
    #[arg(help_heading = LIMITS, hide_short_help = true)]
    wal_limit: Option<u64>,
    /// Number of recorded operations that one caller may have [default: 100000]
    #[arg(long, value_name = "COUNT", env = "MICROCLUSTERD_OPERATION_RECORD_COUNT", help_heading = LIMITS)]
    #[arg(hide_short_help = true)]
    operation_record_count: Option<u64>,
    /// Total size of one caller's recorded operations [default: 64MiB]
    #[arg(long, value_name = "SIZE", env = "MICROCLUSTERD_OPERATION_RECORD_BYTES", value_parser = size::parse)]
    #[arg(help_heading = LIMITS, hide_short_help = true)]
    operation_record_bytes: Option<u64>,
    /// How long new operations stay recorded [default: 24h]
    #[arg(long, value_name = "DURATION", env = "MICROCLUSTERD_OPERATION_RECORD_RETENTION", value_parser = positive)]
    #[arg(help_heading = LIMITS, hide_short_help = true)]
    operation_record_retention: Option<Duration>,
    /// Maximum time until an application route starts its response [default: no limit]
    #[arg(long, value_name = "DURATION", env = "MICROCLUSTERD_REQUEST_TIMEOUT", value_parser = parse_duration)]
    #[arg(help_heading = LIMITS, hide_short_help = true)]
    request_timeout: Option<Duration>,
    /// Maximum time that a write or transaction may run; all other writes wait meanwhile [default: 5s]
    #[arg(long, value_name = "DURATION", env = "MICROCLUSTERD_WRITE_TIMEOUT", value_parser = positive)]
    #[arg(help_heading = LIMITS, hide_short_help = true)]
    write_timeout: Option<Duration>,
    /// Maximum time that a write or transaction waits for the write lock [default: 30s]
    #[arg(long, value_name = "DURATION", env = "MICROCLUSTERD_WRITE_QUEUE_TIMEOUT", value_parser = positive)]
    #[arg(help_heading = LIMITS, hide_short_help = true)]
    write_queue_timeout: Option<Duration>,
    /// Maximum time that an open transaction may be idle between two statements [default: 1s once another write waits]
    #[arg(long, value_name = "DURATION", env = "MICROCLUSTERD_TRANSACTION_IDLE_TIMEOUT", value_parser = positive)]
    #[arg(help_heading = LIMITS, hide_short_help = true)]
    transaction_idle_timeout: Option<Duration>,
    /// Maximum time that the schema migrations of an upgrade may run [default: 10m]
    #[arg(long, value_name = "DURATION", env = "MICROCLUSTERD_MIGRATION_TIMEOUT", value_parser = positive)]
    #[arg(help_heading = LIMITS, hide_short_help = true)]
    migration_timeout: Option<Duration>,
    /// Interval between scheduled backups [default: 24h with --backup-dir or --backup-to, otherwise none]
    #[arg(long, value_name = "DURATION", env = "MICROCLUSTERD_BACKUP_EVERY", value_parser = parse_duration)]
    #[arg(help_heading = BACKUPS)]
    backup_every: Option<Duration>,
    /// Number of scheduled backups to retain [default: 7]
    #[arg(long, value_name = "COUNT", env = "MICROCLUSTERD_BACKUP_KEEP")]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(1..), help_heading = BACKUPS)]
    #[arg(hide_short_help = true)]
    backup_keep: Option<usize>,
    /// Directory for scheduled backups [default: `backups` in the state directory]
    #[arg(long, value_name = "DIR", env = "MICROCLUSTERD_BACKUP_DIR", help_heading = BACKUPS)]
    backup_dir: Option<PathBuf>,
    /// Upload scheduled backups and the Raft log to S3, for point-in-time recovery
    ///
    /// Use the same value on all members. The endpoint comes from AWS_ENDPOINT_URL or AWS_REGION, and the credentials
    /// from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
    #[arg(long, value_name = "s3://BUCKET/PREFIX", env = "MICROCLUSTERD_BACKUP_TO", help_heading = BACKUPS)]
    backup_to: Option<String>,
    /// Encrypt the backups in S3 with the key in this file; required with --backup-to
    ///
    /// Create a key with `openssl rand -hex 32`. The value `none` uploads all rows and the cluster's keys unencrypted.
    #[arg(long, value_name = "FILE", env = "MICROCLUSTERD_BACKUP_KEY")]
    // The variable may contain the key itself by mistake.
    #[arg(hide_env_values = true, help_heading = BACKUPS)]
    backup_key: Option<PathBuf>,
    /// Interval between Raft log uploads to S3, which sets the data loss (RPO) if all members are lost [default: 5s]
    #[arg(long, value_name = "DURATION", env = "MICROCLUSTERD_BACKUP_LOG_EVERY")]
    #[arg(value_parser = log_interval, help_heading = BACKUPS, hide_short_help = true)]
    backup_log_every: Option<Duration>,
    /// YAML file that lists the trusted OpenID Connect issuers for SSO; use the same file on all members
    #[arg(long, value_name = "FILE", env = "MICROCLUSTERD_ISSUERS", help_heading = SECURITY, hide_short_help = true)]
    issuers: Option<PathBuf>,
    #[command(flatten)]
    log: Log,
}

impl Options {
    /// Sets up logging and runs the daemon until a signal or a shutdown request stops it. `describe` configures the
    /// application on the builder, and the flags then override its values. On error, prints the error and returns a
    /// failure exit code.
    ///
    /// The runtime has at least two workers, so that one handler that blocks its thread does not freeze the daemon.
    pub fn run(self, state_dir: PathBuf, describe: impl FnOnce(Builder) -> Builder) -> ExitCode {
        self.run_boxed(state_dir, worker_threads().max(2), Box::new(describe))
    }

    /// Like [`Options::run`], for a daemon whose handlers never block. It has one worker on a small machine.
    #[doc(hidden)]
    pub fn run_nonblocking(self, state_dir: PathBuf, describe: impl FnOnce(Builder) -> Builder) -> ExitCode {
        self.run_boxed(state_dir, worker_threads(), Box::new(describe))
    }

    /// Not generic, so that applications do not compile it again.
    fn run_boxed(
        self,
        state_dir: PathBuf,
        workers: usize,
        describe: Box<dyn FnOnce(Builder) -> Builder + '_>,
    ) -> ExitCode {
        let is_journald = self.log.is_journald();
        let error_line = |error: &anyhow::Error| {
            log::as_error(&format!("Error: {}\n", escape::text(&format!("{error:#}"))), is_journald)
        };
        let log = match self.log.init() {
            Ok(log) => log,
            Err(error) => {
                // `eprintln!` would panic when standard error is closed.
                let _ = io::stderr().write_all(error_line(&error).as_bytes());
                return ExitCode::FAILURE;
            }
        };
        let run = || {
            let (levels, lines) = (log.levels.clone(), log.lines.clone());
            let runtime = CountedRuntime::start(workers).context("cannot start the asynchronous runtime")?;
            let mut builder = Daemon::builder(state_dir).log_levels(move |change| levels(change));
            builder.settings_mut().rejected.extend(environment::rejected().chain(switch::rejected()));
            #[cfg(feature = "profiler")]
            let builder = builder.cpu_profiler(profiler::sample);
            let builder = builder.measure(move |_, metrics| {
                measure_log(&lines, &metrics);
                std::future::ready(Ok(()))
            });
            let builder = self.apply(describe(builder))?;
            let ended = runtime.runtime.block_on(with_log(log.file.clone(), builder.run()));
            runtime.shut_down();
            ended
        };
        let error = run().err().as_ref().map(error_line);
        log.finish(error.as_deref());
        if error.is_some() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
    }
}

#[allow(clippy::cast_precision_loss)]
fn measure_log(lines: &Queue, metrics: &Metrics) {
    let help = "Log lines dropped because their destination was blocked, slow or full";
    metrics.counter("microcluster_log_lines_dropped_total", help).add(lines.dropped() as f64);
}

/// Runs a daemon, and opens its log file again after each HUP.
async fn with_log(log: Option<LogFile>, run: impl Future<Output = Result<(), RunError>>) -> anyhow::Result<()> {
    let Some(log) = log else { return Ok(run.await?) };
    let mut hangup = signal(SignalKind::hangup()).context("cannot listen for SIGHUP")?;
    let mut run = std::pin::pin!(run);
    loop {
        tokio::select! {
            ended = &mut run => return Ok(ended?),
            Some(()) = hangup.recv() => {
                let log = log.clone();
                match blocking("log rotation", move || log.reopen()).await {
                    Ok(Ok(())) => tracing::info!("reopened the log file"),
                    Ok(Err(e)) => tracing::error!(error = %e, "cannot reopen the log file, keeping the old one"),
                    Err(e) => tracing::error!(error = %e, "failed to reopen the log file"),
                }
            }
        }
    }
}

/// Half of the CPU cores, because the Raft log and SQLite write on their own threads, and fewer workers wake each other
/// less often. On two cores, request latency is 10 to 25 % lower with one worker than with two.
fn worker_threads() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    (cores / 2).clamp(1, 8)
}

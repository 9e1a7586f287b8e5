//! The daemon `microclusterd`: its arguments, its log, its run.

mod environment;
mod log;

use std::fs;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::{self, ExitCode};
use std::time::Duration;

use anyhow::Context as _;
use clap::builder::{FalseyValueParser, RangedU64ValueParser};
use clap::{Args, Parser, ValueEnum};
use microcluster::{BackupSchedule, Builder, Daemon, RunError};
use microcluster_apiserver::{ApiServer, AuditPolicy};
use microcluster_client::Address;
use tokio::signal::unix::{SignalKind, signal};

use crate::cli::parse_duration;
pub use environment::parse;
use log::{Log, LogFile};

/// How often there is a backup if only the directory for backups was given.
const DAILY: Duration = Duration::from_secs(24 * 3600);

/// The command line of `microclusterd`.
#[derive(Debug, Parser)]
#[command(name = "microclusterd", version, max_term_width = 100)]
#[command(about = "A member of a microcluster: control API, mutual TLS, a replicated SQLite database")]
struct Microclusterd {
    /// Directory that holds everything of this member; created if it is missing
    #[arg(long, value_name = "DIR", env = "MICROCLUSTERD_STATE_DIR")]
    state_dir: PathBuf,
    /// Address to serve the Kubernetes API on, IP:PORT; give it to all members
    ///
    /// Members with this option wait until all have it, as for an upgrade.
    #[arg(long, value_name = "ADDRESS", env = "MICROCLUSTERD_APISERVER")]
    apiserver: Option<Address>,
    /// Further kinds that the Kubernetes API serves; give the same to all members
    #[arg(long, value_name = "SET", env = "MICROCLUSTERD_KINDS", requires = "apiserver")]
    kinds: Option<KindSet>,
    /// File with a policy of Kubernetes: what --audit-log has of the requests to the Kubernetes API
    #[arg(long, value_name = "FILE", env = "MICROCLUSTERD_AUDIT_POLICY", requires = "apiserver")]
    #[arg(value_parser = audit_policy)]
    audit_policy: Option<AuditPolicy>,
    #[command(flatten)]
    options: Options,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum KindSet {
    /// Pods, deployments, services and the other kinds of Kubernetes: they are stored, and no pod runs
    Kubernetes,
}

/// Reads the policy at a path.
fn audit_policy(path: &str) -> anyhow::Result<AuditPolicy> {
    Ok(AuditPolicy::parse(&fs::read_to_string(path)?)?)
}

/// The options of a daemon, except its state directory. A product flattens them into its own command line.
#[derive(Debug, Args)]
pub struct Options {
    /// How often the leader checks the other members
    #[arg(long, value_name = "DURATION", default_value = "10s", env = "MICROCLUSTERD_HEARTBEAT")]
    #[arg(value_parser = heartbeat)]
    heartbeat: Duration,
    /// How many members vote in a new cluster, an odd number [default: 3]
    ///
    /// For an existing cluster, use `microctl cluster settings`.
    #[arg(long, value_name = "COUNT", env = "MICROCLUSTERD_VOTERS", value_parser = voters)]
    voters: Option<usize>,
    /// How many members stand by to replace a voter in a new cluster [default: 3]
    ///
    /// For an existing cluster, use `microctl cluster settings`.
    #[arg(long, value_name = "COUNT", env = "MICROCLUSTERD_STAND_BYS")]
    stand_bys: Option<usize>,
    /// Address to listen on, if the other members reach this one at a different address, IP:PORT
    ///
    /// For NAT, and for containers with a published port. By default, the daemon listens on the address given to
    /// `microctl init`.
    #[arg(long, value_name = "ADDRESS", env = "MICROCLUSTERD_LISTEN")]
    listen: Option<Address>,
    /// Group that may use the control socket
    #[arg(long, value_name = "NAME", env = "MICROCLUSTERD_SOCKET_GROUP")]
    socket_group: Option<String>,
    /// Address to listen on until the daemon is initialised, IP:PORT
    #[arg(long, value_name = "ADDRESS", env = "MICROCLUSTERD_PRE_INIT_LISTEN")]
    pre_init_listen: Option<Address>,
    /// File with a ticket from `microctl tickets add`: register with it, wait for the approval, and join
    ///
    /// The same on all machines of one image. A member ignores it.
    #[arg(long, value_name = "FILE", env = "MICROCLUSTERD_REGISTER", requires = "register_port")]
    register: Option<PathBuf>,
    /// Port of the cluster address of a machine that registers
    #[arg(long, value_name = "PORT", env = "MICROCLUSTERD_REGISTER_PORT")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    register_port: Option<u16>,
    /// File that describes a new cluster in YAML (name, address, owner): begin it, on this machine alone
    ///
    /// A daemon that is or was a member ignores it.
    #[arg(long, value_name = "FILE", env = "MICROCLUSTERD_BOOTSTRAP")]
    bootstrap: Option<PathBuf>,
    /// Let servers without TLS listen on addresses that other machines can reach
    ///
    /// By default, a server without TLS listens on loopback only, such as 127.0.0.1.
    #[arg(long, env = "MICROCLUSTERD_ALLOW_PLAIN_HTTP", value_parser = FalseyValueParser::new())]
    allow_plain_http: bool,
    /// Address to serve /livez and /readyz on over plain HTTP, for load balancers, IP:PORT
    #[arg(long, value_name = "ADDRESS", env = "MICROCLUSTERD_HEALTH_LISTEN")]
    health_listen: Option<Address>,
    /// Write a line of JSON into this file for each change, and for each refused request
    ///
    /// The file begins anew at 16 MiB, and four older ones stay.
    #[arg(long, value_name = "FILE", env = "MICROCLUSTERD_AUDIT_LOG")]
    audit_log: Option<PathBuf>,
    /// How many requests the daemon handles at the same time; it refuses more with 429 [default: 4096]
    #[arg(long, value_name = "COUNT", env = "MICROCLUSTERD_REQUESTS")]
    requests: Option<usize>,
    /// How long a request to the product may take until its answer begins [default: no limit]
    #[arg(long, value_name = "DURATION", env = "MICROCLUSTERD_REQUEST_TIMEOUT", value_parser = parse_duration)]
    request_timeout: Option<Duration>,
    /// Make a backup of the cluster this often, such as 24h [default: 24h with --backup-dir, else never]
    #[arg(long, value_name = "DURATION", env = "MICROCLUSTERD_BACKUP_EVERY", value_parser = parse_duration)]
    backup_every: Option<Duration>,
    /// How many of these backups to keep, the newest ones
    #[arg(long, value_name = "COUNT", default_value_t = 7, env = "MICROCLUSTERD_BACKUP_KEEP")]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    backup_keep: usize,
    /// Directory for these backups [default: `backups` in the state directory]
    #[arg(long, value_name = "DIR", env = "MICROCLUSTERD_BACKUP_DIR")]
    backup_dir: Option<PathBuf>,
    #[command(flatten)]
    log: Log,
}

/// A member of a demo. When its standard input closes, the member removes its state directory and ends.
#[derive(Debug, Args)]
pub(crate) struct DemoDaemon {
    /// Directory that holds everything of this member; removed at the end
    dir: PathBuf,
    #[command(flatten)]
    options: Options,
}

/// Runs `microclusterd` with the arguments of the process.
pub fn main() -> ExitCode {
    let Microclusterd { state_dir, apiserver, kinds, audit_policy, options } = parse();
    options.run(state_dir, |builder| {
        let builder = builder.version(env!("CARGO_PKG_VERSION"));
        match apiserver {
            Some(address) => {
                let api = match kinds {
                    Some(KindSet::Kubernetes) => ApiServer::new().kubernetes_kinds(),
                    None => ApiServer::new(),
                };
                builder.module(api.listen(address.to_string()).audit_policy(audit_policy.unwrap_or_default()))
            }
            // The cluster may have the tables from a time with the option.
            None => builder.without_module(ApiServer::MODULE),
        }
    })
}

impl Options {
    /// Sets up the log and runs a daemon until a signal or its control API stops it. `describe` adds the product to the
    /// builder. An error is printed, and makes the exit code a failure.
    pub fn run(self, state_dir: PathBuf, describe: impl FnOnce(Builder) -> Builder) -> ExitCode {
        let run = || {
            let log = self.log.init()?;
            let levels = log.levels;
            tokio::runtime::Builder::new_multi_thread()
                .worker_threads(worker_threads())
                .enable_all()
                .build()
                .context("cannot start the asynchronous runtime")?
                .block_on(with_log(
                    log.file,
                    describe(self.builder(state_dir).log_levels(move |change| levels(change))).run(),
                ))
        };
        let ended: anyhow::Result<()> = run();
        match ended {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                // `eprintln!` would panic when standard error is closed.
                let _ = writeln!(io::stderr(), "Error: {error:#}");
                ExitCode::FAILURE
            }
        }
    }

    fn builder(self, state_dir: PathBuf) -> Builder {
        let Options { heartbeat, voters, stand_bys, listen, socket_group, pre_init_listen, allow_plain_http, .. } =
            self;
        let Options { health_listen, audit_log, requests, request_timeout, .. } = self;
        let (backup_every, backup_keep, backup_dir) = (self.backup_every, self.backup_keep, self.backup_dir);
        let (register, bootstrap) = (self.register.zip(self.register_port), self.bootstrap);
        let mut builder = Daemon::builder(state_dir).heartbeat_interval(heartbeat).allow_plain_http(allow_plain_http);
        if let Some(count) = voters {
            builder = builder.voters(count);
        }
        if let Some(count) = stand_bys {
            builder = builder.stand_bys(count);
        }
        if let Some(address) = listen {
            builder = builder.listen(address.to_string());
        }
        if let Some(group) = socket_group {
            builder = builder.socket_group(group);
        }
        if let Some(address) = pre_init_listen {
            builder = builder.pre_init_listen(address.to_string());
        }
        if let Some(address) = health_listen {
            builder = builder.health_listen(address.to_string());
        }
        if let Some(path) = audit_log {
            builder = builder.audit_log(path);
        }
        if let Some(count) = requests {
            builder = builder.requests_max(count);
        }
        if let Some(timeout) = request_timeout {
            builder = builder.request_timeout(timeout);
        }
        if let Some(interval) = backup_every.or(backup_dir.is_some().then_some(DAILY)) {
            let schedule = BackupSchedule::every(interval).kept(backup_keep);
            builder = builder.backups(match backup_dir {
                Some(dir) => schedule.dir(dir),
                None => schedule,
            });
        }
        if let Some((ticket, port)) = register {
            builder = builder.register(ticket, port);
        }
        if let Some(file) = bootstrap {
            builder = builder.bootstrap(file);
        }
        builder
    }
}

/// Runs a daemon, and opens its log file again after each HUP.
async fn with_log(log: Option<LogFile>, run: impl Future<Output = Result<(), RunError>>) -> anyhow::Result<()> {
    let Some(log) = log else {
        return Ok(run.await?);
    };
    let mut hangup = signal(SignalKind::hangup()).context("cannot listen for the signal HUP")?;
    let mut run = std::pin::pin!(run);
    loop {
        tokio::select! {
            ended = &mut run => return Ok(ended?),
            Some(()) = hangup.recv() => {
                let log = log.clone();
                match tokio::task::spawn_blocking(move || log.reopen()).await {
                    Ok(Ok(())) => tracing::info!("opened the log file again"),
                    Ok(Err(e)) => tracing::error!(error = %e, "cannot open the log file again, keeping the old one"),
                    Err(e) => tracing::error!(error = %e, "failed to open the log file again"),
                }
            }
        }
    }
}

/// Half of the processors, because the log and SQLite write on threads of their own, and fewer workers wake each other
/// less often. On two processors a request takes 10 to 25 % less time with one worker than with two
/// (doc/performance.md).
fn worker_threads() -> usize {
    let processors = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    (processors / 2).clamp(1, 8)
}

impl DemoDaemon {
    pub(crate) fn main(self) -> ExitCode {
        let dir = self.dir.clone();
        // No owner joins this thread, because it ends the process.
        std::thread::spawn(move || {
            // The demo never writes to this pipe, so the copy ends when the demo does.
            let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
            // The daemon still runs and may create a file during the removal, so a failed removal is repeated.
            for _ in 0..50 {
                if fs::remove_dir_all(&dir).is_ok() || !dir.exists() {
                    break;
                }
                std::thread::sleep(Duration::from_millis(20));
            }
            // Succeeds only for the last member, because then the demo's own directory is empty.
            if let Some(parent) = dir.parent() {
                let _ = fs::remove_dir(parent);
            }
            process::exit(0);
        });
        self.options.run(self.dir, |builder| builder)
    }
}

fn heartbeat(text: &str) -> Result<Duration, String> {
    match parse_duration(text).map_err(|e| e.to_string())? {
        Duration::ZERO => Err("the interval must be longer than 0 s; the default is 10s".into()),
        duration => Ok(duration),
    }
}

pub(crate) fn voters(text: &str) -> Result<usize, String> {
    match text.parse::<usize>().map_err(|e| e.to_string())? {
        count if count % 2 == 1 => Ok(count),
        _ => Err("an even number of voters survives no more losses than one voter less; give an odd number".into()),
    }
}

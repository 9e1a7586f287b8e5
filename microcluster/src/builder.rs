//! The builder with which an application configures and starts its daemon.

// Rustdoc lists methods in the order of these modules, then those of this file. Blank lines keep rustfmt from sorting.
mod essentials;
mod jobs;

mod authentication;
mod budgets;
mod embedding;
mod observability;
#[cfg(feature = "internal")]
mod overrides;
mod unattended;
mod upgrades;

use std::path::PathBuf;
use std::time::Duration;

use tokio::signal::unix::SignalKind;

use crate::application::Application;
use crate::config::{BackupSchedule, Settings};
use crate::db::{Counter, LogEntries};
#[cfg(doc)]
use crate::hooks::Hooks;
use crate::module::Module;
use crate::modules;
#[cfg(feature = "s3")]
use crate::modules::backup::{BackupBucket, BucketSetting};
use crate::modules::feeds::History;

/// The entry point for running a cluster member. Start with [`Daemon::builder`].
///
/// ```no_run
/// use std::time::Duration;
///
/// use microcluster::Daemon;
///
/// # async fn example() -> Result<(), microcluster::RunError> {
/// Daemon::builder("/var/lib/myapp")
///     .version(env!("CARGO_PKG_VERSION"))
///     .heartbeat_interval(Duration::from_secs(10))
///     .run()
///     .await
/// # }
/// ```
///
/// # Effects on the process
///
/// - The SDK wraps SQLite's allocator before `main`, for its memory budgets. Do not replace that allocator, or use
///   SQLite before `main`.
/// - It hooks SQLite's time zone function to reject `'localtime'` in writes, and registers VFSs for replicated time and
///   storage errors. Your own connections and the default VFS stay the same.
/// - To return free memory, it sets glibc's `M_MMAP_THRESHOLD` to 2 MiB and `M_TRIM_THRESHOLD` to 4 MiB, and calls
///   `malloc_trim`. This affects all users of `malloc`.
/// - It raises the soft limit of open files to the hard limit. Child processes inherit that.
/// - It logs through `tracing`. A `log` logger alone prints the span of each request as an error, and openraft floods
///   it while a member is down, unless you set the filter `openraft=off`.
/// - It reads no `MICROCLUSTERD_…` variable. Only `microclusterd_options::Options` reads them.
/// - The log names a handler that blocks its thread for a second. `Options::run` starts at least two worker threads.
///   `#[tokio::main]` starts one per core, so set its `worker_threads` for machines with a single core.
#[derive(Debug)]
pub struct Daemon;

/// Configures and starts a daemon. Created by [`Daemon::builder`].
///
/// The methods are grouped by topic. Most applications need only the [essentials](#essentials). Under
/// `microclusterd_options::Options`, an operator's flag or variable overrides the value that is set here.
#[derive(Clone, Debug)]
#[must_use]
pub struct Builder {
    application: Application,
}

impl Daemon {
    /// Returns a builder for a daemon with this state directory. The directory is created at startup if it is missing.
    /// Only one daemon can use it at a time.
    pub fn builder(state_dir: impl Into<PathBuf>) -> Builder {
        Builder { application: Application::new(Settings::new(state_dir.into()), modules::built_in) }
    }
}

/// # Membership and replication
impl Builder {
    /// Sets how often the leader checks that the members are alive. Default: 10 s; minimum: 100 ms. This does not
    /// affect the failover time.
    pub fn heartbeat_interval(mut self, interval: Duration) -> Self {
        self.application.settings.heartbeat_interval = interval;
        self
    }

    /// Sets how often the leader compares all replicas and rebuilds those that differ from the majority. Default: once
    /// a day; range: 1 s to a year. Every member reads its whole database for each comparison. The first comparison
    /// runs ten minutes after startup, or after one interval if that is shorter.
    pub fn verify_interval(mut self, interval: Duration) -> Self {
        self.application.settings.verify_interval = interval;
        self
    }

    /// Sets the number of voters, which must be odd. Default: 3. Every write needs a majority of them, so 3 voters
    /// tolerate the loss of one, and 5 the loss of two.
    ///
    /// This applies only when the daemon bootstraps a cluster. After that, the number is a cluster setting, which
    /// [`Client::change_cluster_settings`](microcluster_client::Client::change_cluster_settings) changes. A daemon
    /// started with a different number logs the mismatch.
    pub fn voters(mut self, count: usize) -> Self {
        self.application.settings.role_flags.voters = Some(count);
        self
    }

    /// Sets the number of stand-by members, which replace an unresponsive voter. Default: 3. Any further members are
    /// spares, which replace a voter if there is no stand-by. Like [`Builder::voters`], this applies only at bootstrap.
    pub fn stand_bys(mut self, count: usize) -> Self {
        self.application.settings.role_flags.stand_bys = Some(count);
        self
    }

    /// Sets this machine's failure domain. Members in one domain, such as a rack, are expected to fail together, so the
    /// cluster spreads its voters across domains. This applies when the daemon bootstraps or joins, unless that request
    /// names another domain. Default: 0, no domain.
    pub fn failure_domain(mut self, domain: u64) -> Self {
        self.application.settings.failure_domain = domain;
        self
    }

    /// Lets the only member of a cluster start although this binary cannot repeat a write in these log entries. The
    /// daemon drops each such write as a whole, keeps the old database in an archive, and warns in `status`. The writes
    /// may have been acknowledged, so leave this to the operator: `microclusterd` and applications built on it have the
    /// option `--skip-entry`. Each call adds entries.
    pub fn skip_entries(mut self, entries: LogEntries) -> Self {
        self.application.settings.skipped_entries.push(entries);
        self
    }
}

/// # Listeners
impl Builder {
    /// Sets the bind address (`ip:port`), if other members reach this one at a different address: behind NAT, or in a
    /// container with a published port. `0.0.0.0:9000` binds all interfaces. Default: the cluster address. Startup
    /// fails if the address is invalid.
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        let parsed = address.into().parse().map_err(|e| format!("invalid listen address: {e}"));
        self.application.settings.listen = self.keep_error("listen", parsed);
        self
    }

    /// Sets an address (`ip:port`) on which the daemon listens, with its own certificate, until it bootstraps or joins.
    /// It serves the Core API and application routes that are available before initialisation
    /// ([`CoreApiServer::pre_init`](crate::CoreApiServer::pre_init)). Startup fails if the address is invalid or
    /// overlaps with a server's.
    pub fn pre_init_listen(mut self, address: impl Into<String>) -> Self {
        let parsed = address.into().parse().map_err(|e| format!("invalid pre-init address: {e}"));
        self.application.settings.pre_init_listen = self.keep_error("pre_init_listen", parsed);
        self
    }

    /// Sets whether servers [without TLS](crate::AdditionalServer::without_tls) may listen on addresses other than
    /// loopback. Default: `false`. Leave this decision to the operator, because such traffic can be read and modified
    /// in transit: `microclusterd` and applications built on it have the option `--allow-plain-http`.
    pub fn allow_plain_http(mut self, allow: bool) -> Self {
        self.application.settings.allow_plain_http = allow;
        self
    }
}

/// # Histories
impl Builder {
    /// Runs a [`History`]: a change log table that the application writes itself. Each member reads the changes for its
    /// subscribers, and the leader deletes old ones.
    pub fn history<T: Send + Sync + 'static>(self, history: &History<T>) -> Self {
        self.with_root(|root| root.history(history))
    }
}

/// # Backups
impl Builder {
    /// Enables scheduled backups of the cluster on this member. See [`BackupSchedule`]. Default: no backups.
    pub fn backups(mut self, schedule: BackupSchedule) -> Self {
        self.application.settings.backups = Some(schedule);
        self
    }

    /// Enables scheduled backups to S3, with log archiving between them for point-in-time recovery. See
    /// [`BackupBucket`]. The leader uploads them, so configure this on all members. The schedule's directory is
    /// ignored.
    ///
    /// The bucket must be [encrypted](BackupBucket::encrypted), or explicitly [unencrypted](BackupBucket::unencrypted).
    /// Otherwise a daemon without a cluster fails to start. A member starts, fails `status --check`, and uploads only
    /// to a prefix that is already unencrypted.
    #[cfg(feature = "s3")]
    #[doc(alias("pitr", "s3"))]
    pub fn backups_to(self, bucket: BackupBucket, schedule: BackupSchedule) -> Self {
        self.shared(std::sync::Arc::new(BucketSetting { bucket, schedule }))
    }

    /// Registers a sequence whose numbers must never be reused, even after a restore from a backup. See [`Counter`].
    /// Feeds and histories do not need this.
    pub fn counter(self, counter: Counter) -> Self {
        self.with_root(|root| root.counter(counter))
    }
}

/// # Shutdown
impl Builder {
    /// Sets how long in-flight requests may continue during a graceful shutdown. Default: 5 s.
    ///
    /// This is also the timeout of [`Hooks::on_stop`], except that the hook gets 5 s if the drain timeout is 0.
    pub fn drain_timeout(mut self, timeout: Duration) -> Self {
        self.application.settings.drain_timeout = timeout;
        self
    }

    /// Makes a member that is asked to stop keep serving for this long, while `/readyz` already fails. Choose at least
    /// twice the time that a load balancer needs to notice. In the second half, the member asks clients to reconnect.
    /// It then waits for the open transactions of its [sessions](crate::db::Session), for up to the
    /// [drain timeout](Builder::drain_timeout). Default: no delay.
    pub fn shutdown_delay(mut self, delay: Duration) -> Self {
        self.application.settings.shutdown_delay = delay;
        self
    }

    /// Makes this member keep its vote at every graceful shutdown, so that restarts and full shutdowns do not change
    /// the voters. The leader still replaces a voter that stays down. Default: the vote passes to another member.
    pub fn keep_vote(mut self, keep: bool) -> Self {
        self.application.settings.keeps_vote = keep;
        self
    }

    /// Sets the signals that stop the daemon in [`Builder::run`]. Default: TERM, INT, QUIT and PWR. With an empty list,
    /// the application handles signals itself and stops the daemon through `/core/control/shutdown`.
    ///
    /// ```
    /// use microcluster::{Daemon, SignalKind};
    ///
    /// let signals = [SignalKind::terminate(), SignalKind::user_defined1()];
    /// let daemon = Daemon::builder("/var/lib/myapp").stop_signals(signals);
    /// ```
    ///
    /// A second signal, other than PWR, makes the process exit immediately. Startup fails if a signal cannot be
    /// handled, such as KILL.
    pub fn stop_signals(mut self, signals: impl IntoIterator<Item = SignalKind>) -> Self {
        self.application.settings.stop_signals = Some(signals.into_iter().collect());
        self
    }

    /// Makes [`Builder::start`] and [`Builder::start_ready`] notify systemd as [`Builder::run`] does, for a unit with
    /// `Type=notify`. The daemon sends `READY=1` once it is running, even without a quorum, and then feeds the watchdog
    /// if the unit has `WatchdogSec=`. It sends `STOPPING=1` when it shuts down, so the process must then exit. Omit
    /// this if the application notifies systemd itself, or outlives its daemon.
    pub fn notify_systemd(mut self) -> Self {
        self.application.settings.notifies_systemd = true;
        self
    }
}

/// # Hook options
impl Builder {
    /// Sets whether a removed member runs `on_stop` before it leaves the cluster and `on_start` afterwards, as if the
    /// daemon had restarted. Use this if the application starts its services in `on_start`. Default: `false`.
    pub fn restart_hooks(mut self, restart: bool) -> Self {
        self.application.settings.restart_hooks = restart;
        self
    }

    /// Sets whether [`Hooks::on_daemon_config_update`] also runs on the other members when this member's configuration
    /// changes. The hook then has to compare `config.name` with its own member's name. Default: `false`.
    pub fn broadcast_config_updates(mut self, broadcast: bool) -> Self {
        self.application.settings.broadcasts_config = broadcast;
        self
    }

    /// Sets the timeout for a hook. Default: 60 s. A hook may first wait as long for other hooks. The daemon's own
    /// timeouts allow for this time. A client without its own timeout waits ten minutes for a bootstrap, join, removal
    /// or configuration change.
    pub fn hook_timeout(mut self, timeout: Duration) -> Self {
        self.application.settings.hook_timeout = timeout;
        self
    }

    /// Sets a separate timeout for [`Hooks::on_start`], for an application that takes long to start its services.
    /// `Duration::MAX` disables it. Default: the [timeout of all hooks](Builder::hook_timeout), not counting the time
    /// for which `on_start` blocks its thread.
    pub fn on_start_timeout(mut self, timeout: Duration) -> Self {
        self.application.settings.on_start_timeout = Some(timeout);
        self
    }
}

/// # Modules
impl Builder {
    /// Adds a [`Module`], typically provided by a library. The order of modules does not matter. Startup fails if two
    /// modules have the same name.
    pub fn module(mut self, module: impl Into<Module>) -> Self {
        self.application.modules.push(module.into());
        self
    }

    /// Declares that this release has dropped a module that an earlier release had. Without this, the daemon does not
    /// start in a cluster that has the module's tables, because it could be an older release.
    ///
    /// The tables remain until an application schema migration drops them. Keep this call in later releases.
    ///
    /// Members with and without the module serve side by side during the rolling upgrade, unless other migrations are
    /// pending.
    pub fn without_module(mut self, name: impl Into<String>) -> Self {
        self.application.dropped_modules.push(name.into());
        self
    }

    /// Calls a method of the module that holds the application's own parts.
    fn with_root(mut self, add: impl FnOnce(Module) -> Module) -> Self {
        self.application.root = add(self.application.root);
        self
    }

    /// Returns the value that a method has parsed, or keeps its error for startup. The method's last call counts.
    fn keep_error<T>(&mut self, method: &'static str, parsed: Result<T, String>) -> Option<T> {
        let errors = &mut self.application.settings.parse_errors;
        errors.remove(method);
        parsed.map_err(|error| errors.insert(method, error)).ok()
    }
}

/// # Testing
#[cfg(feature = "test-util")]
impl Builder {
    /// For tests: sets how long this member, as the leader, waits for an admitted daemon to confirm its join. Default:
    /// 60 s.
    pub fn pending_timeout(mut self, timeout: Duration) -> Self {
        self.application.settings.pending_timeout = timeout;
        self
    }

    /// For tests: lengthens the 500 ms after which an unresponsive member counts as down. The leader skips the hooks of
    /// such a member, so a test of exact hook calls needs more time on a busy machine. Elections are not affected.
    pub fn extra_response_time(mut self, extra: Duration) -> Self {
        self.application.settings.extra_response_time = extra;
        self
    }

    /// For tests: makes this daemon report a different SQLite version number.
    pub fn sqlite_version(mut self, number: u64) -> Self {
        self.application.settings.sqlite = number;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_wrong_list_or_setting_is_rejected_before_anything_is_opened() {
        let dir = tempfile::tempdir().unwrap();
        let builder = || Daemon::builder(dir.path()).schema(["CREATE TABLE a (x)"]).api_extensions(["a"]);
        for (builder, named) in [
            (builder().schema(["CREATE TABLE b (x)"]), "Builder::schema was called twice"),
            (builder().api_extensions(["b"]), "Builder::api_extensions was called twice"),
            (
                Daemon::builder(dir.path())
                    .schema(["CREATE TABLE a (x)".to_owned(), format!("{} DROP TABLE a", crate::MACHINES_TABLE)]),
                "core_machines is empty until",
            ),
            (
                Daemon::builder(dir.path())
                    .schema([crate::MACHINES_TABLE, "DROP TABLE core_machines; CREATE TABLE core_machines (id, name)"]),
                "without its constraint filled_by_microcluster",
            ),
            (
                builder().serves_schema_since(2),
                "Builder::serves_schema_since(2) names more than the 1 schema migrations",
            ),
            (builder().listen("a:1").health_listen("127.0.0.1:1"), "invalid listen address: address \"a:1\""),
            (builder().listen("a:1").listen("127.0.0.1:0"), "--listen (Builder::listen) needs a fixed port"),
            (builder().health_listen("9000"), "invalid address for health checks"),
            (builder().health_listen("127.0.0.1:0"), "(Builder::health_listen) needs a fixed port"),
            (builder().proxy_protocol_from("lb.example").proxy_protocol_from("::1"), "\"lb.example\" is neither"),
            (builder().voters(2), "there cannot be 2 voters"),
            (builder().operation_records_max(0), "--operation-record-count"),
            (builder().memory_budget(256), "(Builder::memory_budget) is 256 bytes"),
            (builder().temp_file_limit(0), "set at least 1MiB"),
            (builder().wal_limit((8 << 20) - 1), "--wal-limit"),
            (builder().module(Module::new("m").serves_schema_since(1)), "0 schema migrations of the module m"),
        ] {
            let rejected = builder.start().await.map(|_| ()).unwrap_err().to_string();
            assert!(rejected.contains(named), "{rejected}");
        }
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn an_ambiguous_endpoint_keeps_a_new_daemon_from_starting() {
        let host = || crate::Endpoint::new("{zone}/{host}").get(async || ());
        for (endpoint, named) in [
            (host().get(async || ()), Some("/m/{zone}/{host} has two actions for GET")),
            (host().alias("old/{host}/{zone}"), Some("old/{host}/{zone} moves a parameter")),
            (host().alias("old/{region}/{host}"), None),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let server = crate::Server::core_api().resources(crate::Resources::at("m").endpoint(endpoint));
            match (Daemon::builder(dir.path()).server("m", server).start().await, named) {
                (Err(error), Some(named)) => assert!(error.to_string().contains(named), "{error}"),
                (started, named) => assert!(started.is_ok() && named.is_none(), "{named:?}"),
            }
        }
    }
}

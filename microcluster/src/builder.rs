//! What a product calls to describe its daemon.

mod jobs;
mod observe;
mod unattended;
mod upgrades;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::signal::unix::SignalKind;

use crate::backup::{BackupBucket, Shipping};
use crate::changes::{Feed, History};
use crate::config::{BackupSchedule, Settings};
use crate::daemon::{self, Handle, Product, RunError, StartError};
use crate::db::{Counter, SchemaUpdate};
use crate::extension::Server;
use crate::hooks::Hooks;
use crate::module::Module;
use crate::oidc::Issuers;

/// Shortest time between two heartbeats.
const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Shortest time between two comparisons of the members' databases.
const VERIFY_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Longest time between two comparisons of the members' databases.
const VERIFY_INTERVAL_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// Longest time that a hook may take. The limit keeps sums of timeouts from overflowing.
const HOOK_TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// A clustered daemon.
///
/// ```no_run
/// use std::time::Duration;
///
/// use microcluster::Daemon;
///
/// # async fn example() -> Result<(), microcluster::RunError> {
/// Daemon::builder("/var/lib/product")
///     .version(env!("CARGO_PKG_VERSION"))
///     .heartbeat_interval(Duration::from_secs(10))
///     .run()
///     .await
/// # }
/// ```
#[derive(Debug)]
pub struct Daemon;

/// Describes a daemon and starts it; made with [`Daemon::builder`].
#[derive(Clone, Debug)]
#[must_use]
pub struct Builder {
    product: Product,
}

impl Daemon {
    /// Describes a daemon with this state directory. The start creates the directory if it is missing. Only one daemon
    /// can use it at a time.
    pub fn builder(state_dir: impl Into<PathBuf>) -> Builder {
        Builder { product: Product::new(Settings::new(state_dir.into())) }
    }
}

impl Builder {
    /// The version of the product, as the API shows it. Default: the version of this crate.
    pub fn version(mut self, version: impl Into<String>) -> Self {
        self.product.settings.version = version.into();
        self
    }

    /// How often the leader checks whether the members are alive: default 10 s, at least 100 ms. It does not affect how
    /// soon a new leader is elected.
    pub fn heartbeat_interval(mut self, interval: Duration) -> Self {
        self.product.settings.heartbeat_interval = interval.max(HEARTBEAT_INTERVAL_MIN);
        self
    }

    /// How often the leader compares the databases of all members, and rebuilds those that differ from most: default
    /// once a day, at least 1 s, at most a year. For each comparison every member reads its whole database. The first
    /// one is ten minutes after the start, or after one interval if that is shorter.
    pub fn verify_interval(mut self, interval: Duration) -> Self {
        self.product.settings.verify_interval = interval.clamp(VERIFY_INTERVAL_MIN, VERIFY_INTERVAL_MAX);
        self
    }

    /// How many members vote: an odd number, default 3. Every write needs a majority of them, so 3 voters survive the
    /// loss of one, and 5 the loss of two.
    ///
    /// This applies when the daemon bootstraps a cluster. From then on the number is a setting of the cluster, which
    /// [`Client::change_cluster_settings`](microcluster_client::Client::change_cluster_settings) changes. A daemon that
    /// is started with another number logs the difference.
    pub fn voters(mut self, count: usize) -> Self {
        self.product.settings.role_flags.voters = Some(count);
        self
    }

    /// How many members stand by to replace a voter that does not answer: default 3. Further members are spare; they
    /// replace a voter if there is no stand-by. Like [`Builder::voters`], this applies to a bootstrap.
    pub fn stand_bys(mut self, count: usize) -> Self {
        self.product.settings.role_flags.stand_bys = Some(count);
        self
    }

    /// Where the daemon listens as a member, `ip:port`, if the other members reach it at a different address: behind
    /// NAT, or in a container with a published port. `0.0.0.0:9000` is every address of the machine. Default: the
    /// cluster address. The start refuses an invalid address.
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.product.listen = Some(address.into());
        self
    }

    /// The group, by name or number, that may use the control socket beside the daemon's own user.
    pub fn socket_group(mut self, group: impl Into<String>) -> Self {
        self.product.settings.socket_group = Some(group.into());
        self
    }

    /// An address, `ip:port`, where the daemon listens until it bootstraps or joins, with its own certificate. It
    /// serves the routes of the Core API and of the product that exist before that
    /// ([`CoreApiServer::pre_init`](crate::CoreApiServer::pre_init)). The start refuses an invalid address, and one
    /// that overlaps with a server's.
    pub fn pre_init_listen(mut self, address: impl Into<String>) -> Self {
        self.product.pre_init_listen = Some(address.into());
        self
    }

    /// Whether servers [without TLS](crate::AdditionalServer::without_tls) may listen beyond loopback. This is for the
    /// operator to decide, because everything on such connections can be read and changed on the way: `microclusterd`
    /// and its products have the option `--allow-plain-http`. Default: no.
    pub fn allow_plain_http(mut self, allow: bool) -> Self {
        self.product.settings.allow_plain_http = allow;
        self
    }

    /// The product's schema updates, oldest first. Each is one or more SQL statements, or a
    /// [function](SchemaUpdate::function).
    ///
    /// Append only: never change an entry that was released. The cluster applies a new update once, when all members
    /// have it. Until then the members that have it wait (`Database is waiting for an upgrade`) and the others serve,
    /// unless the release [serves the older schema](Builder::serves_schema_since) too.
    /// An update runs on every member, so its result may depend only on the database.
    ///
    /// Call this once. With two lists, an update added to the first would renumber those of the second, so the daemon
    /// does not start.
    pub fn schema<S: Into<SchemaUpdate>>(mut self, updates: impl IntoIterator<Item = S>) -> Self {
        self.product.note_list("schema");
        self.product.schema = updates.into_iter().map(Into::into).collect();
        self.product.settings.schema_external_version = self.product.schema.len() as u64;
        self
    }

    /// Names of the additions to the product's API since its first version, oldest first. Append only, and one list,
    /// like the schema. A member with new entries serves at once, and has them
    /// ([`State::has_extension`](crate::State::has_extension)) when all members do.
    pub fn api_extensions<S: Into<String>>(mut self, extensions: impl IntoIterator<Item = S>) -> Self {
        self.product.note_list("api_extensions");
        self.product.settings.api_extensions = extensions.into_iter().map(Into::into).collect();
        self
    }

    /// Records each change of the rows of some tables, made by any SQL: see [`changes`](crate::changes). Handlers and
    /// tasks follow it with [`State::feed`](crate::State::feed), and clients with [`feed`](crate::feed) as an action.
    ///
    /// A daemon does not start if a feed cannot follow one of its tables. A table that joins or leaves a feed does so
    /// with the next schema update.
    pub fn feed(mut self, name: impl Into<String>, feed: impl Into<Feed>) -> Self {
        self.product.feeds.push((name.into(), feed.into()));
        self
    }

    /// Numbers that the cluster must not give twice, also not after a restore from a backup: see [`Counter`]. Feeds and
    /// histories need no counter.
    pub fn counter(mut self, counter: Counter) -> Self {
        self.product.counters.push(counter);
        self
    }

    /// Keeps backups of the cluster on this member: see [`BackupSchedule`]. Default: none.
    pub fn backups(mut self, schedule: BackupSchedule) -> Self {
        self.product.settings.backups = Some(schedule);
        self
    }

    /// Keeps backups of the cluster in S3, and the log between them, so that the state of any moment can be restored:
    /// see [`BackupBucket`]. The leader does the work, so all members need this. The folder of the schedule has no
    /// meaning here.
    pub fn backups_to(self, bucket: BackupBucket, schedule: BackupSchedule) -> Self {
        self.shared(Arc::new(Shipping::new(bucket, schedule)))
    }

    /// Lets the users of these issuers of OpenID Connect in: see [`Issuers`]. All members need the same.
    pub fn issuers(self, issuers: Issuers) -> Self {
        self.shared(Arc::new(issuers))
    }

    /// Runs a history: a table of changes that the product itself writes, see [`History`]. Each member reads the
    /// changes for its followers, and the leader removes old ones.
    pub fn history<T: Send + Sync + 'static>(mut self, history: &History<T>) -> Self {
        self.product.histories.add(history);
        self.product.counters.push(history.counter());
        self
    }

    /// How long a stopping daemon lets requests go on: default 5 s.
    pub fn drain_timeout(mut self, timeout: Duration) -> Self {
        self.product.settings.drain_timeout = timeout;
        self
    }

    /// Adds code that runs when the daemon or its cluster changes. This can be called several times: the hooks of an
    /// event run one after the other, see [`Hooks`].
    pub fn hooks(mut self, hooks: impl Hooks) -> Self {
        self.product.hooks.add(hooks);
        self
    }

    /// Whether a member that is removed runs `on_stop` before it leaves the cluster, and `on_start` afterwards, as if
    /// the daemon was restarted. For a product that starts its services in `on_start`. Default: no.
    pub fn restart_hooks(mut self, restart: bool) -> Self {
        self.product.restart_hooks = restart;
        self
    }

    /// The failure domain of this machine: members of one domain, such as a rack, are expected to fail together. The
    /// voters are spread over the domains. It applies when the daemon bootstraps or joins, unless the request names
    /// another one. Default: 0, no domain.
    pub fn failure_domain(mut self, domain: u64) -> Self {
        self.product.failure_domain = domain;
        self
    }

    /// The signals that stop the daemon in [`Builder::run`]: default TERM, INT, QUIT and PWR. Without any, the product
    /// handles signals itself, and stops the daemon with `/core/control/shutdown`.
    ///
    /// ```
    /// use microcluster::{Daemon, SignalKind};
    ///
    /// let signals = [SignalKind::terminate(), SignalKind::user_defined1()];
    /// let daemon = Daemon::builder("/var/lib/product").stop_signals(signals);
    /// ```
    ///
    /// The second of these signals ends the process at once, except PWR. The daemon does not start with a signal that
    /// cannot be handled, such as KILL.
    pub fn stop_signals(mut self, signals: impl IntoIterator<Item = SignalKind>) -> Self {
        self.product.stop_signals = signals.into_iter().collect();
        self
    }

    /// How long a hook may take, including the wait for its turn: default 60 s. The daemon's own timeouts include this
    /// time. A client waits ten minutes for a bootstrap, a join, a removal or a change of the configuration, unless it
    /// has a timeout of its own.
    pub fn hook_timeout(mut self, timeout: Duration) -> Self {
        self.product.settings.hook_timeout = timeout.min(HOOK_TIMEOUT_MAX);
        self
    }

    /// For tests: how long this member, as the leader, waits for an admitted joiner to ask for its confirmation.
    /// Default 60 s.
    #[cfg(feature = "test-util")]
    pub fn pending_timeout(mut self, timeout: Duration) -> Self {
        self.product.settings.pending_timeout = timeout;
        self
    }

    /// For tests: pretends that the SQLite of this daemon has another version number.
    #[cfg(feature = "test-util")]
    pub fn sqlite_version(mut self, number: u64) -> Self {
        self.product.settings.sqlite = number;
        self
    }

    /// Adds a server: [`Server::core_api`](crate::Server::core_api) or [`Server::listen`](crate::Server::listen). Its
    /// name has the form of a member's name: labels of letters, digits and hyphens, with dots between them. The start
    /// refuses servers that contradict each other, before anything listens.
    pub fn server(mut self, name: impl Into<String>, server: impl Into<Server>) -> Self {
        self.product.servers.push((name.into(), server.into()));
        self
    }

    /// Shares a value with all handlers, which take it as [`Shared`](crate::Shared), and with the hooks, which call
    /// [`State::shared`](crate::State::shared). There is one value of each type; a second one replaces the first.
    pub fn shared<T: Send + Sync + 'static>(mut self, value: Arc<T>) -> Self {
        self.product.values.insert(value);
        self
    }

    /// Adds a part that a library brings along: see [`Module`]. The order of the modules does not matter. The start
    /// refuses two modules of one name.
    pub fn module(mut self, module: impl Into<Module>) -> Self {
        self.product.modules.push(module.into());
        self
    }

    /// Names a module that an earlier release of the product had, and this one has given up. Without this the daemon
    /// does not start in a cluster with the module's tables, because it could be an older release.
    ///
    /// The tables stay; a schema update of the product can delete them. Keep this call in later releases.
    pub fn without_module(mut self, name: impl Into<String>) -> Self {
        self.product.given_up.push(name.into());
        self
    }

    /// Starts the daemon in this process, and returns when it is up.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start(self) -> Result<Handle, StartError> {
        daemon::start(self.product).await
    }

    /// Runs the daemon until a [signal](Builder::stop_signals) or `/core/control/shutdown` stops it. A second TERM, INT
    /// or QUIT ends the process at once, with exit code 1. HUP makes the daemon read its certificates again. Tells
    /// systemd when the daemon is ready.
    ///
    /// # Errors
    /// When the daemon cannot start, or an error stops it.
    pub async fn run(self) -> Result<(), RunError> {
        daemon::run(self.product).await
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_wrong_list_is_refused_before_anything_is_opened() {
        let dir = tempfile::tempdir().unwrap();
        let builder = || Daemon::builder(dir.path()).schema(["CREATE TABLE a (x)"]).api_extensions(["a"]);
        for (twice, named) in [
            (builder().schema(["CREATE TABLE b (x)"]), "Builder::schema was called twice"),
            (builder().api_extensions(["b"]), "Builder::api_extensions was called twice"),
            (builder().serves_schema_since(2), "Builder::serves_schema_since(2) names more than the 1 schema updates"),
            (builder().module(Module::new("m").serves_schema_since(1)), "0 schema updates of the module m"),
        ] {
            let refused = twice.start().await.map(|_| ()).unwrap_err().to_string();
            assert!(refused.contains(named), "{refused}");
        }
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}

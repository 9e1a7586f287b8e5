//! Typed daemon configuration: the settings and the contents of `daemon.yaml`.

mod backup_schedule;
mod budget_sizes;
mod operation_limits;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use microcluster_client::{Address, DaemonConfig, HostAddress, Name, Secret, ServerConfig};
use microcluster_db::{LogEntries, WriteTimeouts};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::SignalKind;

use crate::yaml;

pub use backup_schedule::BackupSchedule;
pub(crate) use budget_sizes::BudgetSizes;
pub(crate) use operation_limits::OperationLimits;

/// API extensions of the daemon itself: features beyond the endpoints that clients may rely on.
const EXTENSIONS_INTERNAL: [&str; 2] = ["internal:runtime_extension_v1", "internal:rename_core_endpoints"];

/// The oldest versions of a cluster with which this release serves. Without a value, it serves with its own alone.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServesSince {
    pub schema: Option<u64>,
    pub sqlite: Option<u64>,
    /// By the name of the module.
    pub modules: BTreeMap<String, u64>,
}

/// How many members vote and how many stand by; all others are spare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RoleCounts {
    pub voters: usize,
    pub stand_bys: usize,
}

/// The role counts that the flags of a daemon set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoleFlags {
    pub voters: Option<usize>,
    pub stand_bys: Option<usize>,
}

impl RoleFlags {
    /// The counts, with the defaults for those that no flag sets.
    pub(crate) fn counts(self) -> RoleCounts {
        let usual = RoleCounts::default();
        RoleCounts { voters: self.voters.unwrap_or(usual.voters), stand_bys: self.stand_bys.unwrap_or(usual.stand_bys) }
    }
}

/// How a daemon becomes a member without `microctl init`. A member ignores all of it.
#[derive(Clone, Debug, Default)]
pub struct Unattended {
    /// The file with a ticket, and the port of the cluster address.
    pub register: Option<(PathBuf, u16)>,
    /// The file that describes a new cluster.
    pub bootstrap: Option<PathBuf>,
    /// The cluster address of a daemon that bootstraps or joins during its first start.
    pub address: Option<HostAddress>,
    /// The name of that daemon, if it is not the host name. A member ignores it, even if it is invalid.
    pub name: Option<String>,
    /// With a token, that daemon joins.
    pub join_token: Option<Secret>,
}

impl Unattended {
    /// Whether there is a join token, and it is not empty.
    pub(crate) fn has_join_token(&self) -> bool {
        self.join_token.as_ref().is_some_and(|token| !token.expose().trim().is_empty())
    }

    /// Whether the daemon may bootstrap a cluster without an operator.
    pub(crate) fn may_bootstrap(&self) -> bool {
        self.bootstrap.is_some() || self.address.is_some()
    }
}

/// The settings of a daemon. The builder's methods fill them, and the operator's flags then overwrite the public
/// fields. Startup validates the result in `daemon/settings_check.rs`, and it is fixed from then on.
///
/// `Settings::new` has the defaults; `Default` only supplies the empty values.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// How often the leader checks the members.
    pub heartbeat_interval: Duration,
    /// Role counts for a cluster that this daemon bootstraps, or that does not have this setting yet.
    pub role_flags: RoleFlags,
    /// A voter does not pass its vote on when it stops.
    pub keeps_vote: bool,
    /// The log entries whose failing writes a sole member drops at startup.
    pub skipped_entries: Vec<LogEntries>,
    /// How the daemon becomes a member without `microctl init`.
    pub unattended: Unattended,
    /// Where this daemon listens as a member. `None`: at its cluster address.
    pub listen: Option<Address>,
    /// The address that is open until bootstrap or join.
    pub pre_init_listen: Option<Address>,
    /// Where `/livez` and `/readyz` are served over plain HTTP.
    pub health_listen: Option<Address>,
    /// Group that may use the control socket, by name or number.
    pub socket_group: Option<String>,
    /// Servers without TLS may listen beyond loopback.
    pub allow_plain_http: bool,
    /// The CORS origins that the operator allows, as (server, origin). The server may be a module's.
    pub server_origins: Vec<(String, String)>,
    /// How long a member that is asked to stop keeps serving first.
    pub shutdown_delay: Duration,
    /// The file of the audit log.
    pub audit_log: Option<PathBuf>,
    /// Requests to the application and of SQL that are handled at the same time.
    pub requests_max: usize,
    /// The limits of memory, temporary files and the write-ahead log.
    pub budgets: BudgetSizes,
    /// The limits of each caller's recorded operations.
    pub operation_limits: OperationLimits,
    /// How long a request to the application may take until its response begins, unless its action has a timeout.
    pub request_timeout: Option<Duration>,
    /// The timeouts of the writes that start on this member.
    pub write_timeouts: WriteTimeouts,
    /// The backups that this member makes by itself.
    pub backups: Option<BackupSchedule>,
    /// The errors of the builder methods that could not parse their string, by the method's name. Each fails startup,
    /// so whoever replaces such a value removes its entry.
    pub parse_errors: BTreeMap<&'static str, String>,
    /// Why settings were rejected, each with its cause and the next step. A daemon without a cluster fails to start. A
    /// member starts with a safe behaviour in their place, because its package may have restarted it unattended, and
    /// fails `status --check`.
    pub rejected: Vec<String>,

    pub(crate) state_dir: PathBuf,
    /// Version of the application.
    pub(crate) version: String,
    pub(crate) verify_interval: Duration,
    /// Whether a cluster that this daemon bootstraps has the built-in CA in its full mode.
    pub(crate) has_built_in_ca: bool,
    /// The networks that may send a PROXY protocol header.
    pub(crate) proxies: Vec<IpNet>,
    /// How many schema updates the application has.
    pub(crate) schema_external_version: u64,
    pub(crate) api_extensions: Vec<String>,
    pub(crate) serves_since: ServesSince,
    /// The additional servers with their default addresses; `None` for servers that are closed by default. An operator
    /// can set others while the daemon runs.
    pub(crate) servers: BTreeMap<Name, Option<Address>>,
    /// How long a stopping daemon lets requests continue.
    pub(crate) drain_timeout: Duration,
    /// The signals that stop the daemon, if not the default ones.
    pub(crate) stop_signals: Option<Vec<SignalKind>>,
    /// Clients keep their connections while this member is not ready.
    pub(crate) keeps_clients_while_unready: bool,
    /// How long a hook of the application may take.
    pub(crate) hook_timeout: Duration,
    /// How long `on_start` may take, if that differs.
    pub(crate) on_start_timeout: Option<Duration>,
    /// A change of this member's configuration runs the hook on the other members too.
    pub(crate) broadcasts_config: bool,
    /// How long an admitted joiner may take to ask for its confirmation.
    pub(crate) pending_timeout: Duration,
    /// Added to the time after which an unresponsive member counts as down. Only tests set it.
    pub(crate) extra_response_time: Duration,
    /// The version number of the SQLite that applies statements.
    pub(crate) sqlite: u64,
    /// How many schema updates each module has; `None` for a module that the application has given up.
    pub(crate) modules: BTreeMap<String, Option<u64>>,
    /// Whether the application has configured an S3 bucket.
    pub(crate) ships_log: bool,
    /// Whether a bootstrap restores its file before `post_bootstrap`, if the application has chosen an order.
    pub(crate) restores_before_hook: Option<bool>,
    /// Whether a removed member runs `on_stop` and `on_start`.
    pub(crate) restart_hooks: bool,
    /// The default failure domain, used if the bootstrap or join names none.
    pub(crate) failure_domain: u64,
    /// Whether the daemon reports to systemd for the whole process.
    pub(crate) notifies_systemd: bool,
    /// This member's values of the application's settings that must be equal on all members.
    pub(crate) uniform: BTreeMap<String, String>,
}

impl Settings {
    pub(crate) fn new(state_dir: PathBuf) -> Self {
        Settings {
            state_dir,
            version: env!("CARGO_PKG_VERSION").into(),
            heartbeat_interval: Duration::from_secs(10),
            verify_interval: Duration::from_hours(24),
            requests_max: 4096,
            drain_timeout: Duration::from_secs(5),
            hook_timeout: Duration::from_mins(1),
            pending_timeout: Duration::from_mins(1),
            sqlite: u64::from(rusqlite::version_number().unsigned_abs()),
            ..Settings::default()
        }
    }

    /// Where a member with this cluster address listens. The other members always connect to the cluster address.
    pub(crate) fn listens_on(&self, cluster: Address) -> Address {
        self.listen.unwrap_or(cluster)
    }

    /// All API extensions: the daemon's own and the application's.
    pub(crate) fn extensions(&self) -> Vec<String> {
        let internal = EXTENSIONS_INTERNAL.iter().map(ToString::to_string);
        internal.chain(self.api_extensions.iter().cloned()).collect()
    }
}

/// The configuration of a member, stored as `daemon.yaml`. A bootstrap or a join writes the file last, so only the
/// state directory of a member has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberConfig {
    /// The Raft node id.
    pub id: u64,
    pub name: Name,
    pub address: Address,
    /// The DNS name from which `address` was last resolved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<HostAddress>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "yaml::or_empty")]
    pub servers: BTreeMap<Name, ServerConfig>,
    #[serde(default, rename = "failure-domain")]
    pub failure_domain: u64,
}

impl MemberConfig {
    pub fn new(id: u64, name: Name, address: Address) -> Self {
        MemberConfig { id, name, address, host: None, servers: BTreeMap::new(), failure_domain: 0 }
    }

    /// The part that the API shows.
    pub fn public(&self) -> DaemonConfig {
        let mut config = DaemonConfig::new(self.name.clone(), self.address);
        (config.servers, config.failure_domain) = (self.servers.clone(), self.failure_domain);
        config
    }
}

impl Default for RoleCounts {
    /// Three voters survive the loss of one; stand-bys have the log and replace a voter immediately.
    fn default() -> Self {
        RoleCounts { voters: 3, stand_bys: 3 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_member_config_round_trips_as_yaml() {
        let mut config = MemberConfig::new(3, "c3".parse().unwrap(), "[::1]:9003".parse().unwrap());
        let text = yaml::to_string(&config).unwrap();
        assert_eq!(text, "id: 3\nname: c3\naddress: \"[::1]:9003\"\nfailure-domain: 0\n");
        let released = "id: 3\nname: c3\naddress: '[::1]:9003'\nfailure-domain: 0\n";
        assert_eq!(yaml::from_str::<MemberConfig>(released).unwrap(), config);
        assert_eq!(yaml::from_str::<MemberConfig>(&text).unwrap(), config);
        config.servers.insert("metrics".parse().unwrap(), ServerConfig { address: "127.0.0.1:9443".parse().unwrap() });
        let text = yaml::to_string(&config).unwrap();
        assert_eq!(yaml::from_str::<MemberConfig>(&text).unwrap(), config);
    }

    #[test]
    fn a_name_that_yaml_reads_as_a_number_stays_a_name() {
        let config = MemberConfig::new(1, "123".parse().unwrap(), "127.0.0.1:1".parse().unwrap());
        let text = yaml::to_string(&config).unwrap();
        assert_eq!(yaml::from_str::<MemberConfig>(&text).unwrap(), config, "{text}");
    }
}

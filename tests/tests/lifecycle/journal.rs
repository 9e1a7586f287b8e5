//! Hooks that record their calls, and fail or wait where a test wants that.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_tests::{DEADLINE, Finished, finished, microctl_command};
use microcluster::testing::{Cluster, Member, eventually};
use microcluster::{
    Builder, DaemonConfig, Error, Hooks, InitConfig, MemberLocal, Name, Result, Role, RoleStatus, State,
};
use microcluster_client::{Empty, NOT_INITIALIZED, Secret};

/// Keeps a busy machine from making members count as down.
pub const EXTRA_RESPONSE_TIME: Duration = Duration::from_secs(10);

/// The calls of all members, as lines such as `n1 on_new_member n2` or `n2 pre_join (no member)`.
#[derive(Clone, Default)]
pub struct Journal(Arc<Mutex<Calls>>);

#[derive(Default)]
struct Calls {
    lines: Vec<String>,
    /// By the prefix of the lines that they apply to.
    faults: BTreeMap<String, Fault>,
    has_periodic_hooks: bool,
}

/// The way in which a hook fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Error,
    Panic,
    Hang,
    /// The first call returns 503.
    UnavailableThenHang,
}

struct Recorder(usize, Journal);

impl Journal {
    /// Starts a cluster whose hooks write to a new journal.
    pub async fn cluster(size: usize, reconciles: bool) -> (Cluster, Journal) {
        Journal::cluster_with(size, move |_, builder| if reconciles { builder } else { builder.reconcile_hooks(false) })
            .await
    }

    pub async fn cluster_with(
        size: usize,
        describe: impl Fn(usize, Builder) -> Builder + Send + Sync + 'static,
    ) -> (Cluster, Journal) {
        let journal = Journal::default();
        let own = journal.clone();
        let cluster = Cluster::start_each(size, move |index, builder| {
            describe(index, builder.hooks(own.hooks(index)).extra_response_time(EXTRA_RESPONSE_TIME))
        });
        let cluster = cluster.await;
        for member in cluster.members() {
            wait_ready(member).await;
        }
        journal.take();
        (cluster, journal)
    }

    /// Starts a cluster without heartbeat rounds in which only n1 votes, so that no election can repeat a hook.
    pub async fn cluster_with_fixed_leader(size: usize) -> (Cluster, Journal) {
        Journal::cluster_with(size, |_, builder| builder.voters(1).heartbeat_interval(Duration::from_hours(1))).await
    }

    /// The hooks of the member with this index.
    pub fn hooks(&self, index: usize) -> impl Hooks + use<> {
        Recorder(index, self.clone())
    }

    /// Also records `on_heartbeat` and `on_upgrade_needed` from now on.
    pub fn record_periodic_hooks(&self) {
        self.0.lock().unwrap().has_periodic_hooks = true;
    }

    /// Removes and returns all lines.
    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap().lines)
    }

    /// As [`Journal::take`], for hooks that run on several members concurrently.
    pub fn take_sorted(&self) -> Vec<String> {
        let mut lines = self.take();
        lines.sort();
        lines
    }

    /// The lines that begin like this.
    pub fn lines(&self, prefix: &str) -> Vec<String> {
        self.0.lock().unwrap().lines.iter().filter(|line| line.starts_with(prefix)).cloned().collect()
    }

    pub async fn wait_for(&self, prefix: &str) {
        eventually(prefix, async || self.lines(prefix).pop().ok_or_else(|| self.lines("").join("; "))).await;
    }

    /// Gives the calls that begin like this a fault until [`Journal::heal`].
    pub fn fault(&self, prefix: &str, fault: Fault) {
        self.0.lock().unwrap().faults.insert(prefix.into(), fault);
    }

    pub fn fail(&self, prefix: &str) {
        self.fault(prefix, Fault::Error);
    }

    pub fn hold(&self, prefix: &str) {
        self.fault(prefix, Fault::Hang);
    }

    pub fn heal(&self) {
        self.0.lock().unwrap().faults.clear();
    }

    /// Ends the fault that was given with this prefix.
    pub fn heal_only(&self, prefix: &str) {
        self.0.lock().unwrap().faults.remove(prefix).expect("a fault");
    }

    fn fault_of(&self, line: &str) -> Option<Fault> {
        self.0.lock().unwrap().faults.iter().find_map(|(prefix, fault)| line.starts_with(prefix).then_some(*fault))
    }
}

impl Recorder {
    async fn ran(&self, state: &State, call: &str) -> Result<()> {
        let Recorder(index, journal) = self;
        let membership = match (state.database().is_ok(), state.name().is_some()) {
            (true, true) => "",
            (false, false) => " (no member)",
            _ => " (partly a member)",
        };
        let line = format!("n{} {call}{membership}", index + 1);
        // Before the line appears, because a test may heal the fault as soon as it sees the line.
        let mut fault = journal.fault_of(&line);
        journal.0.lock().unwrap().lines.push(line.clone());
        loop {
            match fault {
                None => return Ok(()),
                Some(Fault::Error) => return Err(Error::conflict("on purpose")),
                Some(Fault::Panic) => panic!("on purpose"),
                Some(Fault::UnavailableThenHang) if journal.lines(&line).len() == 1 => {
                    return Err(Error::unavailable("on purpose"));
                }
                Some(Fault::Hang | Fault::UnavailableThenHang) => tokio::time::sleep(Duration::from_millis(10)).await,
            }
            fault = journal.fault_of(&line);
        }
    }

    async fn ran_with(&self, state: &State, call: &str, config: &InitConfig) -> Result<()> {
        let zone = config.get("zone").map(|zone| format!(" {zone}")).unwrap_or_default();
        self.ran(state, &format!("{call}{zone}")).await
    }

    async fn ran_periodically(&self, state: &State, call: &str) -> Result<()> {
        let is_recorded = self.1.0.lock().unwrap().has_periodic_hooks;
        if is_recorded { self.ran(state, call).await } else { Ok(()) }
    }
}

impl Hooks for Recorder {
    async fn pre_init(&self, state: &State, bootstrap: bool, config: &InitConfig) -> Result<()> {
        self.ran_with(state, &format!("pre_init bootstrap={bootstrap}"), config).await
    }

    async fn post_bootstrap(&self, state: &State, config: &InitConfig) -> Result<()> {
        self.ran_with(state, "post_bootstrap", config).await
    }

    async fn pre_join(&self, state: &State, config: &InitConfig) -> Result<()> {
        self.ran_with(state, "pre_join", config).await
    }

    async fn on_joining(&self, state: &State, config: &InitConfig) -> Result<()> {
        self.ran_with(state, "on_joining", config).await
    }

    async fn post_join(&self, state: &State, config: &InitConfig) -> Result<()> {
        self.ran_with(state, "post_join", config).await
    }

    async fn on_init_failed(&self, state: &State, bootstrap: bool, _: &InitConfig) -> Result<()> {
        self.ran(state, &format!("on_init_failed {} bootstrap={bootstrap}", state.new_name().unwrap())).await
    }

    async fn on_start(&self, state: &State) -> Result<()> {
        self.ran(state, "on_start").await
    }

    async fn on_stop(&self, state: &State) -> Result<()> {
        self.ran(state, "on_stop").await
    }

    async fn on_new_member(&self, state: &State, member: &MemberLocal) -> Result<()> {
        self.ran(state, &format!("on_new_member {}", member.name)).await
    }

    async fn on_member_update(&self, state: &State, before: &MemberLocal, after: &MemberLocal) -> Result<()> {
        let renewed = before.certificate != after.certificate;
        self.ran(state, &format!("on_member_update {} {} renewed={renewed}", before.address, after.address)).await
    }

    async fn pre_remove(&self, state: &State, force: bool) -> Result<()> {
        self.ran(state, &format!("pre_remove force={force}")).await
    }

    async fn post_remove(&self, state: &State, force: bool) -> Result<()> {
        let departure = state.departure().map(|it| format!(" {} in_use={}", it.member.name, it.is_name_in_use));
        self.ran(state, &format!("post_remove{} force={force}", departure.unwrap_or_default())).await
    }

    async fn on_daemon_config_update(&self, state: &State, config: &DaemonConfig) -> Result<()> {
        self.ran(state, &format!("on_daemon_config_update {} {}", config.name, config.failure_domain)).await
    }

    async fn on_heartbeat(&self, state: &State, roles: &BTreeMap<Name, RoleStatus>) -> Result<()> {
        let role = |role: Option<Role>| role.map_or("none", Role::as_str);
        let changes: Vec<_> =
            roles.iter().map(|(name, it)| format!("{name}:{}>{}", role(it.before), role(it.after))).collect();
        self.ran_periodically(state, &format!("on_heartbeat {}", changes.join(" "))).await
    }

    async fn on_upgrade_needed(&self, state: &State) -> Result<()> {
        self.ran_periodically(state, "on_upgrade_needed").await
    }
}

/// Waits until a daemon has run `on_start`.
pub async fn wait_ready(member: &Member) {
    member.client().wait_ready(DEADLINE).await.unwrap();
}

/// Has the leader run a round of heartbeats.
pub async fn heartbeat(through: &Member) -> Result<Empty, microcluster_client::Error> {
    through
        .client()
        .query(http::Method::POST, "/core/internal/heartbeat", serde_json::json!({"begin_round": true}))
        .await
}

pub async fn token(through: &Member, joiner: &Member) -> Secret {
    through.app().new_join_token(joiner.name().clone(), None).await.unwrap()
}

pub async fn join(joiner: &Member, token: &Secret) -> Result<(), microcluster_client::Error> {
    join_as(joiner.client(), joiner.name().clone(), joiner.address(), token.clone()).await
}

pub async fn join_as(
    client: microcluster_client::Client,
    name: Name,
    address: microcluster_client::Address,
    join_token: Secret,
) -> Result<(), microcluster_client::Error> {
    let (name, address) = (Some(name), Some(address));
    let request = microcluster_client::ControlRequest { name, address, join_token, ..Default::default() };
    client.bootstrap(&request, &Default::default()).await
}

pub async fn remove(through: &Member, leaver: &Member, force: bool) {
    through.client().remove_cluster_member(leaver.name(), force).await.unwrap();
}

pub async fn names(member: &Member) -> Vec<String> {
    // The list comes from the local replica if a majority is slow to respond, so a linearizable read comes first.
    let catch_up = async || member.app().sql("SELECT count(*) FROM core_cluster_members").await.map(drop);
    eventually("the member catches up", catch_up).await;
    let members = eventually("the member serves", async || member.app().members().await).await;
    members.into_iter().map(|member| member.name.to_string()).collect()
}

pub async fn is_uninitialised(member: &Member) -> bool {
    member.client().daemon_config().await.is_err_and(|e| e.to_string() == NOT_INITIALIZED)
}

/// Waits for the reset of a removed member, which may end after the removal has returned. Checks that no file of
/// the cluster is left.
pub async fn wait_for_reset(member: &Member) {
    eventually("the member resets", async || is_uninitialised(member).await.then_some(()).ok_or("not yet")).await;
    for file in ["daemon.yaml", "joining.json", "cluster.crt", "database"] {
        assert!(!member.dir().join(file).exists(), "{file} is left behind");
    }
}

/// Runs `microctl` on a state directory.
pub async fn microctl_at(dir: &Path, arguments: &[&str]) -> Finished {
    finished(microctl_command().arg("--state-dir").arg(dir).args(arguments)).await
}

/// Waits until `microctl status` prints this text.
pub async fn status_shows(dir: &Path, text: &str) {
    eventually(text, async || {
        let status = microctl_at(dir, &["status"]).await;
        if status.stdout.contains(text) { Ok(()) } else { Err(format!("{status:?}")) }
    })
    .await;
}

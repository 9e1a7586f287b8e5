//! Hooks that record their calls, and fail or wait where a test wants that.

use std::collections::HashSet;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_tests::{Finished, finished, microctl_command};
use microcluster::testing::{Cluster, Member, eventually};
use microcluster::{Builder, Error, Hooks, InitConfig, MemberLocal, Result, State};
use microcluster_client::{NOT_INITIALIZED, Secret};

/// Keeps a busy machine from making members count as down.
pub const EXTRA_RESPONSE_TIME: Duration = Duration::from_secs(10);

/// The calls of all members, as lines such as `n1 on_new_member n2`.
#[derive(Clone, Default)]
pub struct Journal(Arc<Mutex<Calls>>);

#[derive(Default)]
struct Calls {
    lines: Vec<String>,
    failing: HashSet<String>,
    held: HashSet<String>,
}

struct Recorder(usize, Journal);

impl Journal {
    /// Starts a cluster whose hooks write to a new journal.
    pub async fn cluster(size: usize, reconciles: bool) -> (Cluster, Journal) {
        Journal::cluster_with(size, move |_, builder| builder.reconcile_hooks(reconciles)).await
    }

    pub async fn cluster_with(
        size: usize,
        describe: impl Fn(usize, Builder) -> Builder + Send + Sync + 'static,
    ) -> (Cluster, Journal) {
        let journal = Journal::default();
        let own = journal.clone();
        let cluster = Cluster::start_each(size, move |index, builder| {
            describe(index, builder.hooks(Recorder(index, own.clone())).extra_response_time(EXTRA_RESPONSE_TIME))
        });
        let cluster = cluster.await;
        journal.0.lock().unwrap().lines.clear();
        (cluster, journal)
    }

    /// The lines that begin like this.
    pub fn lines(&self, prefix: &str) -> Vec<String> {
        self.0.lock().unwrap().lines.iter().filter(|line| line.starts_with(prefix)).cloned().collect()
    }

    pub async fn wait_for(&self, prefix: &str) {
        eventually(prefix, async || self.lines(prefix).pop().ok_or_else(|| self.lines("").join("; "))).await;
    }

    /// Makes the calls that begin like this fail until [`Journal::heal`].
    pub fn fail(&self, prefix: &str) {
        self.0.lock().unwrap().failing.insert(prefix.into());
    }

    /// Makes the calls that begin like this wait until [`Journal::heal`].
    pub fn hold(&self, prefix: &str) {
        self.0.lock().unwrap().held.insert(prefix.into());
    }

    pub fn heal(&self) {
        let mut calls = self.0.lock().unwrap();
        calls.failing.clear();
        calls.held.clear();
    }
}

impl Recorder {
    async fn ran(&self, call: &str) -> Result<()> {
        let (line, calls) = (format!("n{} {call}", self.0 + 1), &self.1.0);
        let matches = |prefixes: &HashSet<String>| prefixes.iter().any(|prefix| line.starts_with(prefix));
        calls.lock().unwrap().lines.push(line.clone());
        while matches(&calls.lock().unwrap().held) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        if matches(&calls.lock().unwrap().failing) { Err(Error::conflict("on purpose")) } else { Ok(()) }
    }
}

impl Hooks for Recorder {
    async fn pre_init(&self, _: &State, _: bool, _: &InitConfig) -> Result<()> {
        self.ran("pre_init").await
    }

    async fn post_bootstrap(&self, _: &State, _: &InitConfig) -> Result<()> {
        self.ran("post_bootstrap").await
    }

    async fn on_joining(&self, _: &State, _: &InitConfig) -> Result<()> {
        self.ran("on_joining").await
    }

    async fn post_join(&self, _: &State, _: &InitConfig) -> Result<()> {
        self.ran("post_join").await
    }

    async fn on_init_failed(&self, state: &State, bootstrap: bool, _: &InitConfig) -> Result<()> {
        self.ran(&format!("on_init_failed {} bootstrap={bootstrap}", state.new_name().unwrap())).await
    }

    async fn on_start(&self, _: &State) -> Result<()> {
        self.ran("on_start").await
    }

    async fn on_new_member(&self, _: &State, member: &MemberLocal) -> Result<()> {
        self.ran(&format!("on_new_member {}", member.name)).await
    }

    async fn on_member_update(&self, _: &State, before: &MemberLocal, after: &MemberLocal) -> Result<()> {
        let renewed = before.certificate != after.certificate;
        self.ran(&format!("on_member_update {} {} renewed={renewed}", before.address, after.address)).await
    }

    async fn pre_remove(&self, _: &State, _: bool) -> Result<()> {
        self.ran("pre_remove").await
    }

    async fn post_remove(&self, state: &State, force: bool) -> Result<()> {
        let departure = state.departure().map(|it| format!(" {} in_use={}", it.member.name, it.is_name_in_use));
        self.ran(&format!("post_remove{} force={force}", departure.unwrap_or_default())).await
    }
}

pub async fn token(through: &Member, joiner: &Member) -> Secret {
    through.app().new_join_token(joiner.name().clone(), None).await.unwrap()
}

pub async fn join(joiner: &Member, token: &Secret) -> Result<(), microcluster_client::Error> {
    join_as(joiner.client(), joiner.name().clone(), joiner.address(), token.clone()).await
}

pub async fn join_as(
    client: microcluster_client::Client,
    name: microcluster::Name,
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
    member.app().members().await.unwrap().into_iter().map(|member| member.name.to_string()).collect()
}

pub async fn is_uninitialised(member: &Member) -> bool {
    member.client().daemon_config().await.is_err_and(|e| e.to_string() == NOT_INITIALIZED)
}

/// Waits for the reset of a removed member, which may end after the removal has returned.
pub async fn wait_for_reset(member: &Member) {
    eventually("the member resets", async || is_uninitialised(member).await.then_some(()).ok_or("not yet")).await;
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

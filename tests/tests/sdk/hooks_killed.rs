//! Daemons that are killed during a join hook. Afterwards, the joining daemon is either a member or able to retry.

use std::sync::{Arc, Mutex, PoisonError};

use microcluster::testing::{Cluster, eventually};
use microcluster::{App, Hooks, InitConfig, MemberLocal, Name, Result, State};
use microcluster_client::{Error, MemberStatus, Role};

/// The name of a hook, and the member that runs it; `None` for a joiner, which has no name yet.
type HookCall = (&'static str, Option<Name>);

/// Hooks that hang in one chosen call and return at once in all others.
#[derive(Clone, Default)]
struct Gate(Arc<Mutex<Gated>>);

#[derive(Default)]
struct Gated {
    closed: Option<HookCall>,
    wait_reached: bool,
}

impl Gate {
    fn close(&self, call: HookCall) {
        *self.0.lock().unwrap() = Gated { closed: Some(call), wait_reached: false };
    }

    fn open(&self) {
        *self.0.lock().unwrap() = Gated::default();
    }

    async fn wait_reached(&self) {
        eventually("the chosen hook runs", async || {
            self.0.lock().unwrap().wait_reached.then_some(()).ok_or("it has not begun")
        })
        .await;
    }

    async fn pass(&self, hook: &'static str, member: Option<Name>) -> Result<()> {
        let is_closed = {
            let mut gated = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let is_closed = gated.closed == Some((hook, member));
            gated.wait_reached |= is_closed;
            is_closed
        };
        if is_closed { std::future::pending().await } else { Ok(()) }
    }
}

impl Hooks for Gate {
    async fn pre_join(&self, _state: &State, _config: &InitConfig) -> Result<()> {
        self.pass("pre_join", None).await
    }

    async fn post_join(&self, _state: &State, _config: &InitConfig) -> Result<()> {
        self.pass("post_join", None).await
    }

    async fn on_new_member(&self, state: &State, _member: &MemberLocal) -> Result<()> {
        self.pass("on_new_member", state.name()).await
    }
}

/// Waits until a member lists this many members, all online and none pending.
async fn wait_complete(app: &App, count: usize) {
    eventually("the cluster is complete", async || {
        let members = app.members().await.map_err(|e| e.to_string())?;
        let is_well = members.iter().all(|one| one.status == MemberStatus::Online && one.role != Role::Pending);
        (members.len() == count && is_well).then_some(()).ok_or_else(|| format!("{members:?}"))
    })
    .await;
}

#[tokio::test]
async fn a_joiner_killed_in_a_hook_continues_or_can_join_again() {
    for (hook, continues) in [("pre_join", false), ("post_join", true)] {
        let gate = Gate::default();
        let product = gate.clone();
        let mut cluster = Cluster::start(2, move |builder| builder.hooks(product.clone())).await;
        gate.close((hook, None));
        let joiner = cluster.add_uninitialised().await;
        let (app, name, address) = (joiner.app(), joiner.name().clone(), joiner.address());
        let token = cluster.member(0).app().new_join_token(name.clone(), None).await.unwrap();
        let join = {
            let (app, name, token) = (app.clone(), name.clone(), token.clone());
            tokio::spawn(async move { app.join(name, address, token, InitConfig::default()).await })
        };
        gate.wait_reached().await;
        cluster.member_mut(2).kill();
        join.await.unwrap().unwrap_err();
        gate.open();
        cluster.member_mut(2).start().await;
        if !continues {
            let none = app.local_client().cluster_members().await.unwrap_err();
            assert!(matches!(none, Error::Status { code: 503, .. }), "{hook}: {none}");
            wait_complete(&cluster.member(0).app(), 2).await;
            app.join(name, address, token, InitConfig::default()).await.unwrap();
        }
        for index in 0..3 {
            wait_complete(&cluster.member(index).app(), 3).await;
        }
        assert!(cluster.member(1).app().list_join_tokens().await.unwrap().is_empty(), "{hook}: the token remains");
    }
}

#[tokio::test]
async fn a_join_survives_the_death_of_a_member_in_on_new_member() {
    let gate = Gate::default();
    let product = gate.clone();
    let mut cluster = Cluster::start(3, move |builder| builder.hooks(product.clone())).await;
    wait_complete(&cluster.member(0).app(), 3).await;
    let told = (cluster.leader().await + 1) % 3;
    gate.close(("on_new_member", Some(cluster.member(told).name().clone())));
    let joiner = cluster.add_uninitialised().await;
    let (app, name, address) = (joiner.app(), joiner.name().clone(), joiner.address());
    let token = cluster.member(0).app().new_join_token(name.clone(), None).await.unwrap();
    let join = tokio::spawn(async move { app.join(name, address, token, InitConfig::default()).await });
    gate.wait_reached().await;
    cluster.member_mut(told).kill();
    join.await.unwrap().unwrap();
    gate.open();
    cluster.member_mut(told).start().await;
    for index in 0..4 {
        wait_complete(&cluster.member(index).app(), 4).await;
    }
}

//! An application that keeps a file of its peers only from hooks, which are slow or fail at random.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use microcluster::db::Consistency;
use microcluster::{Error, Hooks, InitConfig, MemberLocal, Result, State};
use microcluster_client::{Address, Fingerprint};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

/// The first migration has the tables that hooks and restores write. Only an upgraded machine has the second.
pub const SCHEMA: [&str; 2] =
    ["CREATE TABLE joins (name TEXT); CREATE TABLE restores (number INTEGER)", "CREATE TABLE upgraded (a)"];

/// The peers by name.
pub type Peers = BTreeMap<String, Peer>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// Tells the members apart that have had one name.
    pub incarnation: i64,
    pub address: Address,
    pub certificate: Fingerprint,
}

/// What the hooks of all machines share with the test.
#[derive(Clone)]
pub struct Observer(Arc<Mutex<Observed>>);

pub struct Observed {
    random: StdRng,
    pub failure_rate: f64,
    /// The incarnation that each machine has, or is about to get.
    pub incarnations: BTreeMap<usize, i64>,
    /// The last incarnation under each name. It is not in the database, because a restore would set it back.
    named: BTreeMap<String, i64>,
    /// The machine that starts with all migrations.
    pub upgraded: Option<usize>,
    pub calls: Vec<Call>,
}

/// A hook that a check looks at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    PreRemove { incarnation: i64 },
    PreRemoveFailed { incarnation: i64 },
    NewMember { on: i64, incarnation: i64 },
    PostRemove { incarnation: i64, force: bool },
}

pub struct Application {
    pub machine: usize,
    pub observer: Observer,
}

impl Observer {
    pub fn new(seed: u64) -> Observer {
        let random = StdRng::seed_from_u64(seed);
        Observer(Arc::new(Mutex::new(Observed {
            random,
            failure_rate: 0.0,
            incarnations: BTreeMap::new(),
            named: BTreeMap::new(),
            upgraded: None,
            calls: vec![],
        })))
    }

    pub fn lock(&self) -> MutexGuard<'_, Observed> {
        self.0.lock().unwrap()
    }
}

pub fn peers(dir: &Path) -> Peers {
    std::fs::read(dir.join("peers.json")).map(|json| serde_json::from_slice(&json).unwrap()).unwrap_or_default()
}

fn change_peers<T>(dir: &Path, change: impl FnOnce(&mut Peers) -> T) -> T {
    let mut peers = peers(dir);
    let changed = change(&mut peers);
    std::fs::write(dir.join("peers.new"), serde_json::to_vec(&peers).unwrap()).unwrap();
    std::fs::rename(dir.join("peers.new"), dir.join("peers.json")).unwrap();
    changed
}

impl Application {
    fn incarnation(&self) -> i64 {
        self.observer.lock().incarnations[&self.machine]
    }

    fn peer(&self, member: &MemberLocal) -> Peer {
        let incarnation = self.observer.lock().named[member.name.as_str()];
        Peer { incarnation, address: member.address, certificate: Fingerprint::of_pem(&member.certificate).unwrap() }
    }

    fn note(&self, call: Call) {
        self.observer.lock().calls.push(call);
    }

    /// Comes after the effect of a hook, so that a failure or a crash leaves that effect behind.
    async fn misbehave(&self, weight: f64) -> Result<()> {
        let (delay_ms, fails) = {
            let observed = &mut *self.observer.lock();
            let longest = if observed.random.random_bool(0.03) { 1200 } else { 60 };
            (observed.random.random_range(0..longest), observed.random.random_bool(observed.failure_rate * weight))
        };
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        if fails { Err(Error::conflict("on purpose")) } else { Ok(()) }
    }

    async fn register(&self, state: &State) -> Result<()> {
        let (name, incarnation) = (state.name().unwrap().to_string(), self.incarnation());
        state.database()?.execute("INSERT INTO joins VALUES (?1)", [name.as_str()]).await?;
        self.observer.lock().named.insert(name, incarnation);
        Ok(())
    }
}

impl Hooks for Application {
    async fn pre_init(&self, state: &State, _: bool, _: &InitConfig) -> Result<()> {
        change_peers(state.state_dir(), Peers::clear);
        let observed = &mut *self.observer.lock();
        let next = observed.incarnations.values().max().map_or(1, |last| last + 1);
        observed.incarnations.insert(self.machine, next);
        Ok(())
    }

    async fn post_bootstrap(&self, state: &State, _: &InitConfig) -> Result<()> {
        self.register(state).await
    }

    async fn on_joining(&self, state: &State, _: &InitConfig) -> Result<()> {
        self.register(state).await?;
        self.misbehave(0.5).await
    }

    async fn post_join(&self, state: &State, _: &InitConfig) -> Result<()> {
        let known = state.known_members().await?;
        let all = known.iter().map(|member| (member.name.to_string(), self.peer(member))).collect();
        change_peers(state.state_dir(), |peers| *peers = all);
        self.misbehave(1.0).await
    }

    async fn on_new_member(&self, state: &State, member: &MemberLocal) -> Result<()> {
        let peer @ Peer { incarnation, .. } = self.peer(member);
        change_peers(state.state_dir(), |peers| peers.insert(member.name.to_string(), peer));
        self.note(Call::NewMember { on: self.incarnation(), incarnation });
        self.misbehave(0.25).await
    }

    async fn on_member_update(&self, state: &State, _: &MemberLocal, after: &MemberLocal) -> Result<()> {
        let update = |peer: &mut Peer| *peer = Peer { incarnation: peer.incarnation, ..self.peer(after) };
        change_peers(state.state_dir(), |peers| peers.get_mut(after.name.as_str()).map(update));
        self.misbehave(1.0).await
    }

    async fn pre_remove(&self, _: &State, _: bool) -> Result<()> {
        let incarnation = self.incarnation();
        self.note(Call::PreRemove { incarnation });
        self.misbehave(1.0).await.inspect_err(|_| self.note(Call::PreRemoveFailed { incarnation }))
    }

    async fn post_remove(&self, state: &State, force: bool) -> Result<()> {
        if let Some(departure) = state.departure() {
            let left = change_peers(state.state_dir(), |peers| peers.remove(departure.member.name.as_str()));
            // With the name in use, `post_join` may have read the next incarnation.
            left.filter(|_| !departure.is_name_in_use)
                .into_iter()
                .for_each(|Peer { incarnation, .. }| self.note(Call::PostRemove { incarnation, force }));
        } else if state.name().is_some() {
            let sql = "SELECT name FROM core_cluster_members";
            let listed: Vec<String> =
                state.database()?.query(Consistency::Linearizable, sql, (), |row| row.get(0)).await?;
            change_peers(state.state_dir(), |peers| peers.retain(|name, _| listed.contains(name)));
        }
        self.misbehave(0.25).await
    }
}

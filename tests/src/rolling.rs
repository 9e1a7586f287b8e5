//! Performs a full rolling upgrade as an operator would, with clients that never retry and one additional member down.

use futures_util::StreamExt;
use microcluster_client::{ClusterSettingsUpdate, Role};
use rand::seq::SliceRandom;

use crate::{Daemon, Requests, Seed, Tally, TestCluster, Unretried, eventually, microctl};

/// How many clusters of [`RollingUpgrade::run_many`] run at the same time.
const CONCURRENT_CLUSTERS: usize = 2;

/// An upgrade from one version to the next.
pub struct RollingUpgrade<'a> {
    /// Installs the old version.
    pub old: &'a dyn Fn(&mut Daemon),
    /// Installs the new version.
    pub new: &'a dyn Fn(&mut Daemon),
    /// How the clients read and write.
    pub requests: Requests,
    /// Whether the old version is 8040838, which responds with 503 while it stops and starts, and ends in a cluster
    /// that was upgraded without it.
    pub is_from_8040838: bool,
}

impl RollingUpgrade<'_> {
    /// Three members in every order, and five in twenty seeded ones. Prints what the clients have seen.
    pub async fn run_many(&self) {
        let three = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]].map(Vec::from);
        let mut seed = Seed::new();
        let orders = three.into_iter().chain(std::iter::repeat_with(|| Self::order(5, &mut seed)).take(20));
        let run = async |order: Vec<usize>| println!("{order:?}: {:?}", self.run(&order).await);
        futures_util::stream::iter(orders).for_each_concurrent(CONCURRENT_CLUSTERS, run).await;
    }

    /// So many members in a random order.
    pub fn order(members: usize, seed: &mut Seed) -> Vec<usize> {
        let mut order: Vec<usize> = (0..members).collect();
        order.shuffle(&mut seed.random);
        order
    }

    /// Upgrades the members in this order, takes them back to the old version, and upgrades them again. Then the
    /// upgrade continues without the dead member, which comes back with the old version, and with the new one.
    pub async fn run(&self, order: &[usize]) -> Tally {
        let (mut cluster, mut dead) = self.begin(order.len()).await;
        let clients = Unretried::start(&cluster.members, self.requests);
        clients.advance().await;
        for (install, is_new) in [(self.new, true), (self.old, false), (self.new, true)] {
            for index in order {
                let member = &mut cluster.members[*index];
                let name = member.name().to_string();
                let restart = async {
                    assert!(member.stop().await.success());
                    install(member);
                    member.start_again().await;
                };
                clients.during_restart(&name, self.is_from_8040838, restart).await;
                if is_new {
                    microctl(member, &["cluster", "upgrade", "--wait", "50s"]).await.done();
                }
                clients.advance().await;
            }
        }
        let without = ["cluster", "upgrade", "--without", dead.name().as_str(), "--wait", "50s", "--check"];
        microctl(cluster.any(), &without).await.done();
        clients.advance().await;

        dead.spawn();
        if self.is_from_8040838 {
            assert_eq!(dead.ended().await.code(), Some(1));
            assert!(dead.log().contains("too old for its cluster"));
        } else {
            dead.wait_left_behind().await;
            assert!(dead.stop().await.success());
        }
        (self.new)(&mut dead);
        dead.start_again().await;
        clients.advance().await;
        let tally = clients.stop().await;
        let notes = eventually("the dead member catches up", async || dead.try_sql("SELECT count(*) FROM notes").await);
        assert!(notes.await[0][0].as_u64() >= Some(tally.writes));
        cluster.members.push(dead);
        cluster.all_same(order.len() + 1).await;
        tally
    }

    /// A cluster of the old version with so many voters, and a former voter that is dead.
    async fn begin(&self, voters: usize) -> (TestCluster, Daemon) {
        let mut daemons: Vec<Daemon> = (1..=voters + 1).map(|number| Daemon::new(&format!("c{number}"))).collect();
        daemons.iter_mut().for_each(self.old);
        let mut cluster = TestCluster::of(daemons).await;
        cluster.any().sql("CREATE TABLE IF NOT EXISTS notes (id INTEGER PRIMARY KEY)").await;
        let mut dead = cluster.members.remove(1);
        dead.kill();
        let settings = ClusterSettingsUpdate::default().voters(voters as u64);
        eventually("the cluster has its number of voters", async || {
            cluster.any().client().change_cluster_settings(&settings).await
        })
        .await;
        eventually("the living members vote", async || {
            let members = cluster.any().members().await.map_err(|e| e.to_string())?;
            let is_so = members.iter().all(|member| (member.role == Role::Voter) == (member.name != *dead.name()));
            is_so.then_some(()).ok_or_else(|| format!("{members:?}"))
        })
        .await;
        (cluster, dead)
    }
}

impl Daemon {
    /// Waits until the daemon says that its cluster was upgraded without it.
    pub async fn wait_left_behind(&self) {
        eventually("the old member waits, and says why", async || {
            let response = self.client().ready().await.map_or_else(|e| e.to_string(), |()| "it is ready".to_owned());
            response.contains("the cluster was upgraded without this member").then_some(()).ok_or(response)
        })
        .await;
    }
}

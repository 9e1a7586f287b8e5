//! Compares the latency of each operation with all members reachable, and with one member whose packets are dropped.

use std::time::{Duration, Instant};

use cluster_tests::{DEADLINE, Daemon, Network, TestCluster, self_signed};
use http::Method;
use microcluster_client::{
    Client, DaemonConfigUpdate, Empty, Hook, MemberStatus, RemovalHook, Role, Secret, SqlRequest, TokenRequest, Verdict,
};
use serde_json::json;

/// How much longer an operation may take with an unreachable member, with a reserve for a busy
/// machine. An operation that waited for that member would take a second more.
const DELAY_MAX: Duration = Duration::from_millis(900);

/// The same limit for operations with an election, which sometimes needs a second round, and for the stop
/// of a daemon, which drains its clients. A daemon that waited for a silent client would take five seconds.
const ELECTION_DELAY_MAX: Duration = Duration::from_millis(1_200);
const STOP_DELAY_MAX: Duration = Duration::from_millis(2_500);

/// How often each comparison is tried. A busy machine delays single rounds, a wait for the
/// unreachable member delays all.
const ROUNDS_MAX: u32 = 3;

/// How long each operation took.
#[derive(Debug, Default)]
struct Times(Vec<(String, Duration)>);

impl Times {
    async fn note<T>(&mut self, what: &str, work: impl Future<Output = T>) -> T {
        let begun = Instant::now();
        let done = work.await;
        self.0.push((what.to_owned(), begun.elapsed()));
        done
    }

    fn of(&self, what: &str) -> Duration {
        self.0.iter().filter(|(name, _)| name == what).map(|(_, time)| *time).max().unwrap_or_default()
    }

    /// Prints both times and returns whether no operation was delayed too much. Panics when one was in the last round.
    fn compare(&self, after: &Times, delay_max: Duration, round: u32) -> bool {
        let mut slow = Vec::new();
        for (what, time) in &after.0 {
            println!("| {what:<32} | {:>9.1?} | {time:>9.1?} |", self.of(what));
            if *time > self.of(what) + delay_max {
                slow.push(what);
            }
        }
        assert!(slow.is_empty() || round < ROUNDS_MAX, "{slow:?} wait for the unreachable member");
        slow.is_empty()
    }
}

/// A cluster in which one host can be cut off, with the parts that its members play in a test.
struct Setup {
    network: Network,
    cluster: TestCluster,
    joiner: Daemon,
    leader: usize,
    /// The voter to cut off, and a voter that stays reachable. Neither leads.
    unreachable: usize,
    other: usize,
}

impl Setup {
    async fn new() -> Option<Setup> {
        let network = Network::new(5).await?;
        let mut hosts: Vec<_> = (0..5).map(|host| Daemon::on(&format!("c{}", host + 1), &network, host)).collect();
        let mut joiner = hosts.pop().unwrap();
        joiner.start_again().await;
        let cluster = TestCluster::of(hosts).await;
        cluster.settled(&["c1", "c2", "c3", "c4"]).await;
        cluster.members[0].sql("CREATE TABLE t (a)").await;
        let mut setup = Setup { network, cluster, joiner, leader: 0, unreachable: 1, other: 2 };
        setup.assign().await;
        Some(setup)
    }

    /// Chooses the members for each part by their present roles.
    async fn assign(&mut self) {
        self.leader = self.cluster.leader().await;
        let members = self.cluster.any().members().await.unwrap();
        let follows = |index: &usize| {
            let name = self.cluster.members[*index].name();
            *index != self.leader && members.iter().any(|member| member.name == *name && member.role == Role::Voter)
        };
        let followers: Vec<usize> = (0..4).filter(follows).collect();
        (self.unreachable, self.other) = (followers[0], followers[1]);
    }

    /// The member without a vote.
    fn stand_by(&self) -> usize {
        (0..4).find(|index| ![self.leader, self.unreachable, self.other].contains(index)).unwrap()
    }

    /// Waits until each member sees all others online.
    async fn settled(&self) {
        self.cluster.settled(&["c1", "c2", "c3", "c4"]).await;
    }

    /// Joins a removed member to the cluster again.
    async fn take_back(&self, index: usize) {
        let member = &self.cluster.members[index];
        member.wait_uninitialised().await;
        let token = self.cluster.members[self.other].token(member.name()).await;
        member.join(&token).await.unwrap();
        self.settled().await;
    }

    fn client(&self, index: usize) -> Client {
        self.cluster.members[index].client()
    }

    /// Joins once by the token of a reachable member and once by that of the member to cut off,
    /// which is cut off in between if `cut_off` is set.
    async fn joins(&mut self, times: &mut Times, cut_off: bool) {
        let mut tokens: Vec<(&str, &str, Secret)> = Vec::new();
        for (name, how, maker) in
            [("c5", "a reachable member", self.other), ("c6", "the member to cut off", self.unreachable)]
        {
            tokens.push((name, how, self.cluster.members[maker].token(&name.parse().unwrap()).await));
        }
        if cut_off {
            self.network.cut_off(self.unreachable);
        }
        for (name, how, token) in tokens {
            self.joiner.rename(name);
            times.note(&format!("join by the token of {how}"), self.joiner.join(&token)).await.unwrap();
            times.note("removal", self.cluster.members[self.other].remove(self.joiner.name())).await;
            self.joiner.wait_uninitialised().await;
        }
    }

    /// Times the operations that one member offers.
    async fn operations(&self, times: &mut Times, role: &str, index: usize) {
        let client = self.client(index);
        let named = |what: &str| format!("{what}, {role}");
        let (name, pair) = ("cluster".parse().unwrap(), self_signed("cluster.example"));
        times.note(&named("certificate"), client.set_certificate(&name, &pair)).await.unwrap();
        let request = TokenRequest { name: "c9".parse().unwrap(), expire_after: None };
        times.note(&named("token add"), client.add_token(&request)).await.unwrap();
        times.note(&named("token list"), client.tokens()).await.unwrap();
        times.note(&named("token revoke"), client.revoke_token(&request.name)).await.unwrap();
        for failure_domain in [Some(7), Some(0)] {
            let change = DaemonConfigUpdate { failure_domain, ..Default::default() };
            times.note(&named("config"), client.change_daemon_config(&change)).await.unwrap();
        }
        times.note(&named("write"), client.sql(&SqlRequest::new("INSERT INTO t VALUES (1)"))).await.unwrap();
        times.note(&named("read"), client.sql(&SqlRequest::new("SELECT count(*) FROM t"))).await.unwrap();
        times.note(&named("status"), client.daemon_status()).await.unwrap();
        times.note(&named("ready"), client.ready()).await.unwrap();
        times.note(&named("list"), client.cluster_members()).await.unwrap();
        times.note(&named("verify"), client.verify_database()).await.unwrap();
    }

    /// Times the joins, the operations of the leader and of a follower, and a heartbeat.
    async fn pass(&mut self, times: &mut Times, cut_off: bool) {
        self.joins(times, cut_off).await;
        self.leader = self.cluster.leader().await;
        self.operations(times, "leader", self.leader).await;
        self.operations(times, "follower", self.other).await;
        self.leader = self.cluster.leader().await;
        times.note("heartbeat", self.beat()).await;
    }

    async fn beat(&self) {
        let client = self.client(self.leader);
        client.query::<Empty>(Method::POST, "/core/internal/heartbeat", json!({"begin_round": true})).await.unwrap();
    }
}

#[tokio::test]
async fn no_operation_waits_for_an_unreachable_member() {
    let Some(mut setup) = Setup::new().await else { return };
    let mut before = Times::default();
    setup.pass(&mut before, false).await;
    for round in 1..=ROUNDS_MAX {
        setup.assign().await;
        let mut after = Times::default();
        setup.pass(&mut after, true).await;
        let silent = setup.cluster.members[setup.unreachable].name().clone();
        let client = setup.client(setup.other);
        let rejected = client.remove_cluster_member(&silent, false);
        let rejected = after.note("removal of the unreachable member", rejected).await.unwrap_err();
        assert!(rejected.to_string().contains("does not respond"), "{rejected}");
        let found = client.verify_database().await.unwrap();
        let is_unknown = found.members.iter().any(|m| m.name == silent.as_str() && m.verdict == Verdict::Unknown);
        assert!(is_unknown, "{found:?}");
        let listed = client.cluster_members().await.unwrap();
        assert!(listed.iter().any(|member| member.name == silent && member.status == MemberStatus::Unreachable));
        // Any action of a product may take long, so the request must end as soon as the member is
        // known to be unreachable.
        let hook = Hook::PostRemove(RemovalHook { force: false });
        let target = setup.cluster.members[setup.other].name();
        before.note("hook on another member", client.run_hook(&hook, Some(target))).await.unwrap();
        let rejected = after.note("hook on another member", client.run_hook(&hook, Some(&silent))).await.unwrap_err();
        assert_eq!(rejected.code(), Some(504), "{rejected}");
        after
            .note("forced removal of the unreachable member", client.remove_cluster_member(&silent, true))
            .await
            .unwrap();
        if before.compare(&after, DELAY_MAX, round) {
            break;
        }
        // It has missed a new cluster certificate, so it would reset itself only if all members that it knows responded.
        setup.cluster.members[setup.unreachable].kill();
        setup.cluster.members[setup.unreachable].wipe();
        setup.network.heal(setup.unreachable);
        setup.cluster.members[setup.unreachable].start_again().await;
        setup.take_back(setup.unreachable).await;
    }
}

/// As far as the leader knows, the unreachable voter has the whole log. The leader must not choose it as successor.
#[tokio::test]
async fn a_leader_stops_quickly_despite_an_unreachable_voter() {
    let Some(mut setup) = Setup::new().await else { return };
    let mut before = Times::default();
    stop_the_leader(&mut setup, &mut before).await;
    setup.settled().await;
    for round in 1..=ROUNDS_MAX {
        setup.assign().await;
        // These requests leave connections open between the leader and the member that is cut off next.
        let unreachable = setup.client(setup.unreachable);
        unreachable.cluster_members().await.unwrap();
        unreachable.set_certificate(&"cluster".parse().unwrap(), &self_signed("cluster.example")).await.unwrap();
        setup.network.cut_off(setup.unreachable);
        let mut after = Times::default();
        stop_the_leader(&mut setup, &mut after).await;
        if before.compare(&after, STOP_DELAY_MAX, round) {
            break;
        }
        setup.network.heal(setup.unreachable);
        setup.settled().await;
    }
}

async fn stop_the_leader(setup: &mut Setup, times: &mut Times) {
    let client = setup.client(setup.other).timeout(DEADLINE);
    let leader = &mut setup.cluster.members[setup.leader];
    times.note("stop", leader.stop()).await;
    // With one voter cut off, two of three are down until the old leader is back.
    times.note("start", leader.start_again()).await;
    times.note("write after it", client.sql(&SqlRequest::new("INSERT INTO t VALUES (2)"))).await.unwrap();
}

/// A leader hands over before it is removed.
#[tokio::test]
async fn a_leader_is_removed_quickly_despite_an_unreachable_voter() {
    let Some(mut setup) = Setup::new().await else { return };
    let mut before = Times::default();
    remove_the_leader(&setup, &mut before).await;
    setup.take_back(setup.leader).await;
    for round in 1..=ROUNDS_MAX {
        setup.assign().await;
        setup.network.cut_off(setup.unreachable);
        let mut after = Times::default();
        remove_the_leader(&setup, &mut after).await;
        if before.compare(&after, ELECTION_DELAY_MAX, round) {
            break;
        }
        setup.network.heal(setup.unreachable);
        setup.take_back(setup.leader).await;
    }
}

async fn remove_the_leader(setup: &Setup, times: &mut Times) {
    let leader = &setup.cluster.members[setup.leader];
    times.note("removal of the leader", setup.cluster.members[setup.other].remove(leader.name())).await;
    leader.wait_uninitialised().await;
}

/// The damaged member has no vote, so the others keep their quorum.
#[tokio::test]
async fn a_member_is_rebuilt_quickly_despite_an_unreachable_voter() {
    let Some(mut setup) = Setup::new().await else { return };
    let mut before = Times::default();
    rebuild_the_stand_by(&mut setup, &mut before).await;
    setup.settled().await;
    for round in 1..=ROUNDS_MAX {
        setup.assign().await;
        setup.network.cut_off(setup.unreachable);
        let mut after = Times::default();
        rebuild_the_stand_by(&mut setup, &mut after).await;
        if before.compare(&after, DELAY_MAX, round) {
            break;
        }
        setup.network.heal(setup.unreachable);
        setup.settled().await;
    }
}

async fn rebuild_the_stand_by(setup: &mut Setup, times: &mut Times) {
    let index = setup.stand_by();
    let damaged = &mut setup.cluster.members[index];
    damaged.kill();
    std::fs::remove_dir_all(damaged.dir().join("database/log")).unwrap();
    times.note("start and rebuild", damaged.start_again()).await;
}

/// Both a write and a request that was forwarded to the old leader must reach the next leader as soon as it is elected.
#[tokio::test]
async fn requests_to_an_unreachable_leader_go_to_the_next_leader() {
    let Some(mut setup) = Setup::new().await else { return };
    for round in 1..=ROUNDS_MAX {
        setup.assign().await;
        let (mut write, mut request) = (Times::default(), Times::default());
        let client = setup.client(setup.other).timeout(DEADLINE);
        let removed = setup.stand_by();
        let (name, sql) = (setup.cluster.members[removed].name(), SqlRequest::new("INSERT INTO t VALUES (3)"));
        setup.network.cut_off(setup.leader);
        let (written, done) = tokio::join!(
            write.note("a request", client.sql(&sql)),
            request.note("a request", client.remove_cluster_member(name, false)),
        );
        written.unwrap();
        if done.is_ok() && write.compare(&request, ELECTION_DELAY_MAX, round) {
            break;
        }
        assert!(round < ROUNDS_MAX, "{done:?}");
        setup.network.heal(setup.leader);
        setup.cluster.members[setup.other].remove(name).await;
        setup.take_back(removed).await;
    }
}

//! Numbered requests through failover clients, to handlers that write several times and call their peers. Meanwhile
//! members crash, pause, join, stop and transfer leadership, and another client leaves its downloads unread.

mod keyed;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_tests::orders::Step;
use cluster_tests::{DEADLINE, Daemon, Fixtures, Seed, TestCluster, eventually};
use http::Method;
use http_body_util::BodyExt;
use microcluster_client::{Client, Name, RawResponse, Secret};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

use crate::histories::clients::{Outcome, Run, Session};
use crate::histories::test_bed::MEMBERS;
use crate::histories::{assert_none, setting};

const STEPS: [Step; 6] = [Step::Write, Step::Closure, Step::Commit, Step::Rollback, Step::FanOut, Step::FanOutInOrder];
const STALLED_DOWNLOADS: usize = 8;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Crash,
    Pause,
    Stop,
    Transfer,
    JoinAndLeave,
}

#[derive(Clone, Debug)]
struct Order {
    number: u64,
    steps: Vec<Step>,
    target: Option<Name>,
    outcome: Outcome,
}

/// For each order, the steps that have taken effect, and on which members.
type Effects = BTreeMap<u64, Vec<(usize, Name)>>;

#[tokio::test]
async fn a_request_takes_effect_at_most_once_and_on_its_member() {
    let mut cluster = TestCluster::of((0..MEMBERS).map(|index| daemon(name(index).as_str())).collect()).await;
    let (run, mut seed) = (Run::begin(), Seed::new());
    let (buyer, staller) =
        (cluster.any().user_token("buyer", &[]).await, cluster.any().user_token("staller", &[]).await);
    let addresses = cluster.members.iter().map(Daemon::address).cycle();
    let failover = |first| Client::any(addresses.clone().skip(first).take(MEMBERS), &cluster.any().trust()).unwrap();
    let clients: Vec<_> = (0..2 * MEMBERS).map(|first| failover(first).bearer(buyer.clone())).collect();
    let clients = run.clients(clients.len(), &clients, &mut seed.random, send_orders);

    let mut round = [Fault::Crash, Fault::Pause, Fault::Stop, Fault::Transfer, Fault::JoinAndLeave];
    let mut faults = 0;
    while faults < setting("HISTORY_FAULTS").unwrap_or(1) || run.answers() < setting("HISTORY_RESPONSES").unwrap_or(0) {
        round.shuffle(&mut seed.random);
        for fault in round {
            let _stalled = stall(&cluster, seed.random.random_range(0..MEMBERS), &staller, &buyer).await;
            let index = victim(&cluster, &mut seed.random).await;
            inject(&mut cluster, fault, index, &mut seed.random).await;
            cluster.start_all().await;
            run.advance(20).await;
            faults += 1;
        }
    }
    run.end();
    let orders = clients.join_all().await.concat();
    let mut effects = Effects::new();
    for row in cluster.any().sql("SELECT number, step, member FROM effects").await {
        let (number, step, member) = serde_json::from_value(row.into()).unwrap();
        effects.entry(number).or_default().push((step, member));
    }
    let [done, failed, unknown] = [Outcome::Done, Outcome::Failed, Outcome::Unknown]
        .map(|outcome| orders.iter().filter(|order| order.outcome == outcome).count());
    println!("requests: {done} done, {failed} not executed, {unknown} unknown; {faults} faults");
    let violations = orders.iter().filter_map(|order| {
        let effects = effects.get(&order.number).map_or(&[][..], Vec::as_slice);
        Some((violation(order, effects)?, order, effects))
    });
    assert_none(&violations.collect::<Vec<_>>());
}

#[test]
fn the_check_finds_planted_faults() {
    let order = Order { number: 1, steps: vec![Step::Write], target: Some(name(0)), outcome: Outcome::Done };
    assert_eq!(violation(&order, &[(0, name(0))]), None);
    assert_eq!(violation(&order, &[(0, name(0)), (0, name(1))]), Some("took effect twice"));
    assert_eq!(violation(&order, &[(0, name(1))]), Some("ran on the wrong member"));
    assert_eq!(violation(&order, &[]), Some("lost a step"));
    let failed = Order { outcome: Outcome::Failed, ..order };
    assert_eq!(violation(&failed, &[(0, name(0))]), Some("was reported as not executed"));
}

fn violation(order: &Order, effects: &[(usize, Name)]) -> Option<&'static str> {
    let is_on_peers = |step: usize| matches!(order.steps[step], Step::FanOut | Step::FanOutInOrder);
    let distinct: BTreeSet<_> =
        effects.iter().map(|(step, member)| (step, is_on_peers(*step).then_some(member))).collect();
    let is_misplaced =
        |(step, member): &(usize, Name)| order.target.as_ref().is_some_and(|it| (it == member) == is_on_peers(*step));
    let is_lost = |step| order.steps[step] != Step::Rollback && effects.iter().all(|effect| effect.0 != step);
    [
        (distinct.len() < effects.len(), "took effect twice"),
        (effects.iter().any(is_misplaced), "ran on the wrong member"),
        (!order.outcome.may_have_effect() && !effects.is_empty(), "was reported as not executed"),
        (order.outcome == Outcome::Done && (0..order.steps.len()).any(is_lost), "lost a step"),
    ]
    .into_iter()
    .find_map(|(is_violated, violation)| is_violated.then_some(violation))
}

async fn send_orders(mut session: Session) -> Vec<Order> {
    let mut orders = Vec::new();
    let pause_max = Duration::from_millis(if setting("HISTORY_RESPONSES").is_some() { 20 } else { 100 });
    while session.continues(pause_max).await {
        let (number, client, random) = (session.run.new_number(), session.member(), &mut session.random);
        let steps: Vec<_> = (0..random.random_range(1..=3)).map(|_| *STEPS.choose(random).unwrap()).collect();
        let target = random.random_bool(0.4).then(|| name(random.random_range(0..MEMBERS)));
        let prefix = if target.is_none() && random.random() { "leader" } else { "target" };
        let client = target.clone().map_or(client.clone(), |target| client.on_member(target));
        let path = format!("/{prefix}/orders/{number}");
        let (_, outcome, _) = session.observe(client.query::<Name>(Method::POST, &path, &steps)).await;
        orders.push(Order { number, steps, target, outcome });
    }
    orders
}

/// Leaves forwarded downloads unread, and checks that they block neither another client nor the member's peer calls.
async fn stall(cluster: &TestCluster, index: usize, staller: &Secret, other: &Secret) -> Vec<RawResponse> {
    let member = &cluster.members[index];
    let client = |token: &Secret| Client::any([member.address()], &member.trust()).unwrap().bearer(token.clone());
    let [staller, other] = [staller, other].map(|token| client(token).on_member(name((index + 1) % MEMBERS)));
    // A member that is still recovering from the last fault may reject a request, but must respond.
    let get = async |client: &Client, path| {
        eventually("the members serve again", async || {
            let response = client.query_raw(Method::GET, path, "").await.expect("stalled clients block nobody");
            if response.status() == 200 { Ok(response) } else { Err(response.status()) }
        })
        .await
    };
    let mut stalled = Vec::new();
    for _ in 0..STALLED_DOWNLOADS {
        stalled.push(get(&staller, "/target/download/1000").await);
    }
    // Longer than the buffers of the stalled downloads, which are therefore full before its end.
    let download = get(&other, "/target/download/6").await.collect();
    let download = tokio::time::timeout(DEADLINE, download).await.expect("stalled clients block nobody");
    assert_eq!(download.unwrap().to_bytes().len(), 6 << 20);
    get(&member.client(), "/target/peers").await;
    stalled
}

async fn victim(cluster: &TestCluster, random: &mut StdRng) -> usize {
    if random.random_bool(0.3) { cluster.leader().await } else { random.random_range(0..MEMBERS) }
}

/// The member may be down afterwards.
async fn inject(cluster: &mut TestCluster, fault: Fault, index: usize, random: &mut StdRng) {
    let (victim, outage) = (&mut cluster.members[index], Duration::from_millis(random.random_range(300..2000)));
    match fault {
        Fault::Crash => {
            victim.kill();
            tokio::time::sleep(outage).await;
        }
        Fault::Pause => {
            victim.suspend().await;
            tokio::time::sleep(outage).await;
            victim.resume();
        }
        Fault::Stop => assert!(victim.stop().await.success()),
        Fault::Transfer => {
            let (client, next) = (victim.client(), name((cluster.leader().await + 1) % MEMBERS));
            eventually("leadership moves", async || client.transfer_leadership(&next).await).await;
        }
        Fault::JoinAndLeave => {
            let mut joiner = daemon("joiner");
            joiner.start_again().await;
            joiner.join_retrying(&victim.token(joiner.name()).await).await;
            victim.remove(joiner.name()).await;
        }
    }
}

fn daemon(name: &str) -> Daemon {
    let mut daemon = Daemon::new(name);
    daemon.run_program(env!("CARGO_BIN_EXE_transaction-daemon"));
    daemon.arguments(["--orders"]);
    daemon
}

fn name(index: usize) -> Name {
    format!("c{}", index + 1).parse().unwrap()
}

//! The same faults for requests through `Client::once`, and pauses and crashes of the member that holds a lock.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_tests::keyed_orders::EffectJournal;
use cluster_tests::{DEADLINE, Daemon, Fixtures, Seed, TestCluster, eventually};
use http::Method;
use microcluster_client::{Client, Error, Outcome};
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};

use super::{Fault, inject, name, victim};
use crate::histories::clients::{Run, Session};
use crate::histories::test_bed::{MEMBERS, assert_whole};
use crate::histories::{assert_none, setting};

const SHORT: &str = "notes";
const EXCLUSIVE: &str = "exclusive";
const ROUTES: [&str; 6] = [SHORT, SHORT, SHORT, "tracked", "leader", EXCLUSIVE];

#[derive(Clone, Debug)]
struct KeyedOrder {
    route: &'static str,
    /// Some orders are sent twice at the same time.
    responses: Vec<Response>,
}

/// The rowid of an order's effect, or the status, the outcome and the message.
type Response = Result<i64, (u16, Option<Outcome>, String)>;
type Orders = BTreeMap<u32, KeyedOrder>;

#[tokio::test]
async fn a_keyed_request_takes_effect_once_and_exclusive_ones_never_overlap() {
    let directory = tempfile::tempdir().unwrap();
    let journal = EffectJournal(directory.path().join("journal"));
    let daemon = |index| journal.daemon(name(index).as_str(), env!("CARGO_BIN_EXE_transaction-daemon"));
    let mut cluster = TestCluster::of((0..MEMBERS).map(daemon).collect()).await;
    let (run, mut seed, buyer) = (Run::begin(), Seed::new(), cluster.any().user_token("buyer", &[]).await);
    let addresses = cluster.members.iter().map(Daemon::address).cycle();
    let failover = |first| Client::any(addresses.clone().skip(first).take(MEMBERS), &cluster.any().trust()).unwrap();
    let clients: Vec<_> = (0..MEMBERS).map(|first| failover(first).bearer(buyer.clone())).collect();
    let clients = run.clients(3 * MEMBERS, &clients, &mut seed.random, send_orders);

    let mut round = vec![(Fault::Pause, true), (Fault::Crash, true), (Fault::Stop, false), (Fault::Transfer, false)];
    if setting("HISTORY_FAULTS").is_some() {
        round.extend([Fault::Crash, Fault::Crash, Fault::Pause, Fault::JoinAndLeave].map(|fault| (fault, false)));
    }
    let mut faults = 0;
    while faults < setting("HISTORY_FAULTS").unwrap_or(1) || run.answers() < setting("HISTORY_RESPONSES").unwrap_or(0) {
        round.shuffle(&mut seed.random);
        for &(fault, hits_holder) in &round {
            let index = if hits_holder { holder(&cluster).await } else { victim(&cluster, &mut seed.random).await };
            inject(&mut cluster, fault, index, &mut seed.random).await;
            if !cluster.members[index].is_running() {
                journal.append("down", name(index).as_str(), 0);
            }
            cluster.start_all().await;
            run.advance(30).await;
            faults += 1;
        }
    }
    run.end();
    let orders: Orders = clients.join_all().await.into_iter().flatten().collect();
    eventually("all records are closed", async || {
        let open = cluster.any().sql("SELECT * FROM core_cluster_operations WHERE expires_at IS NULL").await;
        if open.is_empty() { Ok(()) } else { Err(format!("{open:?}")) }
    })
    .await;
    let mut counts = BTreeMap::<_, u64>::new();
    for KeyedOrder { route, responses } in orders.values() {
        *counts.entry((*route, responses[0].as_ref().map_or_else(|error| error.0, |_| 200))).or_default() += 1;
    }
    println!("{} keyed requests, {faults} faults: {counts:?}", orders.len());
    let rows = cluster.any().sql("SELECT number, rowid FROM effects").await;
    let rows: Vec<_> = rows.into_iter().map(|row| serde_json::from_value(row.into()).unwrap()).collect();
    let violations = violations(&orders, &rows, &journal.read());
    assert_none(&violations.iter().map(|(what, number)| (what, number, &orders[number])).collect::<Vec<_>>());
    let sums = cluster.any().sql("SELECT owner, count(*), sum(size) FROM core_cluster_operations GROUP BY 1").await;
    assert_eq!(cluster.any().sql("SELECT * FROM core_cluster_operation_usage").await, sums);
    assert_whole(&cluster).await;
}

#[test]
fn the_check_finds_planted_faults() {
    let check = |route, response: Result<i64, u16>, rows: &[(u32, i64)], journal| {
        let response = response.map_err(|status| (status, Some(Outcome::Interrupted), String::new()));
        let order = KeyedOrder { route, responses: vec![response] };
        let other = KeyedOrder { route: EXCLUSIVE, responses: Vec::new() };
        violations(&[(1, order), (2, other)].into(), rows, journal).first().map(|violation| violation.0)
    };
    assert_eq!(check(SHORT, Ok(7), &[(1, 7)], ""), None);
    assert_eq!(check(SHORT, Ok(7), &[(1, 7), (1, 8)], ""), Some("took effect twice"));
    assert_eq!(check(SHORT, Ok(7), &[], ""), Some("has a wrong response"));
    assert_eq!(check(SHORT, Err(504), &[], ""), Some("has a wrong response"));
    assert_eq!(check(EXCLUSIVE, Err(409), &[], "start c1 1"), Some("has a wrong response"));
    assert_eq!(check(EXCLUSIVE, Err(500), &[], "start c1 1\ndown c1 0\nstart c2 2"), None);
    assert_eq!(check(EXCLUSIVE, Err(500), &[], "start c1 1\ndown c3 0\nstart c2 2"), Some("overlaps another"));
    assert_eq!(check(EXCLUSIVE, Err(500), &[], "start c1 1\nend c1 1\nstart c2 1"), Some("started twice"));
}

fn violations(orders: &Orders, rows: &[(u32, i64)], journal: &str) -> Vec<(&'static str, u32)> {
    let (mut found, mut started, mut effects, mut holder) = (Vec::new(), BTreeMap::new(), BTreeMap::new(), None);
    for line in journal.lines() {
        let words: Vec<_> = line.split(' ').collect();
        let (event, member, number) = (words[0], words[1], words[2].parse::<u32>().unwrap());
        if event != "start" {
            holder.take_if(|holder: &mut (&str, u32)| {
                *holder == (member, number) || event == "down" && holder.0 == member
            });
        } else if started.insert(number, member).is_some() {
            found.push(("started twice", number));
        } else if orders[&number].route == EXCLUSIVE && holder.replace((member, number)).is_some() {
            found.push(("overlaps another", number));
        }
    }
    let repeated = rows.iter().filter(|(number, rowid)| effects.insert(*number, *rowid).is_some());
    found.extend(repeated.map(|(number, _)| ("took effect twice", *number)));
    for (number, KeyedOrder { route, responses }) in orders {
        let is_right = |response: &Response| match response {
            Ok(rowid) => effects.get(number) == Some(rowid),
            Err(_) if *route == SHORT => false,
            Err((409, ..)) => *route == EXCLUSIVE && !started.contains_key(number),
            Err((500, outcome, _)) => *outcome == Some(Outcome::Interrupted),
            // A lost attempt, followed by one that found the lock taken.
            Err((504, _, message)) if message.contains("Last error") => message.contains("is held by"),
            // The handler's own error.
            Err(_) => started.contains_key(number),
        };
        if !responses.iter().all(is_right) {
            found.push(("has a wrong response", *number));
        }
    }
    found
}

async fn send_orders(mut session: Session) -> Orders {
    let mut orders = Orders::new();
    let pause_max = Duration::from_millis(if setting("HISTORY_RESPONSES").is_some() { 20 } else { 150 });
    while session.continues(pause_max).await {
        let (number, members) = (session.run.new_number() as u32, [session.member(), session.next_member()]);
        let random = &mut session.random;
        // Two clients keep competing for the lock while the others wait for a member.
        let route = if session.number < 2 { EXCLUSIVE } else { *ROUTES.choose(random).unwrap() };
        let may_target = route != "leader" && session.number >= 2;
        let target = (may_target && random.random_bool(0.2)).then(|| name(random.random_range(0..MEMBERS)));
        let (path, body) = match route {
            SHORT => ("/target/notes".to_owned(), serde_json::json!([number, 0])),
            EXCLUSIVE => (format!("/target/{route}/{number}"), random.random_range(0..200).into()),
            _ => (format!("/target/{route}/{number}"), random.random_range(0..20).into()),
        };
        let timeout = Duration::from_millis(random.random_range(300..3000));
        let copies = if route != EXCLUSIVE && random.random_bool(0.2) { 2 } else { 1 };
        let calls = members[..copies].iter().map(|client| {
            let client = target.clone().map_or(client.clone(), |target| client.on_member(target)).timeout(timeout);
            client.once().key(number.to_string()).deadline(DEADLINE).query::<i64>(Method::POST, &path, &body)
        });
        let responses = futures_util::future::join_all(calls).await.into_iter();
        let parts = |error: Error| (error.code().unwrap_or_default(), error.outcome(), error.to_string());
        let responses: Vec<_> = responses.map(|it| it.map_err(parts)).collect();
        if matches!(responses[0], Err((409, ..))) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        } else {
            session.observe(async { Ok::<_, Error>(()) }).await;
        }
        orders.insert(number, KeyedOrder { route, responses });
    }
    orders
}

/// The member that holds the lock.
async fn holder(cluster: &TestCluster) -> usize {
    let sql = "SELECT member FROM core_cluster_operations WHERE expires_at IS NULL AND lock IS NOT NULL";
    eventually("a request holds the lock", async || {
        let rows = cluster.any().sql(sql).await;
        (0..MEMBERS).find(|index| rows.iter().any(|row| row[0] == name(*index).as_str())).ok_or("it is free")
    })
    .await
}

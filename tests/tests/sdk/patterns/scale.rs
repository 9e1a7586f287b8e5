//! The fairness of the patterns, and their costs at a hundred times the usual size. Costs are counts of writes, and of
//! steps of SQLite's virtual machine.

use rusqlite::{Connection, Params, StatementStatus};
use tokio::task::JoinSet;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn the_queue_runs_tasks_in_the_order_in_which_they_became_due() {
    let cluster = start(1, work_queue::application).await;
    let client = cluster.member(0).client();
    add_task(&client, "retried").await;
    add_task(&client, "earlier").await;
    // Its lease expires immediately.
    assert_eq!(claim(&client, 0).await.unwrap().unwrap().payload, "retried");
    let mut payloads = Vec::new();
    for _ in 0..4 {
        add_task(&client, "later").await;
        payloads.push(claim(&client, 600).await.unwrap().unwrap().payload);
    }
    payloads[..2].sort();
    assert_eq!(payloads, ["earlier", "retried", "later", "later"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_wakes_one_idle_worker_per_member() {
    const TASKS: usize = 10;
    let cluster = start(3, work_queue::application).await;
    let leader = cluster.member(cluster.leader().await);
    let mut workers = JoinSet::new();
    for member in cluster.members().flat_map(|member| [member; 100]) {
        let client = member.client();
        workers.spawn(async move {
            loop {
                if let Some(task) = claim(&client, 600).await.unwrap() {
                    return finish(&client, &task, true).await.unwrap();
                }
            }
        });
    }
    appends_nothing(leader).await;
    let before = committed_writes(leader).await;
    for _ in 0..TASKS {
        add_task(&leader.client(), "task").await;
        timeout(DEADLINE, workers.join_next()).await.expect("a worker finishes the task").unwrap().unwrap();
    }
    // The task is added and finished. Each member claims it, and may do so twice if a poll has just begun.
    let writes = committed_writes(leader).await - before;
    assert!((3 * TASKS..=8 * TASKS).contains(&writes), "{writes} writes for {TASKS} tasks");
    // The idle workers share a burst.
    write(leader, &format!("{} INSERT INTO tasks (payload) SELECT i FROM n", numbers(30))).await;
    has_rows(leader, "tasks", 0).await;
}

#[test]
fn a_claim_costs_the_same_with_any_backlog() {
    let source = include_str!("work_queue.rs");
    assert_constant(constant(source, "SCHEMA"), |db, size| {
        let rows = format!("{} INSERT INTO tasks (payload, attempts) SELECT i, 5 * (i % 2) FROM n", numbers(size));
        db.execute(&rows, ()).unwrap();
        steps(db, constant(source, "CLAIM"), [60])
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_hanging_receivers_nor_a_backlog_delay_another_receiver() {
    let calls = Arc::new(Mutex::new(Vec::new()));
    let called = calls.clone();
    let post = move |event: outbox::Event| {
        let is_hanging = event.url.starts_with("hanging");
        called.lock().unwrap().push(event.url);
        async move { if is_hanging { std::future::pending().await } else { Ok(()) } }
    };
    let mut cluster = start(1, move |builder| outbox::application(builder, post.clone())).await;
    let events = format!(
        "{} INSERT INTO outbox (url, body)
         SELECT CASE WHEN i <= 100 THEN 'hanging ' || i WHEN i <= 400 THEN 'busy' ELSE 'quiet' END, i FROM n",
        numbers(402)
    );
    write(cluster.member(0), &events).await;
    // One send at a time would take 500 s to get past the hanging receivers.
    has_rows(cluster.member(0), "outbox WHERE url = 'quiet'", 0).await;
    let calls: Vec<_> = calls.lock().unwrap().iter().filter(|url| !url.starts_with("hanging")).cloned().collect();
    let earlier = calls.iter().rposition(|url| url == "quiet").unwrap();
    assert!(earlier < 150, "{earlier} events were sent before those of the quiet receiver");
    // Otherwise the shutdown would wait for the sends that hang.
    cluster.member_mut(0).kill();
}

#[test]
fn an_event_costs_the_same_with_any_backlog_and_any_number_of_dead_receivers() {
    let source = include_str!("outbox.rs");
    assert_constant(constant(source, "SCHEMA"), |db, size| {
        let rows = "INSERT INTO outbox (url, body) SELECT iif(i % 2, 'dead', 'dead ' || i), i FROM n";
        db.execute(&format!("{} {rows}", numbers(size)), ()).unwrap();
        db.execute("UPDATE outbox SET due_at = due_at + 1000", ()).unwrap();
        steps(db, "INSERT INTO outbox (url, body) VALUES ('healthy', '')", ())
            + steps(db, constant(source, "NEXT"), ["[]"])
            + steps(db, "DELETE FROM outbox WHERE id = ?1", [db.last_insert_rowid()])
            + steps(db, "DELETE FROM outbox WHERE id = 1", ())
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_confirmed_read_is_one_lookup() {
    let cluster = start(1, cache::application).await;
    // Invalid UTF-8 fails each load of the whole list.
    write(cluster.member(0), "REPLACE INTO denied VALUES (CAST(x'ff' AS TEXT)), ('new')").await;
    let confirmed = cluster.member(0).client().query::<bool>(Method::GET, "/1.0/denied/new/confirmed", ()).await;
    assert!(confirmed.unwrap());
    assert_constant("CREATE TABLE denied (host TEXT PRIMARY KEY) STRICT", |db, size| {
        db.execute(&format!("{} INSERT INTO denied SELECT i FROM n", numbers(size)), ()).unwrap();
        steps(db, constant(include_str!("cache.rs"), "LOOKUP"), ["new"])
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn many_targets_are_divided_evenly() {
    let owners = Arc::new(Mutex::new(BTreeMap::new()));
    let noted = owners.clone();
    let cluster = Cluster::start_each(3, move |index, builder| {
        let noted = noted.clone();
        divided_work::application(builder, move |target| {
            noted.lock().unwrap().insert(target, index);
            async {}
        })
    })
    .await;
    write(cluster.member(0), &format!("{} REPLACE INTO targets SELECT 't' || i FROM n", numbers(3000))).await;
    eventually("each member probes a third of the targets", async || {
        let owners = owners.lock().unwrap();
        let shares = [0, 1, 2].map(|index| owners.values().filter(|owner| **owner == index).count());
        let is_even = owners.len() == 3000 && shares.iter().all(|share| (850..1150).contains(share));
        is_even.then_some(()).ok_or(format!("{shares:?}"))
    })
    .await;
}

#[test]
fn finding_old_rows_costs_the_same_however_many_stay() {
    let source = include_str!("retention.rs");
    assert_constant(constant(source, "SCHEMA"), |db, size| {
        db.execute(&format!("{} INSERT INTO results (value) SELECT i FROM n", numbers(size)), ()).unwrap();
        db.execute("INSERT INTO results (at) VALUES (1)", ()).unwrap();
        steps(db, constant(source, "OLD"), [2])
    });
}

/// `cost` fills an empty database with so many rows, and returns the steps of an operation on it.
fn assert_constant(schema: &str, cost: impl Fn(&Connection, usize) -> i32) {
    let [usual, large] = [100, 10_000].map(|size| {
        let db = Connection::open_in_memory().unwrap();
        db.execute_batch(schema).unwrap();
        cost(&db, size)
    });
    assert!(usual > 0 && large <= usual, "{usual} steps at the usual size, and {large} at a hundred times that");
}

fn steps(db: &Connection, sql: &str, parameters: impl Params) -> i32 {
    let mut statement = db.prepare(sql).unwrap();
    statement.query_map(parameters, |_| Ok(())).unwrap().for_each(Result::unwrap);
    statement.get_status(StatementStatus::VmStep)
}

/// The SQL of a private constant in a pattern's source.
fn constant<'a>(source: &'a str, name: &str) -> &'a str {
    let (_, rest) = source.split_once(&format!("const {name}: &str = \"")).unwrap();
    rest.split_once("\";").unwrap().0
}

async fn committed_writes(leader: &Member) -> usize {
    let metrics = leader.client().metrics().await.unwrap();
    let sum = metrics.lines().find_map(|line| line.strip_prefix("microcluster_transactions_per_commit_sum "));
    sum.unwrap().parse::<f64>().unwrap() as usize
}

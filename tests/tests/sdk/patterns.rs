//! Runs the code that `doc/patterns.md` shows under crashes and pauses, and checks that it writes nothing while idle.

mod cache;
mod child_process;
mod divided_work;
mod member_rows;
mod outbox;
mod retention;
mod scale;
mod service;
mod work_queue;
mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::Method;
use microcluster::client::{Client, Error as ClientError, Invitation, UserRequest};
use microcluster::db::{Consistency, Database};
use microcluster::testing::{Cluster, Member, eventually};
use microcluster::{Builder, Error};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};

use super::member_jobs::{DEADLINE, NEVER};
use crate::lifecycle::journal::microctl_at;
use work_queue::Task;

/// Longer than every interval of the patterns.
const IDLE_TIME: Duration = Duration::from_millis(1500);

#[test]
fn the_handbook_shows_these_patterns() {
    let page = include_str!("../../../doc/patterns.md");
    for name in ["cache", "divided_work", "member_rows", "outbox", "retention", "service", "work_queue", "worker"] {
        let listing = format!("#include ../tests/tests/sdk/patterns/{name}.rs");
        assert!(page.contains(&listing), "doc/patterns.md lacks {name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_names_the_members_that_differ_and_their_rows_stay_right() {
    let mut cluster = start(3, member_rows::application).await;
    let (client, database) = (cluster.member(0).client(), cluster.member(0).state().database().unwrap());
    let has_machines = async |expected: &str| {
        eventually(expected, async || {
            let machines = member_rows::machines(&database).await.map_err(|error| error.to_string())?;
            let found = machines.iter().map(|(name, kind)| format!("{name}={kind}")).collect::<Vec<_>>().join(" ");
            if found == expected { Ok(()) } else { Err(found) }
        })
        .await;
    };
    has_machines("n1=server n2=server n3=server").await;
    let backup = cluster.member(0).dir().join("backup.tar.gz");
    microctl_at(cluster.member(0).dir(), &["backup", backup.to_str().unwrap()]).await.done();
    let restore = async |cluster: &Cluster, source: &str| {
        let restored = microctl_at(cluster.member(0).dir(), &["restore", source]).await;
        assert_eq!(restored.code, Some(0), "{restored:?}");
        restored.stderr
    };
    assert!(!restore(&cluster, backup.to_str().unwrap()).await.contains("differ"));

    for (index, name) in [(1, "n2"), (2, "n4")] {
        client.remove_cluster_member(cluster.member(index).name(), false).await.unwrap();
        let token = cluster.member(0).app().new_join_token(name.parse().unwrap(), None).await.unwrap();
        let (joiner, config) = (cluster.add_uninitialised().await, [("kind".to_owned(), "small".to_owned())]);
        joiner.app().join(name.parse().unwrap(), joiner.address(), token, BTreeMap::from(config).into()).await.unwrap();
    }
    has_machines("n1=server n2=small n4=small").await;
    has_rows(cluster.member(0), "kinds", 3).await;
    let output = restore(&cluster, backup.to_str().unwrap()).await;
    assert!(output.contains("(only in the backup: n3; only in the cluster: n4; replaced: n2)"), "{output}");
    has_rows(cluster.member(0), "kinds", 4).await;
    has_machines("n1=server n2=small n4=small").await;
    appends_nothing(cluster.member(0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_is_present_until_its_user_is_removed() {
    let (cluster, dir) = (start(1, worker::application).await, tempfile::tempdir().unwrap());
    let (member, name) = (cluster.member(0), "w1".parse::<microcluster::Name>().unwrap());
    let request = UserRequest::invitation(name.clone()).groups(["workers".parse().unwrap()]);
    let invitation: Invitation = member.client().add_user(&request).await.unwrap().expose().parse().unwrap();
    let remove = async {
        eventually("the worker is present", async || match member.state().presence("workers").list().await {
            Ok(present) if present == ["w1"] => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
        member.client().remove_user(&name).await.unwrap();
    };
    let (stopped, ()) = tokio::join!(timeout(Duration::from_mins(1), worker::work(dir.path(), &invitation)), remove);
    let error = stopped.unwrap().unwrap_err().to_string();
    assert!(error.contains("no member or user"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_queue_gives_no_task_to_a_dead_worker_and_retries_failed_ones() {
    let cluster = start(1, work_queue::application).await;
    let (member, client) = (cluster.member(0), cluster.member(0).client());
    let mut workers = Vec::new();
    for _ in 0..5 {
        let mut worker = UnixStream::connect(member.dir().join("control.socket")).await.unwrap();
        worker.write_all(b"POST /1.0/claims HTTP/1.1\r\nhost: x\r\ncontent-length: 3\r\n\r\n600").await.unwrap();
        workers.push(worker);
    }
    appends_nothing(member).await;
    for mut worker in workers {
        worker.shutdown().await.unwrap();
        timeout(DEADLINE, worker.read_to_end(&mut Vec::new())).await.unwrap().unwrap();
    }
    add_task(&client, "a").await;
    appends_nothing(member).await;
    assert_eq!(count(member, "tasks WHERE attempts = 0").await, 1);

    let first = claim(&client, 600).await.unwrap().unwrap();
    finish(&client, &first, false).await.unwrap();
    let second = claim(&client, 0).await.unwrap().unwrap();
    let third = claim(&client, 0).await.unwrap().unwrap();
    assert_eq!([first.attempts, second.attempts, third.attempts], [1, 2, 3]);
    assert_eq!(finish(&client, &second, true).await.unwrap_err().code(), Some(409), "its lease has expired");
    for _ in 0..2 {
        claim(&client, 0).await.unwrap().unwrap();
    }
    // After its last attempt, the task stays in the table, and keeps no worker busy.
    tokio::select! {
        claimed = claim(&client, 0) => panic!("a sixth attempt: {claimed:?}"),
        () = appends_nothing(member) => assert_eq!(count(member, "tasks").await, 1),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_queue_finishes_every_task_through_a_crash_and_a_pause() {
    let mut cluster = start(3, work_queue::application).await;
    let claims = Arc::new(Mutex::new(Vec::new()));
    let mut workers = tokio::task::JoinSet::new();
    for client in cluster.members().map(Member::client) {
        let claims = claims.clone();
        workers.spawn(async move {
            loop {
                let Ok(Some(task)) = claim(&client, 2).await else {
                    sleep(Duration::from_millis(100)).await;
                    continue;
                };
                claims.lock().unwrap().push((task.payload.clone(), task.id, task.attempts));
                // Some workers crash with their task.
                if task.attempts > 1 || task.id % 4 != 0 {
                    finish(&client, &task, true).await.ok();
                }
            }
        });
    }
    under_faults(&mut cluster, async |member, round| {
        for number in 0..4 {
            add_task(&member.client(), &format!("{round} {number}")).await;
        }
    })
    .await;
    has_rows(cluster.member(0), "tasks", 0).await;
    appends_nothing(cluster.member(0)).await;
    let claims = claims.lock().unwrap();
    assert_eq!(claims.iter().collect::<BTreeSet<_>>().len(), claims.len(), "two workers had one lease: {claims:?}");
    assert_eq!(claims.iter().map(|(payload, ..)| payload).collect::<BTreeSet<_>>().len(), 12);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_outbox_delivers_every_event_in_order_through_a_crash_and_a_pause() {
    let received = Arc::new(Mutex::new(Vec::<outbox::Event>::new()));
    let receiver = received.clone();
    let post = move |event: outbox::Event| {
        let (mut received, is_broken) = (receiver.lock().unwrap(), event.url == "broken");
        // As the page advises, the receiver ignores the IDs that it has passed.
        if !is_broken && received.last().is_none_or(|last| last.id < event.id) {
            received.push(event);
        }
        async move {
            sleep(Duration::from_millis(20)).await;
            if is_broken { Err(Error::unavailable("the receiver is down")) } else { Ok(()) }
        }
    };
    let mut cluster = start(3, move |builder| outbox::application(builder, post.clone())).await;
    let order = async |member: &Member, item: String, url: &str| {
        eventually("the order is stored", async || {
            match outbox::order_add(&member.state().database()?, item.clone(), url.to_owned()).await {
                // An earlier attempt has committed.
                Err(error) if error.status() == 409 => Ok(()),
                result => result,
            }
        })
        .await;
    };
    order(cluster.member(0), "undeliverable".to_owned(), "broken").await;
    under_faults(&mut cluster, async |member, round| {
        for number in 0..4 {
            order(member, (4 * round + number).to_string(), "working").await;
        }
    })
    .await;
    has_rows(cluster.member(0), "outbox WHERE url = 'working'", 0).await;
    has_rows(cluster.member(0), "outbox WHERE attempts > 1 AND error = 'the receiver is down'", 1).await;
    let bodies: Vec<_> = received.lock().unwrap().iter().map(|event| event.body.clone()).collect();
    assert_eq!(bodies, (0..12).map(|number| number.to_string()).collect::<Vec<_>>());
    write(cluster.member(0), "DELETE FROM outbox").await;
    appends_nothing(cluster.member(0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cache_never_allows_a_denied_host_through_a_crash_and_a_pause() {
    let mut cluster = start(3, cache::application).await;
    write(cluster.member(0), "REPLACE INTO denied VALUES ('first')").await;
    let clients: Vec<_> = cluster.members().map(Member::client).collect();
    for client in &clients {
        assert!(is_denied(client, "first/confirmed").await && !is_denied(client, "other/confirmed").await);
        becomes_denied(client, "first").await;
        assert!(!is_denied(client, "other").await);
    }
    let faults = under_faults(&mut cluster, async |member, round| {
        write(member, &format!("REPLACE INTO denied VALUES ('h{round}')")).await;
        assert!(is_denied(&member.client(), &format!("h{round}/confirmed")).await);
    });
    let readers = clients.iter().map(|client| async move {
        while is_denied(client, "first").await {
            sleep(Duration::from_millis(10)).await;
        }
    });
    tokio::select! {
        () = faults => {}
        _ = futures_util::future::select_all(readers.map(Box::pin)) => panic!("a member has allowed a denied host"),
    }
    for client in &clients {
        assert!(is_denied(client, "h2/confirmed").await);
        becomes_denied(client, "h2").await;
    }
    appends_nothing(cluster.member(0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_live_members_divide_the_work_after_a_crash_and_a_pause() {
    let probes = Arc::new(Mutex::new(BTreeMap::<String, BTreeSet<usize>>::new()));
    let noted = probes.clone();
    let mut cluster = Cluster::start_each(3, move |index, builder| {
        let noted = noted.clone();
        divided_work::application(builder.heartbeat_interval(NEVER), move |target| {
            noted.lock().unwrap().entry(target).or_default().insert(index);
            async {}
        })
    })
    .await;
    write(cluster.member(0), &format!("{} REPLACE INTO targets SELECT 't' || i FROM n", numbers(30))).await;
    let is_divided_among = async |members: &[usize]| {
        eventually("each target has one live owner", async || {
            probes.lock().unwrap().clear();
            sleep(IDLE_TIME).await;
            let probes = probes.lock().unwrap().clone();
            let owners: BTreeSet<_> = probes.values().flatten().copied().collect();
            let is_divided = probes.len() == 30 && probes.values().all(|owners| owners.len() == 1);
            (is_divided && owners.iter().eq(members)).then_some(()).ok_or(format!("{probes:?}"))
        })
        .await;
    };
    is_divided_among(&[0, 1, 2]).await;
    appends_nothing(cluster.member(0)).await;
    cluster.member_mut(0).kill();
    is_divided_among(&[1, 2]).await;
    cluster.member_mut(0).start().await;
    eventually("the member is back", async || cluster.member(0).client().ready().await).await;
    cluster.member_mut(1).pause();
    is_divided_among(&[0, 2]).await;
    cluster.member_mut(1).resume();
    is_divided_among(&[0, 1, 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_old_rows_are_deleted_through_a_crash_and_a_pause() {
    let mut cluster = start(3, |builder| retention::application(builder, Duration::from_millis(200))).await;
    under_faults(&mut cluster, async |member, round| {
        write(member, &format!("REPLACE INTO results (rowid) VALUES (-1 - {round})")).await;
        write(member, &format!("{} INSERT INTO results (at) SELECT i FROM n", numbers(2500))).await;
    })
    .await;
    has_rows(cluster.member(0), "results WHERE at <= 2500", 0).await;
    appends_nothing(cluster.member(0)).await;
    assert_eq!(count(cluster.member(0), "results").await, 3);
}

/// Without the cluster's own heartbeats, which would write to the log.
async fn start(size: usize, application: impl Fn(Builder) -> Builder + Send + Sync + 'static) -> Cluster {
    Cluster::start(size, move |builder| application(builder.heartbeat_interval(NEVER))).await
}

/// Runs `work` on a live member three times: before the leader crashes, while it is down, and while its successor is
/// paused. Each fault interrupts the background work that the round before it has caused.
async fn under_faults(cluster: &mut Cluster, work: impl AsyncFn(&Member, usize)) {
    let crashed = cluster.leader().await;
    work(cluster.member((crashed + 1) % 3), 0).await;
    cluster.member_mut(crashed).kill();
    work(cluster.member((crashed + 1) % 3), 1).await;
    cluster.member_mut(crashed).start().await;
    eventually("the member is back", async || cluster.member(crashed).client().ready().await).await;
    let paused = cluster.leader().await;
    cluster.member_mut(paused).pause();
    work(cluster.member((paused + 1) % 3), 2).await;
    cluster.member_mut(paused).resume();
}

/// A loop that writes would never leave the log alone for so long.
async fn appends_nothing(member: &Member) {
    let database = database(member);
    eventually("the log stays as it is", async || {
        let before = database.status().last_log_index;
        sleep(IDLE_TIME).await;
        let status = database.status();
        (status.has_quorum && status.last_log_index == before).then_some(()).ok_or(format!("{before}, then {status:?}"))
    })
    .await;
}

fn database(member: &Member) -> Database {
    member.state().database().unwrap()
}

fn numbers(count: usize) -> String {
    format!("WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT {count})")
}

async fn write(member: &Member, sql: &str) {
    eventually(sql, async || database(member).execute(sql, ()).await).await;
}

async fn count(member: &Member, rows: &str) -> i64 {
    let sql = format!("SELECT count(*) FROM {rows}");
    eventually(&sql, async || database(member).query_row_as(Consistency::Linearizable, &sql, ()).await).await.unwrap()
}

async fn has_rows(member: &Member, rows: &str, expected: i64) {
    eventually(&format!("{expected} rows in {rows}"), async || {
        let found = count(member, rows).await;
        if found == expected { Ok(()) } else { Err(found) }
    })
    .await;
}

async fn add_task(client: &Client, payload: &str) {
    eventually("a task is added", async || client.once().query::<i64>(Method::POST, "/1.0/tasks", payload).await).await;
}

async fn claim(client: &Client, seconds: u16) -> Result<Option<Task>, ClientError> {
    client.query(Method::POST, "/1.0/claims", seconds).await
}

async fn finish(client: &Client, task: &Task, is_done: bool) -> Result<(), ClientError> {
    client.query(Method::PUT, &format!("/1.0/claims/{}/{}", task.id, task.attempts), is_done).await
}

async fn is_denied(client: &Client, path: &str) -> bool {
    eventually(path, async || client.query::<bool>(Method::GET, &format!("/1.0/denied/{path}"), ()).await).await
}

async fn becomes_denied(client: &Client, host: &str) {
    eventually("the cache has the host", async || is_denied(client, host).await.then_some(()).ok_or(host)).await;
}

//! The handbook's table of what a restore brings back, with each kind of restore against each of its rows.
//!
//! A cluster writes everything once as `early`, and takes a backup. It is then upgraded, revokes the early user and
//! key, and writes everything again as `late`.

use std::io::Cursor;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use cluster_tests::s3_server::S3Server;
use cluster_tests::{Fixtures, finished, microctl_command};
use http::Method;
use microcluster::db::Consistency;
use microcluster::testing::{Cluster, Member, eventually};
use microcluster_client::{Error, Outcome};

use super::application::{HOSTS, ITEMS, Items, Runs, application, backup, call, host_with_fields};
use super::{execute, number};

const S3_BACKUP: &str = "s3://backups/production/monday.tar.gz";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    InPlace,
    InPlaceFromS3,
    /// The file has only the first migration, and no tables of feeds or modules.
    InPlaceFromScript,
    /// In place, into a cluster that has issued fewer numbers than the backup.
    IntoAnotherCluster,
    Undo,
    Copy,
    CopyFromS3,
    KeepUsers,
    KeepUsersFromS3,
    QuorumRecovery,
}

#[derive(Debug, PartialEq)]
struct Row {
    /// Also the content of the cache.
    tables: String,
    counter: i64,
    /// Both a feed's number and a resource version.
    histories: Next,
    autoincrement: i64,
    users: String,
    own_keys: String,
    /// The repetitions of the early and the late request.
    keyed_requests: [Repetition; 2],
    job_runs: usize,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Next {
    Repeats,
    AboveCluster,
    Time,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Repetition {
    Replayed,
    Runs,
    Undone,
    PossiblyUndone,
}

fn expected(kind: Kind) -> Row {
    use Next::{AboveCluster, Time};
    use Repetition::{PossiblyUndone, Replayed, Runs, Undone};
    let (tables, counter, histories, autoincrement, users, own_keys, keyed_requests, job_runs) = match kind {
        Kind::InPlace | Kind::InPlaceFromS3 => ("early", 3, AboveCluster, 3, "late", "late", [Replayed, Undone], 0),
        Kind::InPlaceFromScript => ("script", 3, AboveCluster, 3, "late", "late", [PossiblyUndone; 2], 0),
        // The job has run at that cluster's bootstrap.
        Kind::IntoAnotherCluster => ("early", 1_000_000_001, Time, 1_000_002, "", "", [Replayed, Runs], 1),
        Kind::Undo => ("early,late", 3, AboveCluster, 3, "late", "late", [Replayed; 2], 0),
        Kind::Copy | Kind::CopyFromS3 => ("early", 1_000_000_001, Time, 1_000_002, "", "", [Replayed, Runs], 0),
        Kind::KeepUsers | Kind::KeepUsersFromS3 => {
            ("early", 1_000_000_001, Time, 1_000_002, "early", "early", [Replayed, Runs], 0)
        }
        Kind::QuorumRecovery => ("early,late", 1_000_000_002, Time, 1_000_003, "late", "late", [Replayed; 2], 0),
    };
    let [tables, users, own_keys] = [tables, users, own_keys].map(str::to_owned);
    Row { tables, counter, histories, autoincrement, users, own_keys, keyed_requests, job_runs }
}

/// What one round of writes has returned.
#[derive(Clone, Copy)]
struct Written {
    response: u32,
    histories: [i64; 2],
}

async fn add_item(member: &Member, name: &str) -> Result<u32, Error> {
    member.client().once().key(name).deadline(cluster_tests::DEADLINE).query(Method::POST, "/1.0/items", name).await
}

async fn newest_numbers(member: &Member) -> [i64; 2] {
    let feed = number(member, "SELECT max(number) FROM feed_items").await;
    [feed, number(member, "SELECT max(version) FROM apiserver_changes").await]
}

async fn write_everything(member: &Member, name: &str) -> Written {
    let response = add_item(member, name).await.unwrap();
    for sql in ["UPDATE next_revision SET number = number + 1", "INSERT INTO orders DEFAULT VALUES"] {
        execute(member, sql).await;
    }
    execute(member, "DELETE FROM shop_keys").await;
    execute(member, &format!("INSERT INTO shop_keys VALUES ('{name}')")).await;
    member.user_token(name, &[]).await;
    // More changes than a restored cluster makes by itself.
    let names = "WITH RECURSIVE n (i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n LIMIT 50)";
    execute(member, &format!("{names} INSERT INTO items SELECT i FROM n")).await;
    execute(member, "DELETE FROM items WHERE name < 'a'").await;
    let objects = "INSERT INTO apiserver_objects SELECT 'notes', '', i, i, i + (SELECT max(version) FROM \
                   apiserver_changes), 0, '{}' FROM n";
    execute(member, &format!("{names} {objects}")).await;
    execute(member, "DELETE FROM apiserver_objects WHERE resource = 'notes'").await;
    Written { response, histories: newest_numbers(member).await }
}

async fn names(member: &Member, table: &str) -> String {
    let sql = format!("SELECT name FROM {table} ORDER BY name");
    let database = member.state().database().unwrap();
    database.query_as::<String>(Consistency::Linearizable, &sql, ()).await.unwrap().join(",")
}

/// Waits until the release has installed its CRD and its rows, and its persistent job is not due.
async fn wait_for_setup(member: &Member, release: usize) {
    host_with_fields(member, release).await;
    eventually("the application has installed its rows", async || {
        let rows = member.state().database()?;
        let sql = "SELECT 1 FROM releases WHERE number = ?1";
        let row: Option<i64> = rows.query_row_as(Consistency::Local, sql, [release as i64]).await?;
        row.ok_or(microcluster::Error::unavailable("not yet"))
    })
    .await;
    eventually("the job waits", async || {
        let report = member.client().daemon_status().await.unwrap();
        report.jobs.get("billing").and_then(|job| job.due_at).ok_or("it is not scheduled")
    })
    .await;
}

async fn microctl(member: &Member, s3: &S3Server, arguments: &[&str]) {
    let mut command = microctl_command();
    finished(command.envs(s3.environment()).arg("--state-dir").arg(member.dir()).args(arguments)).await.done();
}

/// Returns the cluster that has the result.
async fn perform(kind: Kind, mut old: Cluster, file: Vec<u8>, runs: Arc<Runs>) -> Cluster {
    let s3 = S3Server::start().await;
    s3.store().objects.insert("production/monday.tar.gz".to_owned(), file.clone().into());
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("monday.tar.gz");
    std::fs::write(&path, file).unwrap();
    let is_from_s3 = matches!(kind, Kind::InPlaceFromS3 | Kind::CopyFromS3 | Kind::KeepUsersFromS3);
    let source = if is_from_s3 { S3_BACKUP } else { path.to_str().unwrap() };
    let mut new = Cluster::start(0, move |builder| application(builder, 2, &runs)).await;
    match kind {
        Kind::InPlace | Kind::InPlaceFromS3 => microctl(old.member(0), &s3, &["restore", source]).await,
        Kind::InPlaceFromScript => {
            let script = Cursor::new(format!("{ITEMS}; INSERT INTO items VALUES ('script');"));
            old.member(0).client().restore(script, false).await.unwrap();
        }
        Kind::Undo => {
            microctl(old.member(0), &s3, &["restore", source]).await;
            microctl(old.member(0), &s3, &["restore", "--undo"]).await;
        }
        Kind::QuorumRecovery => {
            let member = old.member_mut(0);
            member.stop().await;
            let members = member.app().local_members().await.unwrap().members;
            member.app().recover_from_quorum_loss(members).await.unwrap();
            member.start().await;
        }
        Kind::IntoAnotherCluster => {
            let member = &*new.add().await;
            wait_for_setup(member, 2).await;
            microctl(member, &s3, &["restore", source]).await;
            return new;
        }
        Kind::Copy | Kind::CopyFromS3 | Kind::KeepUsers | Kind::KeepUsersFromS3 => {
            old.member_mut(0).stop().await;
            let member = &*new.add_uninitialised().await;
            let address = member.address().to_string();
            let mut init = vec!["init", "n1", &address, "--bootstrap", "--restore", source];
            if matches!(kind, Kind::KeepUsers | Kind::KeepUsersFromS3) {
                init.extend(["--keep", "users"]);
            }
            microctl(member, &s3, &init).await;
            return new;
        }
    }
    old
}

async fn observe(kind: Kind) -> Row {
    let runs = Arc::new(Runs::default());
    let release = Arc::new(AtomicUsize::new(1));
    let (installed, counted) = (release.clone(), runs.clone());
    let describe = move |builder| application(builder, installed.load(Ordering::SeqCst), &counted);
    let mut old = Cluster::start(1, describe).await;
    wait_for_setup(old.member(0), 1).await;
    let early = write_everything(old.member(0), "early").await;
    let file = backup(old.member(0)).await.into_inner();
    release.store(2, Ordering::SeqCst);
    old.member_mut(0).stop().await;
    old.member_mut(0).start().await;
    wait_for_setup(old.member(0), 2).await;
    let late = write_everything(old.member(0), "late").await;
    old.member(0).client().remove_user(&"early".parse().unwrap()).await.unwrap();
    runs.billing.store(0, Ordering::SeqCst);
    let micros = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros() as i64;

    let cluster = perform(kind, old, file, runs.clone()).await;
    let member = cluster.member(0);
    wait_for_setup(member, 2).await;
    let tables = names(member, "items").await;
    let cache = member.state().cached::<Items>(Consistency::Linearizable).await.unwrap();
    assert_eq!(cache.0.join(","), tables, "{kind:?}");
    let numbers = newest_numbers(member).await;
    let histories = [0, 1].map(|history| match numbers[history] {
        number if number >= micros && number < 1 << 53 => Next::Time,
        number if number > late.histories[history] && number < 1000 => Next::AboveCluster,
        _ => Next::Repeats,
    });
    assert_eq!(histories[0], histories[1], "{kind:?}: {numbers:?}");
    let watch = format!("{HOSTS}?watch=1&timeoutSeconds=5&resourceVersion={}", late.histories[1]);
    let (_, event) = call(member, Method::GET, &watch, serde_json::Value::Null).await;
    assert!(event["code"] == 410 || event["object"]["code"] == 410, "{kind:?}: {event}");
    let next = async {
        Ok::<_, microcluster::Error>(member.state().feed_after("items", late.histories[0]).await?.next().await?)
    };
    let next = tokio::time::timeout(cluster_tests::DEADLINE, next).await.unwrap();
    assert_eq!(next.unwrap_err().status(), 410, "{kind:?}");
    let mut keyed_requests = Vec::new();
    for (name, written) in [("early", early), ("late", late)] {
        keyed_requests.push(match add_item(member, name).await.map_err(|error| error.outcome()) {
            Ok(response) if response == written.response => Repetition::Replayed,
            Ok(_) => Repetition::Runs,
            Err(Some(Outcome::Undone)) => Repetition::Undone,
            Err(Some(Outcome::PossiblyUndone)) => Repetition::PossiblyUndone,
            Err(other) => panic!("{kind:?}: {other:?}"),
        });
    }
    execute(member, "INSERT INTO orders DEFAULT VALUES").await;
    Row {
        tables,
        counter: number(member, "SELECT number FROM next_revision").await,
        histories: histories[0],
        autoincrement: number(member, "SELECT max(id) FROM orders").await,
        users: names(member, "core_cluster_users").await,
        own_keys: names(member, "shop_keys").await,
        keyed_requests: keyed_requests.try_into().unwrap(),
        job_runs: runs.billing.load(Ordering::SeqCst),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_restore_brings_back_what_the_handbook_says() {
    for kind in [
        Kind::InPlace,
        Kind::InPlaceFromS3,
        Kind::InPlaceFromScript,
        Kind::IntoAnotherCluster,
        Kind::Undo,
        Kind::Copy,
        Kind::CopyFromS3,
        Kind::KeepUsers,
        Kind::KeepUsersFromS3,
        Kind::QuorumRecovery,
    ] {
        assert_eq!(Box::pin(observe(kind)).await, expected(kind), "{kind:?}");
    }
}

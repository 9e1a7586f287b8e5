//! An authenticator that records the use of a key still revokes it, and only its first run's writes are committed.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cluster_tests::{DEADLINE, eventually};
use http::Method;
use microcluster::db::Consistency::Linearizable;
use microcluster::db::{Database, Statement, WriteTimeouts};
use microcluster::testing::Cluster;
use microcluster::{Access, Builder, Endpoint, Error, Json, Path, Resources, Result, Server, State, User, action};
use microcluster_client::Secret;
use microcluster_db::internal::AsInternal;
use tokio::sync::Barrier;

use super::client;

const SCHEMA: &str = "CREATE TABLE keys (name, uses); CREATE TABLE secrets (value); CREATE TABLE nonces (value);
    INSERT INTO secrets VALUES ('old')";
const COUNT_USE: &str = "UPDATE keys SET uses = uses + 1 WHERE name = 'k' RETURNING name";
const REVOKE: &str = "DELETE FROM keys; UPDATE secrets SET value = 'new'";
const ADD_KEY: &str = "INSERT INTO keys VALUES ('other', 0); UPDATE secrets SET value = 'new'";
const WAYS: [&str; 7] = ["read_first", "returning", "batch", "script", "closure", "begin", "session"];

/// Counts a use of the key in one of the `WAYS`, and returns whether the key exists.
async fn use_key(db: Database, way: &str) -> Result<bool> {
    Ok(match way {
        "read_first" => {
            db.query_row_as::<u64>(Linearizable, "SELECT uses FROM keys WHERE name = 'k'", ()).await?.is_some()
                && db.execute(COUNT_USE, ()).await.map(|_| true)?
        }
        "returning" => db.execute_row_as::<String>(COUNT_USE, ()).await?.is_some(),
        "batch" | "script" => {
            let results = match way {
                "batch" => db.batch(vec![Statement::new("SELECT 1"), Statement::new(COUNT_USE)]).await?,
                _ => db.sql(&format!("BEGIN; {COUNT_USE}; COMMIT"), Vec::new(), Linearizable).await?,
            };
            matches!(&results[1], microcluster::db::QueryResult::Rows { rows, .. } if rows.len() == 1)
        }
        "closure" => db.try_transaction(|tx| tx.execute(COUNT_USE, ())).await? == 1,
        "begin" => {
            let tx = db.begin().await?;
            let count = tx.execute(COUNT_USE, ()).await?;
            tx.commit().await.map(|()| count == 1)?
        }
        _ => db.session().execute(COUNT_USE, ()).await.map_err(|error| error.into_error())?.rows_affected == 1,
    })
}

/// Runs the steps in the path. At `wait`, the test makes its change.
async fn steps(state: State, Path(steps): Path<String>) -> Result<Json<Option<String>>> {
    let (db, barrier) = (state.database()?, state.shared::<Barrier>().unwrap());
    let (mut secret, mut open) = (None, None);
    for step in steps.split(',') {
        match step {
            "read" => secret = db.query_row_as(Linearizable, "SELECT value FROM secrets", ()).await?,
            "write" => drop(db.execute("UPDATE secrets SET value = 'forged'", ()).await?),
            "begin" => open = Some(db.with_timeouts(WriteTimeouts::default().idle(DEADLINE)).begin().await?),
            "commit" => open.take().unwrap().commit().await?,
            _ => {
                barrier.wait().await;
                barrier.wait().await;
            }
        }
    }
    Ok(Json(secret))
}

struct Site {
    cluster: Cluster,
    barrier: Arc<Barrier>,
    /// How many runs of the authenticator have finished.
    runs: Arc<AtomicUsize>,
}

impl Site {
    /// The client's token names the way in which the authenticator writes.
    async fn start(size: usize) -> Site {
        let (barrier, runs) = (Arc::new(Barrier::new(2)), Arc::<AtomicUsize>::default());
        let shared = (Arc::clone(&barrier), Arc::clone(&runs));
        let describe = move |builder: Builder| {
            let redeem = Access::check(|state, _| async move {
                let count = state.database()?.execute("DELETE FROM nonces", ()).await?;
                if count == 1 { Ok(()) } else { Err(Error::forbidden("the nonce is used")) }
            });
            let resources = Resources::at("1.0")
                .endpoint(Endpoint::new("{steps}").post(action(steps).access(Access::User)))
                .endpoint(Endpoint::new("once/{steps}").post(action(steps).access(redeem.once())));
            let builder = builder.schema([SCHEMA]).shared(Arc::clone(&shared.0)).shared(Arc::clone(&shared.1));
            builder.server("app", Server::core_api().resources(resources)).authenticate(
                |state, _, request| async move {
                    let way = request.headers["authorization"].to_str().unwrap().trim_start_matches("Bearer ");
                    let has_key = use_key(state.database()?, way).await;
                    state.shared::<AtomicUsize>().unwrap().fetch_add(1, Ordering::SeqCst);
                    Ok(has_key?.then(|| User::external("ann", [])))
                },
            )
        };
        Site { cluster: Cluster::start(size, describe).await, barrier, runs }
    }

    async fn sql(&self, sql: &str) {
        self.cluster.member(0).app().sql(sql).await.unwrap();
    }

    async fn reset(&self) {
        self.sql("DELETE FROM keys; INSERT INTO keys VALUES ('k', 0); UPDATE secrets SET value = 'old'").await;
    }

    async fn post(&self, member: usize, way: &str, steps: &str) -> Result<String, u16> {
        let client = client(self.cluster.member(member), &Secret::from(way));
        client.query(Method::POST, &format!("/1.0/{steps}"), ()).await.map_err(|error| error.code().unwrap())
    }

    async fn at_wait(&self, work: impl Future<Output = ()>) {
        self.barrier.wait().await;
        work.await;
        self.barrier.wait().await;
    }

    async fn uses(&self) -> u64 {
        let db = self.cluster.member(0).state().database().unwrap();
        db.query_row_as(Linearizable, "SELECT uses FROM keys WHERE name = 'k'", ()).await.unwrap().unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_key_whose_use_is_recorded_neither_reads_the_next_secret_nor_writes() {
    let site = Site::start(2).await;
    for (way, member) in WAYS.into_iter().flat_map(|way| [(way, 0), (way, 1)]) {
        for (steps, change, expected) in [
            ("wait,read", REVOKE, Err(403)),
            ("read,wait,read", REVOKE, Err(403)),
            ("wait,write", REVOKE, Err(403)),
            ("read,wait,read,read", ADD_KEY, Ok("new")),
        ] {
            site.reset().await;
            let db = site.cluster.member(member).state().database().unwrap();
            let change = async {
                site.sql(change).await;
                db.linearize().await.unwrap();
            };
            let (response, ()) = tokio::join!(site.post(member, way, steps), site.at_wait(change));
            assert_eq!(response, expected.map(str::to_owned), "{way} on member {member}: {steps}");
        }
        assert_eq!(site.uses().await, 1, "{way} on member {member}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repetition_on_the_timer_is_rolled_back_too() {
    let site = Site::start(1).await;
    site.reset().await;
    let repeated = eventually("the authenticator runs again", async || {
        (site.runs.load(Ordering::SeqCst) > 1).then_some(()).ok_or("not yet")
    });
    let (response, ()) = tokio::join!(site.post(0, "returning", "wait,read"), site.at_wait(repeated));
    assert_eq!((response.as_deref(), site.uses().await), (Ok("old"), 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repetition_does_not_wait_for_the_lock_of_its_own_request() {
    let site = Site::start(1).await;
    let db = site.cluster.member(0).state().database().unwrap();
    for (change, steps, expected) in [
        (ADD_KEY, "read,wait,begin,read,commit,read", Ok("new")),
        (REVOKE, "read,wait,begin,read,commit,read", Err(403)),
    ] {
        site.reset().await;
        // The change commits after the request's last check, and before the request gets the lock.
        let change = async {
            site.barrier.wait().await;
            let tx = db.with_timeouts(WriteTimeouts::default().idle(DEADLINE)).begin().await.unwrap();
            tx.execute_batch(change).await.unwrap();
            site.barrier.wait().await;
            eventually("the request waits for the lock", async || {
                (db.internal().stats().waiting_writes > 0).then_some(()).ok_or("not yet")
            })
            .await;
            tx.commit().await.unwrap();
        };
        let (response, ()) = tokio::join!(site.post(0, "returning", steps), change);
        assert_eq!(response, expected.map(str::to_owned));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_that_runs_once_can_redeem_a_nonce() {
    let site = Site::start(1).await;
    site.reset().await;
    site.sql("INSERT INTO nonces VALUES (1)").await;
    assert_eq!(site.post(0, "returning", "once/read,read").await.as_deref(), Ok("old"));
    assert_eq!(site.post(0, "returning", "once/read").await, Err(403));
}

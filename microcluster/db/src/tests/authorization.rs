//! Reads and writes confirm their request's premises on the state that they use.

use std::assert_matches;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};

use super::virtual_time;
use crate::harness::{Cluster, number, script};
use crate::internal::{
    Authorization, Denial, Fence, Premise, Requirement, Review, Revocable, SentKey, WriteForm, WriteOptions,
};
use crate::support::internal_handle::AsInternal;
use crate::{Consistency, Database, Error, Statement};

const REVOKE: &str = "DELETE FROM core_cluster_example";
const INSERT: &str = "INSERT INTO t VALUES (1)";
const COUNT: &str = "SELECT count(*) FROM t";

#[derive(Clone, Copy, Debug)]
enum Use {
    Plain,
    Keyed,
    Closure,
    Interactive,
    Query,
    QueryAs,
    Connection,
    ReadingClosure,
    Barrier,
}

const USES: [Use; 9] = {
    use Use::*;
    [Plain, Keyed, Closure, Interactive, Query, QueryAs, Connection, ReadingClosure, Barrier]
};

/// Finds that the caller has access for another reason, or has no verdict.
struct Reviewer {
    is_available: bool,
}

impl Review for Reviewer {
    fn review(&self) -> BoxFuture<'_, Result<Option<Arc<Premise>>, Error>> {
        let premise = Some(Premise::of_cluster(Statement::new("SELECT true")));
        Box::pin(std::future::ready(self.is_available.then_some(premise).ok_or(Error::Busy { detail: "down" })))
    }
}

/// A request whose access applies in later databases, or does not.
struct Request {
    outlives: bool,
}

impl Revocable for Request {
    fn deny(&self, _: Denial) {}

    fn outlives(&self, _: u64) -> bool {
        self.outlives
    }
}

impl Use {
    async fn run(self, db: &Database) -> Result<(), Error> {
        let (newest, first) = (Consistency::Linearizable, |row: &rusqlite::Row<'_>| row.get::<_, i64>(0));
        match self {
            Use::Plain => db.execute(INSERT, ()).await.map(drop),
            Use::Keyed => {
                let key = Some(SentKey { owner: "ann", name: "key", number: None });
                db.internal()
                    .write(vec![Statement::new(INSERT)], WriteOptions { key, ..WriteForm::Parts.into() })
                    .await
                    .map(drop)
            }
            Use::Closure => db.try_transaction(|tx| tx.execute(INSERT, ()).map(drop)).await,
            Use::Interactive => {
                let tx = db.begin().await?;
                tx.execute(INSERT, ()).await?;
                tx.commit().await
            }
            Use::Query => db.query(newest, COUNT, (), first).await.map(drop),
            Use::QueryAs => db.query_as(newest, COUNT, ()).await.map(|_: Vec<i64>| ()),
            Use::Connection => db.read(newest, move |db| db.query_row(COUNT, (), first)).await.map(drop),
            Use::ReadingClosure => db.try_transaction(move |tx| tx.query_row(COUNT, (), first).map(drop)).await,
            Use::Barrier => db.linearize().await,
        }
    }
}

async fn cluster(size: u64) -> Cluster {
    let cluster = Cluster::new(size).await;
    script(&cluster.db(1), "CREATE TABLE t(a)").await.unwrap();
    let keys = "CREATE TABLE core_cluster_idempotency_keys \
                (id INTEGER PRIMARY KEY, name UNIQUE, number, statements, at, outcome); \
                INSERT INTO core_cluster_example VALUES (1)";
    script(&cluster.db(1).internal().core(), keys).await.unwrap();
    cluster.wait_same().await;
    cluster
}

/// A request whose premise is true on the replica of `db`.
async fn admit(db: &Database, review: Option<Reviewer>) -> Arc<Authorization> {
    let premise = Premise::of_cluster(Statement::new("SELECT count(*) FROM core_cluster_example"));
    let (request, review) = (Authorization::within(Vec::new()), review.map(|review| Arc::new(review) as _));
    request.require(Requirement { premise, review, denial: Denial::Credential, is_initial: false });
    db.internal().access_check(&request).unwrap().await.unwrap();
    request
}

/// Runs each use on a member that has missed the revocation, and catches up meanwhile.
async fn on_stale_member(
    cluster: &Cluster,
    needs_snapshot: bool,
    review: fn() -> Option<Reviewer>,
) -> Vec<(Result<(), Error>, Option<Denial>)> {
    let leader = cluster.leader().await;
    let db = cluster.db(leader % 3 + 1);
    cluster.isolate(leader % 3 + 1);
    cluster.db(leader).internal().core().execute(REVOKE, ()).await.unwrap();
    if needs_snapshot {
        cluster.shorten_log_now(leader).await;
    }
    let uses = join_all(USES.map(async |one| {
        let request = admit(&db, review()).await;
        (request.clone().scope(one.run(&db)).await, request.denial())
    }));
    let heal = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        cluster.heal();
    };
    tokio::join!(uses, heal).0
}

#[test]
fn a_stale_member_grants_nothing_by_catching_up() {
    virtual_time::run(async || {
        for needs_snapshot in [false, true] {
            let cluster = cluster(3).await;
            for (one, result) in USES.iter().zip(on_stale_member(&cluster, needs_snapshot, || None).await) {
                assert_matches!(result, (Err(Error::Cancelled { .. }), Some(_)), "{one:?}: {result:?}");
            }
            assert_eq!(number(&cluster.db(1), COUNT).await, 0);
            cluster.wait_same().await;
        }
    });
}

#[test]
fn a_write_whose_access_has_only_changed_runs_once() {
    virtual_time::run(async || {
        let cluster = cluster(3).await;
        let results = on_stale_member(&cluster, false, || Some(Reviewer { is_available: true })).await;
        assert!(results.iter().all(|result| matches!(result, (Ok(()), None))), "{results:?}");
        assert_eq!(number(&cluster.db(1), COUNT).await, 4);
    });
}

#[test]
fn a_review_without_a_verdict_denies_nothing() {
    virtual_time::run(async || {
        let cluster = cluster(1).await;
        let db = cluster.db(1);
        let requests = join_all([(); 2].map(|()| admit(&db, Some(Reviewer { is_available: false })))).await;
        requests[1].clone().scope(Use::Plain.run(&db)).await.unwrap();
        db.internal().core().execute(REVOKE, ()).await.unwrap();
        for (request, has_written) in requests.into_iter().zip([false, true]) {
            let result = request.clone().scope(Use::Plain.run(&db)).await;
            assert_matches!(result, Err(Error::Busy { .. }));
            assert_eq!((request.denial(), request.is_in_doubt()), (None, has_written));
        }
    });
}

#[test]
fn a_revocation_stops_a_write_that_waits_for_the_same_turn() {
    virtual_time::run(async || {
        for one in [Use::Plain, Use::Closure] {
            let cluster = cluster(1).await;
            let (db, core) = (cluster.db(1), cluster.db(1).internal().core());
            let (request, lock) = (admit(&db, None).await, db.begin().await.unwrap());
            let revoke = async {
                match one {
                    Use::Plain => core.execute(REVOKE, ()).await,
                    _ => core.local_transaction(|tx| tx.execute(REVOKE, ())).await,
                }
            };
            let release = async {
                tokio::time::sleep(Duration::from_millis(100)).await;
                drop(lock);
            };
            let nested = Authorization::within(vec![request]);
            let (revoked, written, ()) = tokio::join!(revoke, nested.scope(one.run(&db)), release);
            assert_matches!((&revoked, &written), (Ok(1), Err(Error::Cancelled { .. })), "{one:?}: {written:?}");
        }
    });
}

#[test]
fn an_unrelated_change_costs_a_write_no_second_attempt_and_an_operation_outlives_its_caller() {
    virtual_time::run(async || {
        let cluster = cluster(1).await;
        let (db, core) = (cluster.db(1), cluster.db(1).internal().core());
        let request = admit(&db, None).await;
        db.execute(INSERT, ()).await.unwrap();
        assert!(db.internal().access_check(&request).is_none(), "only the cluster's writes cause a query");
        core.execute("INSERT INTO core_cluster_example VALUES (2)", ()).await.unwrap();
        let before = db.seen_index();
        request.clone().scope(Use::Plain.run(&db)).await.unwrap();
        assert_eq!(db.seen_index(), before + 1);
        for _ in 0..2 {
            request.clone().scope(core.execute(REVOKE, ())).await.unwrap();
        }
        request.scope(Use::Plain.run(&db)).await.unwrap_err();
    });
}

#[test]
fn a_premise_of_one_database_is_evaluated_again_in_the_next() {
    virtual_time::run(async || {
        let first = cluster(1).await;
        let next = cluster(1).await;
        // The premise has held at a higher index than the next database has.
        for _ in 0..60 {
            first.db(1).execute(INSERT, ()).await.unwrap();
        }
        for is_revoked in [false, true] {
            if is_revoked {
                script(&next.db(1).internal().core(), REVOKE).await.unwrap();
            }
            // A keyed write would repeat its first outcome.
            let ways = USES.into_iter().filter(|way| !matches!(way, Use::Keyed));
            for (way, outlives) in ways.flat_map(|way| [(way, true), (way, false)]) {
                let request = Arc::new(Request { outlives });
                let premise = Premise::of_cluster(Statement::new("SELECT count(*) FROM core_cluster_example"));
                let requirement = Requirement { premise, review: None, denial: Denial::Credential, is_initial: false };
                let revocable: Weak<Request> = Arc::downgrade(&request);
                let access = Authorization::new(revocable, first.db(1).internal().serial(), vec![requirement], false);
                access.clone().scope(Use::Query.run(&first.db(1))).await.unwrap();
                let result = access.scope(way.run(&next.db(1))).await;
                assert_eq!(result.is_ok(), outlives && !is_revoked, "{way:?}, {outlives}, {is_revoked}: {result:?}");
            }
        }
    });
}

#[test]
fn the_outcome_tells_a_false_premise_from_a_closed_fence() {
    virtual_time::run(async || {
        let cluster = cluster(2).await;
        let (db, mut requests) = (cluster.db(2), Vec::new());
        for condition in ["true", "false"] {
            for one in [Use::Plain, Use::Closure, Use::Interactive] {
                let reviewed = admit(&db, Some(Reviewer { is_available: true })).await;
                requests.push((condition, one, reviewed, admit(&db, None).await));
            }
        }
        cluster.db(1).internal().core().execute(REVOKE, ()).await.unwrap();
        for (condition, one, reviewed, revoked) in requests {
            let fenced = db.internal().fenced(Fence::new(condition, Vec::new(), "closed"));
            let result = reviewed.scope(one.run(&fenced)).await;
            let is_expected =
                if condition == "true" { result.is_ok() } else { matches!(result, Err(Error::Fenced { .. })) };
            assert!(is_expected, "{one:?} if {condition}: {result:?}");
            let result = revoked.scope(one.run(&fenced)).await;
            assert_matches!(result, Err(Error::Cancelled { .. }), "{one:?} if {condition}: {result:?}");
        }
        assert_eq!(number(&db, COUNT).await, 3);
    });
}

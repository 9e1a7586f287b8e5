//! Members that cannot repeat a write, and what keeps the others from having to.

mod waiting_replay;

use std::assert_matches;
use std::time::Duration;

use rusqlite::Connection;

use super::virtual_time;
use crate::entry::{Batch, Body, Claimant, Execution, LockCall, LockReply, command_of};
use crate::harness::{Cluster, number, peer, script, until};
use crate::state::{Duty, Fact, state_file};
use crate::support::client_key::ClientKey;
use crate::support::internal_handle::AsInternal;
use crate::{Database, Error, NodeId, Verdict};

const SCHEMA: &str = "CREATE TABLE t(a UNIQUE); CREATE TABLE other(a)";
const INSERT: &str = "INSERT INTO t VALUES (1), (2)";

/// Gives one member a row that makes [`INSERT`] fail there.
async fn plant_row(cluster: &mut Cluster, id: NodeId) {
    alter_file(cluster, id, "INSERT INTO t VALUES (2)").await;
}

async fn alter_file(cluster: &mut Cluster, id: NodeId, sql: &str) {
    cluster.kill(id).await;
    let path = state_file::current(&cluster.dir(id).join("state")).unwrap();
    Connection::open(path).unwrap().execute(sql, []).unwrap();
    cluster.forget_checksums(id);
    cluster.start(id).await;
}

async fn lead(cluster: &Cluster, id: NodeId) {
    cluster.db(id).linearize().await.unwrap();
    let leader = cluster.leader().await;
    if leader != id {
        assert_eq!(cluster.db(leader).internal().make_leader(id).await.unwrap(), id);
    }
}

fn has_diverged(db: &Database) -> bool {
    db.internal().divergence().is_known()
}

#[test]
fn a_joiner_copies_the_state_instead_of_executing_the_log() {
    virtual_time::run(async || {
        let mut cluster = Cluster::with_schema(1, SCHEMA).await;
        plant_row(&mut cluster, 1).await;
        cluster.leader().await;
        cluster.add_dir(2);
        cluster.start(2).await;
        cluster.db(1).internal().add_learner(2, peer(2)).await.unwrap();
        assert_eq!(number(&cluster.db(2), "SELECT count(*) FROM t").await, 1, "no entry has this row");
        assert_eq!(cluster.db(1).purged_index(), 1, "the log keeps all writes");
    });
}

#[test]
fn a_failed_write_is_logged_as_its_rejection() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(1, SCHEMA).await;
        let db = cluster.db(1);
        for fails in [false, true] {
            assert_eq!(db.execute(INSERT, ()).await.is_err(), fails);
            let entries = db.inner.log.entries(db.seen_index()..db.seen_index() + 1).await.unwrap();
            let command = command_of(&entries[0]).unwrap();
            assert!(Execution::of(command).unwrap().has_succeeded);
            assert_eq!(matches!(Batch::decode(command).unwrap().requests[0].write.body, Body::Rejected(_)), fails);
        }
    });
}

#[test]
fn followers_that_cannot_repeat_a_write_vote_but_do_not_outvote_the_leader() {
    virtual_time::run(async || {
        let mut cluster = Cluster::with_schema(3, SCHEMA).await;
        plant_row(&mut cluster, 2).await;
        plant_row(&mut cluster, 3).await;
        lead(&cluster, 1).await;
        cluster.db(1).execute(INSERT, ()).await.unwrap();
        let index = cluster.db(1).seen_index();
        assert_matches!(cluster.db(2).linearize().await, Err(Error::Busy { .. }));
        cluster.restart(2).await;
        assert_eq!(cluster.db(2).internal().divergence().current().unwrap().index, index);
        assert_matches!(cluster.db(2).local_transaction(|_| Ok(())).await, Err(Error::Busy { .. }));
        cluster.db(2).execute("INSERT INTO other VALUES (1)", ()).await.unwrap();

        let comparison = cluster.db(2).internal().digests().await.unwrap().with_indexes().comparison(None);
        assert!(comparison.verification.internal().wrong().map(|(id, ..)| *id).eq([2, 3]), "{comparison:?}");
        assert_eq!(comparison.replicas[&2].tables, ["t".to_owned()].into());

        cluster.kill(1).await;
        until("the diverged members serve", || async { cluster.db(2).linearize().await.is_ok() }).await;
        cluster.start(1).await;
        until("the correct member leads again", || async { cluster.db(1).status().is_leader() }).await;
    });
}

/// Three voters that failed writes have marked, and the learner 4. The voters in `early` have missed [`INSERT`], and
/// the others only a later transaction of the learner.
async fn cluster_of_marked_voters(early: &[NodeId]) -> Cluster {
    let mut cluster = Cluster::with_schema(4, SCHEMA).await;
    cluster.db(1).internal().set_voters([1, 2, 3].into()).await.unwrap();
    for id in 1..=3 {
        alter_file(&mut cluster, id, &format!("INSERT INTO t VALUES ({})", if early.contains(&id) { 2 } else { 5 }))
            .await;
    }
    lead(&cluster, 1).await;
    cluster.db(1).execute(INSERT, ()).await.unwrap();
    let unseen = cluster.db(4).local_transaction(|tx| tx.execute("INSERT INTO t VALUES (5)", ())).await;
    assert_matches!(unseen, Err(Error::OutcomeUnknown { .. }));
    until("all voters are marked", || async { (1..=3).all(|id| has_diverged(&cluster.db(id))) }).await;
    cluster
}

async fn until_serving(cluster: &Cluster, id: NodeId) {
    let db = cluster.db(id);
    until("the member reads and writes", || async {
        db.linearize().await.is_ok() && db.execute("INSERT INTO other VALUES (1)", ()).await.is_ok()
    })
    .await;
}

#[test]
fn only_the_voters_with_the_latest_mark_serve() {
    virtual_time::run(async || {
        let mut cluster = cluster_of_marked_voters(&[3]).await;
        for (killed, serving) in [(4, 1), (1, 2)] {
            cluster.kill(killed).await;
            for _ in 0..150 {
                assert!(cluster.db(3).internal().divergence().is_withdrawn());
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            until_serving(&cluster, serving).await;
            assert_eq!(number(&cluster.db(serving), "SELECT count(*) FROM t WHERE a = 1").await, 1);
            assert_matches!(cluster.db(3).linearize().await, Err(Error::Busy { .. }));
            let condition = cluster.db(3).internal().condition();
            assert_eq!(condition.check(Duty::Serve).unwrap_err().fact, Fact::DivergedEarlier);
        }
    });
}

#[test]
fn voters_with_earlier_marks_serve_and_lead_only_while_the_latest_is_down() {
    virtual_time::run(async || {
        let mut cluster = cluster_of_marked_voters(&[2, 3]).await;
        until_serving(&cluster, 1).await;
        cluster.kill(1).await;
        tokio::time::sleep(Duration::from_secs(11)).await;
        assert_eq!([2, 3].map(|id| cluster.db(id).internal().divergence().is_withdrawn()), [false; 2]);
        until_serving(&cluster, 2).await;
        cluster.start(1).await;
        until("the latest mark leads again", || async { cluster.db(1).status().is_leader() }).await;
        until_serving(&cluster, 1).await;
        assert_matches!(cluster.db(2).linearize().await, Err(Error::Busy { .. }));
    });
}

#[test]
fn a_mark_from_a_comparison_lets_all_marked_voters_serve() {
    virtual_time::run(async || {
        let cluster = cluster_of_marked_voters(&[3]).await;
        let (db, index) = (cluster.db(2), cluster.db(2).seen_index());
        db.internal().accept_replica(index).await.unwrap();
        db.internal().mark_diverged(index, "it differed".to_owned()).await.unwrap();
        for id in 1..=3 {
            until_serving(&cluster, id).await;
        }
    });
}

#[test]
fn a_missing_name_is_a_divergence_in_sql_that_needs_a_new_connection() {
    virtual_time::run(async || {
        let mut cluster = Cluster::with_schema(3, &format!("{SCHEMA}; CREATE VIRTUAL TABLE f USING fts5(a)")).await;
        alter_file(&mut cluster, 2, "DROP TABLE other").await;
        lead(&cluster, 1).await;
        let db = cluster.db(1);
        db.execute("INSERT INTO other SELECT a FROM f WHERE f MATCH 'x'", ()).await.unwrap();
        let entries = db.inner.log.entries(db.seen_index()..db.seen_index() + 1).await.unwrap();
        assert!(Execution::of(command_of(&entries[0]).unwrap()).unwrap().is_isolated);
        until("the member notices", || async { has_diverged(&cluster.db(2)) }).await;
    });
}

#[test]
fn a_transaction_that_fails_only_on_the_leader_has_an_unknown_outcome() {
    virtual_time::run(async || {
        let mut cluster = Cluster::with_schema(3, SCHEMA).await;
        plant_row(&mut cluster, 1).await;
        lead(&cluster, 1).await;
        let db = cluster.db(2);
        let write = |sql: &'static str| db.local_transaction(move |tx| tx.execute(sql, ()));
        let (first, second) = tokio::join!(write(INSERT), write("INSERT INTO other VALUES (1)"));
        assert_matches!((&first, second), (Err(Error::OutcomeUnknown { .. }), Ok(1)), "{first:?}");
        // This would succeed on the diverged leader, and then fail on the correct members.
        assert_matches!(db.execute("INSERT INTO t VALUES (1)", ()).await, Err(Error::Constraint { .. }));
        assert_eq!(number(&db, "SELECT count(*) FROM other").await, 1);
        assert_eq!([1, 2, 3].map(|id| has_diverged(&cluster.db(id))), [true, false, false]);
    });
}

#[test]
fn a_diverged_leader_grants_the_application_no_lock_and_commits_none_of_its_transactions() {
    virtual_time::run(async || {
        let mut cluster = Cluster::with_schema(3, SCHEMA).await;
        // The leader's next rowid differs from that of the other members.
        alter_file(&mut cluster, 1, "INSERT INTO other VALUES (0)").await;
        lead(&cluster, 1).await;
        let (leader, db) = (cluster.db(1), cluster.db(2));
        let insert = "INSERT INTO other VALUES (1)";
        let open = db.begin().await.unwrap();
        open.execute(insert, ()).await.unwrap();
        leader.internal().mark_diverged(leader.seen_index(), "it differed".to_owned()).await.unwrap();
        let committed = open.commit().await;
        assert_matches!(committed, Err(Error::RolledBack { .. }));

        let is_granted = async |claimant| {
            let claim = LockCall::Claim { origin: 9, waiting: vec![claimant], queue: Duration::from_secs(5) };
            let sequencer = &leader.inner.service.sequencer;
            let Ok(LockReply::Claimed(grant, _)) = sequencer.lock(claim, None).await else { return false };
            sequencer.lock(LockCall::Release { lease: grant.lease }, None).await.is_ok()
        };
        assert!(!is_granted(Claimant::Client(ClientKey::APPLICATION)).await);
        assert!(is_granted(Claimant::Cluster).await, "the repair needs the lock");

        assert_eq!(db.local_transaction(move |tx| tx.execute(insert, ())).await.unwrap(), 1);
        assert_eq!(number(&db, "SELECT count(*) FROM other").await, 1);
        assert_eq!(db.internal().stats().result_mismatches, 0);
    });
}

#[test]
fn learners_do_not_outvote_all_voters() {
    virtual_time::run(async || {
        let mut cluster = Cluster::with_schema(3, SCHEMA).await;
        cluster.db(1).internal().set_voters([1].into()).await.unwrap();
        plant_row(&mut cluster, 1).await;
        let verification = cluster.db(1).verify().await.unwrap();
        assert!(verification.members.iter().all(|(.., verdict)| *verdict == Verdict::Different), "{verification:?}");
        assert_eq!(verification.internal().wrong().count(), 0);
    });
}

#[test]
fn a_write_is_rejected_wherever_it_needs_a_name_that_a_member_lacks() {
    crate::register_functions(|db| {
        let flags = rusqlite::functions::FunctionFlags::SQLITE_DETERMINISTIC;
        db.create_scalar_function("recent", 1, flags, |call| call.get::<i64>(0))?;
        db.create_collation("recent", str::cmp)
    })
    .unwrap();
    crate::declare_deterministic("recent");
    virtual_time::run(async || {
        let schema = "CREATE TABLE t(recent); CREATE TABLE checked(a CHECK (recent(a)));
            CREATE TABLE sorted(a COLLATE recent);
            CREATE TABLE keyed(a); CREATE INDEX i ON keyed(recent(a));
            CREATE TABLE computed(a, b AS (recent(a)) STORED);
            CREATE TABLE preset(a, b DEFAULT (recent(1))); CREATE VIEW v AS SELECT recent(1);
            CREATE TABLE watched(a); CREATE TRIGGER w AFTER INSERT ON watched BEGIN SELECT recent(1); END";
        let cluster = Cluster::with_schema(1, schema).await;
        let (db, core) = (cluster.db(1), cluster.db(1).internal().core());
        let members = "CREATE TABLE core_cluster_members AS SELECT 'c9' AS name, 'voter' AS role, NULL AS declarations";
        script(&core, members).await.unwrap();
        let inserts =
            ["checked", "keyed", "computed", "preset", "watched"].map(|it| format!("INSERT INTO {it}(a) VALUES (1)"));
        let others = [
            "INSERT INTO t VALUES (recent(1))",
            "INSERT INTO t SELECT * FROM v",
            "INSERT INTO t SELECT max(a) FROM sorted",
            "DELETE FROM t WHERE 'a' < recent COLLATE recent",
            "CREATE VIEW IF NOT EXISTS v AS SELECT recent(1)",
        ];
        // The first round fills the statement caches.
        for (declarations, is_rejected) in [(None, false), (Some("[]"), true), (Some(r#"["recent"]"#), false)] {
            core.execute("UPDATE core_cluster_members SET declarations = ?1", (declarations,)).await.unwrap();
            db.execute("INSERT INTO t(recent) VALUES (1)", ()).await.unwrap();
            for sql in inserts.iter().cloned().chain(others.map(str::to_owned)) {
                let text = sql.clone();
                for result in [db.execute(&sql, ()).await, db.local_transaction(move |tx| tx.execute(&text, ())).await]
                {
                    let names_both =
                        result.err().map(|it| it.to_string()).map(|it| it.contains("recent") && it.contains("c9"));
                    assert_eq!(names_both, is_rejected.then_some(true), "{sql}");
                }
            }
        }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_vacuum_does_not_change_what_writes_read_from_the_schema_and_the_statistics() {
    let schema =
        "CREATE TABLE gone(a); CREATE VIRTUAL TABLE docs USING fts5(body); CREATE TABLE t(a); CREATE INDEX i ON t(a);
        CREATE VIEW v AS SELECT 1; CREATE TABLE u(a UNIQUE); INSERT INTO t VALUES (1); INSERT INTO u VALUES (1);
        INSERT INTO gone VALUES (1); ANALYZE; DROP TABLE gone; CREATE TABLE copied(name)";
    let cluster = Cluster::with_schema(2, schema).await;
    cluster.db(2).internal().shrink().await.unwrap();
    let copy = "INSERT INTO copied SELECT name FROM sqlite_schema; INSERT INTO copied SELECT tbl FROM sqlite_stat1";
    for sql in [copy, "ANALYZE", copy] {
        script(&cluster.db(1), sql).await.unwrap();
    }
    cluster.assert_verified().await;
}

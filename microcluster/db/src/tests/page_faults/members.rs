//! What a corrupt member may still do, and how a comparison judges it.

use std::assert_matches;
use std::time::Duration;

use rusqlite::Connection;

use crate::harness::{Cluster, number, script, until};
use crate::offline_recovery::{Draft, salvage};
use crate::raft::BACKLOG_ENTRIES_MAX;
use crate::state::state_file;
use crate::support::internal_handle::AsInternal;
use crate::tests::virtual_time;
use crate::{Consistency, Error, NodeId, Verdict};

const SCHEMA: &str = "CREATE TABLE t(a); INSERT INTO t VALUES ('balance' || 1000); CREATE TABLE other(a);
    CREATE TABLE users(email UNIQUE); INSERT INTO users VALUES ('first'), ('second')";

async fn corrupt(cluster: &mut Cluster, id: NodeId) {
    cluster.kill(id).await;
    cluster.corrupt_state(id, b"balance1000", b"balance9000");
    cluster.start(id).await;
}

#[test]
fn a_lone_member_fails_only_what_meets_the_damage_until_it_is_salvaged() {
    virtual_time::run(async || {
        let mut cluster = Cluster::with_schema(1, SCHEMA).await;
        corrupt(&mut cluster, 1).await;
        let db = cluster.db(1);
        let read = db.query_row(Consistency::Linearizable, "SELECT a FROM t", (), |row| row.get::<_, String>(0)).await;
        assert_matches!(read, Err(Error::Damaged { .. }));
        let spread = "INSERT INTO other SELECT a FROM t";
        assert_matches!(db.execute(spread, ()).await, Err(Error::Busy { .. }));
        assert!(db.local_transaction(move |tx| tx.execute(spread, ())).await.is_err());
        until("the member knows of the damage", async || db.internal().corruption().is_known()).await;
        assert!(
            db.internal().copy(|_| Ok(())).await.is_err()
                && db.internal().shrink().await.is_err()
                && db.dump(false).await.is_err()
        );
        db.execute("INSERT INTO other VALUES (1)", ()).await.unwrap();
        assert_eq!(number(&db, "SELECT count(*) FROM other").await, 1);
        assert!(db.internal().corruption().is_known() && db.internal().condemnation().borrow().is_none());
        drop(db);

        cluster.restart(1).await;
        until("a restart finds the damage again", async || cluster.db(1).internal().corruption().is_known()).await;
        cluster.kill(1).await;
        let error = Draft::copy(cluster.dir(1), 1, &cluster.dir(1).join("draft"), &[]).unwrap_err().to_string();
        assert!(error.contains("microctl cluster salvage"), "{error}");
        cluster.start(1).await;
        cluster.db(1).internal().replica_check().run().await.unwrap_err();
        cluster.db(1).internal().mark_for_rebuild("it has a permit".to_owned()).await;
        cluster.kill(1).await;
        let report = salvage::inspect(cluster.dir(1)).unwrap();
        assert_eq!((report.changed_tables, report.malformed_tables), (vec!["t".to_owned()], vec![]));
        salvage::accept(cluster.dir(1)).unwrap();
        cluster.start(1).await;
        assert_eq!(number(&cluster.db(1), "SELECT a = 'balance9000' FROM t").await, 1);
        assert_eq!(*cluster.db(1).internal().condemnation().borrow(), None);
        cluster.assert_verified().await;
    });
}

#[test]
fn damaged_members_make_way_and_keep_the_quorum_although_they_apply_nothing() {
    virtual_time::run(async || {
        let mut cluster = Cluster::with_schema(3, SCHEMA).await;
        corrupt(&mut cluster, 1).await;
        corrupt(&mut cluster, 2).await;
        let sound = cluster.db(3);
        until("the sound member writes", async || sound.execute("UPDATE t SET a = a || '!'", ()).await.is_ok()).await;
        for _ in 0..BACKLOG_ENTRIES_MAX + 10 {
            sound.execute("DELETE FROM other", ()).await.unwrap();
        }
        assert_eq!(number(&sound, "SELECT a = 'balance1000!' FROM t").await, 1);
        let verification = sound.verify().await.unwrap();
        assert_eq!(verification.internal().wrong().map(|(id, ..)| *id).collect::<Vec<_>>(), [1, 2]);
        sound.internal().condemn(verification.index, verification.internal().wrong().collect()).await;
        assert!((1..=3).all(|id| cluster.db(id).internal().condemnation().borrow().is_none()));
    });
}

/// The index was corrupt before it had checksums, and has let the same duplicate into two replicas.
#[test]
fn two_corrupt_indexes_do_not_outvote_the_sound_member() {
    virtual_time::run(async || {
        let mut cluster = Cluster::with_schema(3, SCHEMA).await;
        for id in [1, 2] {
            cluster.kill(id).await;
            // A key, followed by its rowid.
            cluster.corrupt_state(id, b"second\x02", b"secone\x02");
            let file = Connection::open(state_file::current(&cluster.dir(id).join("state")).unwrap()).unwrap();
            file.execute("INSERT INTO users VALUES ('second')", ()).unwrap();
            drop(file);
            cluster.forget_checksums(id);
            cluster.start(id).await;
        }
        cluster.db(3).linearize().await.unwrap();
        let verification = cluster.db(3).verify().await.unwrap();
        let damaged = Verdict::Damaged("index sqlite_autoindex_users_1 does not match its table".to_owned());
        let verdicts: Vec<_> = verification.members.iter().map(|(.., verdict)| verdict).collect();
        assert_eq!(verdicts, [&damaged, &damaged, &Verdict::Same]);
        cluster.db(3).internal().condemn(verification.index, verification.internal().wrong().collect()).await;
        assert_eq!([1, 2, 3].map(|id| cluster.db(id).internal().corruption().is_known()), [true, true, false]);
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(cluster.leader().await, 3);
    });
}

#[test]
fn findings_that_all_members_share_are_warnings() {
    virtual_time::run(async || {
        let mut cluster = Cluster::with_schema(3, SCHEMA).await;
        script(&cluster.db(1), "CREATE INDEX i ON users(email) WHERE email > 'x1'").await.unwrap();
        cluster.wait_same().await;
        for id in 1..=3 {
            cluster.kill(id).await;
            cluster.corrupt_state(id, b"> 'x1'", b"> 'a1'");
            cluster.forget_checksums(id);
            cluster.start(id).await;
        }
        cluster.db(1).linearize().await.unwrap();
        let comparison = cluster.db(1).internal().digests().await.unwrap().with_indexes().comparison(None);
        assert_eq!(comparison.warnings.into_values().collect::<Vec<_>>(), ["index i does not match its table"; 3]);
        assert!((1..=3).all(|id| !cluster.db(id).internal().corruption().is_known()));
    });
}

#[test]
fn a_large_file_gets_its_checksums_in_the_background_after_a_vacuum() {
    virtual_time::run(async || {
        let mut cluster = Cluster::with_schema(1, SCHEMA).await;
        let db = cluster.db(1);
        db.local_transaction(|tx| tx.execute("INSERT INTO other VALUES (zeroblob(5000000))", ())).await.unwrap();
        db.internal().shrink().await.unwrap();
        cluster.assert_replaced_files_are_closed().await;
        until("the checksums are complete", async || db.inner.shared.checksums().unwrap().is_checked()).await;
        drop(db);
        corrupt(&mut cluster, 1).await;
        assert_matches!(cluster.db(1).internal().replica_check().run().await, Err(Error::Damaged { .. }));
    });
}

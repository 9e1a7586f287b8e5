//! The pragmas and maintenance statements that services send.

use std::assert_matches;

use super::virtual_time;
use crate::harness::{Cluster, scratch_dir, script};
use crate::support::internal_handle::AsInternal;
use crate::{Consistency, Error, Permissions, QueryResult, Statement, Value};

#[test]
fn an_ignored_pragma_returns_the_row_of_sqlite() {
    virtual_time::run(async || {
        let (cluster, dir) = (Cluster::new(1).await, scratch_dir());
        let (db, names) = (
            cluster.db(1),
            "analysis_limit auto_vacuum automatic_index busy_timeout cache_size cache_spill \
            cell_size_check checkpoint_fullfsync fullfsync incremental_vacuum journal_size_limit mmap_size page_size \
            read_uncommitted synchronous temp_store threads trusted_schema wal_autocheckpoint",
        );
        let others = "wal_checkpoint main.wal_checkpoint(TRUNCATE) mmap_size=268435456 soft_heap_limit=0 optimize \
            secure_delete=ON journal_mode=WAL locking_mode=NORMAL shrink_memory";
        let assignments =
            names.split(' ').flat_map(|name| ["0", "1000", "-5", "0x10"].map(|it| format!("{name}={it}")));
        for sql in others.split(' ').map(str::to_owned).chain(assignments).map(|pragma| format!("PRAGMA {pragma}")) {
            let plain = rusqlite::Connection::open(dir.path().join("plain.db")).unwrap();
            plain.execute_batch("PRAGMA journal_mode = WAL; SELECT * FROM sqlite_schema").unwrap();
            let mut statement = plain.prepare(&sql).unwrap();
            let columns: Vec<String> = statement.column_names().map(str::to_owned).collect();
            let rows =
                statement.query_map([], |row| (0..columns.len()).map(|at| row.get_ref(at).map(Value::from)).collect());
            let rows: Vec<Vec<Value>> = rows.unwrap().map(Result::unwrap).collect();
            for begin in ["", "BEGIN IMMEDIATE"] {
                let mut session = db.session();
                session.execute(begin, ()).await.unwrap();
                assert_eq!(session.execute(&sql, ()).await.unwrap().rows, rows, "{begin}; {sql}");
            }
            if !rows.is_empty() {
                let results = db.sql(&sql, vec![], Consistency::Local).await.unwrap();
                assert_eq!(results, [QueryResult::Rows { columns, rows }], "{sql}");
            }
        }
    });
}

#[test]
fn a_session_ignores_a_bare_vacuum() {
    virtual_time::run(async || {
        let cluster = Cluster::new(1).await;
        let (db, mut session) = (cluster.db(1), cluster.db(1).session());
        session.execute_script("VACUUM; /* weekly */ vacuum \"main\";", vec![]).await.unwrap();
        session.execute("VACUUM other", ()).await.unwrap_err();
        for copy in ["VACUUM INTO ':memory:'", "vacuum main into ':memory:'"] {
            for error in
                [session.execute(copy, ()).await.unwrap_err().to_string(), script(&db, copy).await.unwrap_err()]
            {
                assert!(error.contains("microctl backup"), "{error}");
            }
        }
    });
}

#[test]
fn a_denied_pragma_fails_and_leaves_the_session_usable() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(1, "CREATE TABLE t (a CHECK (a > 0))").await;
        let permissions = microcluster_client::SqlPermissions::default().schema(["*".parse().unwrap()]);
        let mut session = cluster.db(1).internal().restricted(Permissions::new(&permissions, Vec::new())).session();
        for (begin, end) in [("", ""), ("BEGIN", "COMMIT"), ("BEGIN IMMEDIATE", "COMMIT")] {
            for sql in ["PRAGMA ignore_check_constraints = ON", "PRAGMA writable_schema = 1"] {
                session.execute(begin, ()).await.unwrap();
                let alone = session.execute(sql, ()).await.unwrap_err();
                for error in [alone, session.batch(vec![Statement::new(sql)]).await.unwrap_err()] {
                    assert_matches!(error.error(), Error::Forbidden { .. }, "{sql}: {error}");
                }
                session.execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
                session.execute(end, ()).await.unwrap();
            }
        }
    });
}

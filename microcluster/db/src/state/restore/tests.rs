//! Applying a restore, also after an interruption, and loading the files that it accepts.
#![allow(clippy::unwrap_used)]

mod validation;

use std::assert_matches;

use proptest::prelude::*;

use super::*;
use crate::entry::{Failure, LeaderId, RequestId};
use crate::state::dump::{Contents, dump};
use crate::support::fuzz::{almost, cases};

fn entry(index: u64, scope: Scope, body: Body) -> Entry {
    let id = RequestId { origin: 1, sequence: index };
    let request =
        Request { id, completed_below: 1, time_ms: 5, seed: 7, only_in_term: None, scope, write: body.into() };
    let command = Batch { requests: vec![request] }.encode().unwrap();
    Entry { log_id: LogId::new(LeaderId { term: 1, node_id: 1 }, index), payload: EntryPayload::Normal(command) }
}

/// A state at entry 1, the file of a restore, and its entry.
fn before(dir: &Path, jump: &str) -> (Applier, PathBuf, PathBuf, Entry) {
    let (present, file) = (dir.join("state-1.db"), file_path(dir, 9));
    let mut applier = Applier::open(&present).unwrap();
    let schema = "CREATE TABLE core_schema(kind TEXT PRIMARY KEY, version INTEGER) WITHOUT ROWID;
        INSERT INTO core_schema VALUES ('internal', 8), ('external', 3);
        CREATE TABLE core_cluster_x(a TEXT UNIQUE); INSERT INTO core_cluster_x(rowid, a) VALUES (5, 'five');
        CREATE TABLE t(n INTEGER PRIMARY KEY); INSERT INTO t VALUES (40)";
    applier.apply(&[entry(1, Scope::Core, Body::Script(schema.to_owned()))]).unwrap();
    let old = "CREATE TABLE t(n INTEGER PRIMARY KEY); INSERT INTO t VALUES (1)";
    Connection::open(&file).unwrap().execute_batch(old).unwrap();
    let restore_parameters = RestoreParameters {
        file: 9,
        schema: vec![("external".to_owned(), 2)],
        counters: vec![Counter::new("SELECT max(n) FROM t", [jump])],
        then: vec![Statement::new("INSERT INTO t VALUES (abs(random()) + 100)")],
    };
    (applier, present, file, entry(2, Scope::Core, Body::Restore(restore_parameters)))
}

fn content(path: &Path) -> String {
    dump(&Connection::open(path).unwrap(), Contents::default()).unwrap()
}

#[test]
fn a_restore_can_be_interrupted_after_each_step() {
    let mut results = Vec::new();
    for steps in 0..=2 {
        let dir = tempfile::tempdir().unwrap();
        let (mut applier, present, file, entry) = before(dir.path(), "INSERT INTO t VALUES (?1)");
        match steps {
            0 => {}
            1 => take_over(&file, &present).unwrap(),
            _ => drop(apply(&mut applier, &present, &file, &entry).unwrap()),
        }
        let (responded, replaces) = apply(&mut applier, &present, &file, &entry).unwrap();
        assert!(replaces && matches!(responded[..], [(_, 2, Outcome::Done(_))]), "{responded:?}");
        assert_eq!(position_in(&file).unwrap(), Some(entry.log_id));
        results.push(content(&file));
    }
    assert!(results.iter().all(|result| *result == results[0]), "{results:#?}");
    for part in ["VALUES('external',2)", "VALUES('internal',8)", "VALUES(5,'five')", "VALUES(1)", "VALUES(41)"] {
        assert!(results[0].contains(part), "{part} in {}", results[0]);
    }
}

#[test]
fn a_failed_restore_has_the_same_outcome_when_it_is_applied_again() {
    let dir = tempfile::tempdir().unwrap();
    let (mut applier, present, file, entry) = before(dir.path(), "INSERT INTO t VALUES (?1), (?1)");
    let old = content(&present);
    applier.connection().execute_batch("PRAGMA wal_checkpoint(TRUNCATE)").unwrap();
    // After a power loss, the member may apply the entry again.
    let lost = dir.path().join("lost.db");
    std::fs::copy(&present, &lost).unwrap();
    let mut again = Applier::open(&lost).unwrap();
    for (applier, path) in [(&mut applier, &present), (&mut again, &lost)] {
        let (responded, replaces) = apply(applier, path, &file, &entry).unwrap();
        let is_rejected = matches!(&responded[..], [(_, 2, Outcome::Failed(Failure::Constraint { .. }))]);
        assert!(is_rejected && !replaces, "{responded:?}");
        assert_eq!((content(path), applier.position().last_applied), (old.clone(), Some(entry.log_id)));
    }
}

#[test]
fn a_member_without_the_file_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let (mut applier, present, file, entry) = before(dir.path(), "INSERT INTO t VALUES (?1)");
    std::fs::remove_file(&file).unwrap();
    let error = apply(&mut applier, &present, &file, &entry).unwrap_err();
    assert_matches!(error, ApplyError::LacksFile { index: 2 }, "{error}");
    assert_eq!(applier.position().last_applied.map(|log_id| log_id.index), Some(1));
}

#[test]
fn only_old_files_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    let (new, old) = (file_path(dir.path(), 1), file_path(dir.path(), 2));
    for path in [&new, &old] {
        std::fs::write(path, "").unwrap();
    }
    let long_ago = SystemTime::now() - FILE_AGE_MAX - Duration::from_mins(1);
    std::fs::File::options().write(true).open(&old).unwrap().set_modified(long_ago).unwrap();
    remove_old_files(dir.path()).unwrap();
    assert!(new.exists() && !old.exists());
}

/// The text of a dump that loads.
const TEXT: &str =
    "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nCREATE TABLE t(a, b);\nINSERT INTO t VALUES(1,'it''s');
    INSERT INTO t VALUES(x'00ff',NULL);\nCREATE TRIGGER r AFTER INSERT ON t BEGIN SELECT 1; END;\nCOMMIT;\n";

#[test]
fn a_text_is_loaded_or_its_line_named() {
    let dir = tempfile::tempdir().unwrap();
    let loaded = |name: &str, text: &str| {
        let path = dir.path().join(name);
        load_sql(text.as_bytes(), &path).map(|()| content(&path))
    };
    assert!(loaded("whole", TEXT).unwrap().contains("it''s"));
    assert_matches!(loaded("cut", &TEXT[..TEXT.len() - 8]), Err(SqlFileError::Incomplete));
    let wrong = loaded("wrong", "CREATE TABLE t(a);\nINSERT INTO u VALUES (1)");
    assert_matches!(&wrong, Err(SqlFileError::Statement { line: 2, message }) if message.starts_with("no such"));
    let other = dir.path().join("other.db");
    for reach in ["ATTACH", "VACUUM INTO"] {
        loaded(reach, &format!("{reach} '{}'", other.display())).unwrap_err();
    }
    assert!(!other.exists(), "a text reaches no other file");
}

/// The tables of the Go daemon, of its early and its later versions, and a table of an application.
fn of_go_daemon(prefix: &str, key: &str) -> String {
    format!(
        "CREATE TABLE schemas(id INTEGER PRIMARY KEY AUTOINCREMENT, version INTEGER, type INTEGER, updated_at DATETIME);
         CREATE TABLE {prefix}_cluster_members(id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT, heartbeat DATETIME);
         CREATE TABLE {prefix}_token_records(id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT, secret TEXT);
         INSERT INTO schemas VALUES (9, 3, 1, ''); INSERT INTO {prefix}_cluster_members VALUES (2, 'g2', '');
         CREATE TABLE disks(id INTEGER PRIMARY KEY AUTOINCREMENT, member_id INTEGER {key}, path TEXT);
         INSERT INTO disks VALUES (7, 2, '/dev/sda'); DELETE FROM disks; INSERT INTO disks VALUES (3, 2, '/dev/sdb')"
    )
}

#[test]
fn tables_of_a_go_daemon_stay_out() {
    let dir = tempfile::tempdir().unwrap();
    for prefix in ["core", "internal"] {
        let load = |name: &str, text: &str| {
            let path = dir.path().join(format!("{prefix}-{name}"));
            load_sql(text.as_bytes(), &path).unwrap();
            keep_application_tables(&path, &[], &[]).map(|_| content(&path)).map_err(|error| error.to_string())
        };
        let kept = load("plain", &of_go_daemon(prefix, "")).unwrap();
        assert!(kept.contains("/dev/sdb") && kept.contains("VALUES('disks',7)"), "{kept}");
        assert!(!kept.contains("schemas") && !kept.contains("members") && !kept.contains("secret"), "{kept}");

        let rejected = load("key", &of_go_daemon(prefix, &format!("REFERENCES {prefix}_cluster_members (id)")));
        let message = rejected.unwrap_err();
        assert!(message.contains("disks cannot have a foreign key to core_cluster_members"), "{message}");
        assert!(message.contains("refer to core_machines"), "{message}");
    }
    let path = dir.path().join("other");
    load_sql("CREATE TABLE schemas(updated_at); CREATE TABLE internal_token_records(a)".as_bytes(), &path).unwrap();
    keep_application_tables(&path, &[], &[]).unwrap();
    assert!(content(&path).contains("schemas"), "a product here may have these names");
}

proptest! {
    #![proptest_config(cases(60))]

    #[test]
    fn any_text_is_loaded_or_rejected(text in almost(Just(TEXT.as_bytes().to_vec()))) {
        let dir = tempfile::tempdir().unwrap();
        let _ = load_sql(text.as_slice(), &dir.path().join("file"));
    }

    #[test]
    #[ignore = "slow"]
    fn any_sqlite_file_is_accepted_or_rejected(bytes in almost(Just(()).prop_map(|()| {
        let file = tempfile::NamedTempFile::new().unwrap();
        Connection::open(file.path()).unwrap().execute_batch(TEXT).unwrap();
        std::fs::read(file.path()).unwrap()
    }))) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        std::fs::write(&path, bytes).unwrap();
        let _ = keep_application_tables(&path, &["core_cluster_users"], &[]);
    }
}

/// Otherwise no table of the cluster could be renamed.
#[test]
fn texts_in_double_quotes_get_single_ones() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    let old = "CREATE TABLE job(state TEXT CHECK (state IN (\"open\", \"closed\")), at CHECK (at <= date('now')));
        CREATE VIEW broken AS SELECT * FROM nowhere; CREATE INDEX i ON job(state) WHERE state <> \"open\"";
    Connection::open(&path).unwrap().execute_batch(old).unwrap();
    keep_application_tables(&path, &[], &[]).unwrap();
    let applier = Applier::open(&path).unwrap();
    let definitions = "SELECT group_concat(sql) FROM sqlite_schema WHERE tbl_name = 'job'";
    let definitions: String = applier.connection().query_row(definitions, (), |row| row.get(0)).unwrap();
    assert!(definitions.contains("IN ('open', 'closed')") && definitions.contains("<> 'open'"), "{definitions}");
    assert!(definitions.contains("date(julianday())"), "{definitions}");
}

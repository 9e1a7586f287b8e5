//! Sequences of releases against the record.

use rusqlite::Connection;

use super::{Comparison, MigrationLists, MigrationRecord};
use crate::db::{Internal, Level, ModuleSchemas, SchemaUpdate};
use crate::membership::tables::schema::INTERNAL;

/// Each letter is a script, each digit a named function, and `?` a function without a name. A script that follows
/// underscores is a squash, which takes one number for each underscore and one for itself.
fn lists(list: &str, accepted: &str) -> MigrationLists {
    let migrations = list.split_inclusive(|name| name != '_').map(|part| {
        let migration = match part.chars().next_back().unwrap() {
            '?' => SchemaUpdate::named_function("", |_| Ok(())),
            name @ '0'..='9' => SchemaUpdate::named_function(format!("it's {name}"), |_| Ok(())),
            name => SchemaUpdate::sql(name),
        };
        migration.squashes(part.len() as u64).accept_change(accepted)
    });
    MigrationLists::new(&Internal::numbered(migrations.collect()), &ModuleSchemas::new())
}

/// The record and the level of a cluster with this internal version that has run these releases.
fn after(releases: &str, internal: u64) -> (MigrationRecord, Level) {
    let db = Connection::open_in_memory().unwrap();
    let versions = format!("CREATE TABLE core_schema AS SELECT 'internal' AS kind, {internal} AS version;");
    db.execute_batch(&(versions + &INTERNAL[..usize::try_from(internal).unwrap()].concat())).unwrap();
    let mut level = Level { internal, ..Level::default() };
    for release in releases.split(' ') {
        level.external = release.len() as u64;
        let additions = MigrationRecord::read(&db).unwrap().additions(&lists(release, ""), &level);
        db.execute_batch(&additions.unwrap_or_default()).unwrap();
    }
    (MigrationRecord::read(&db).unwrap(), level)
}

fn compare(releases: &str, list: &str, accepted: &str) -> Comparison {
    let (record, level) = after(releases, Level::MIGRATION_RUNS);
    Comparison::new(&lists(list, accepted), &record, &level)
}

fn counts(comparison: &Comparison) -> (usize, usize) {
    (comparison.conflicts.len(), comparison.warnings.len())
}

#[test]
fn a_release_that_would_repeat_or_skip_migrations_is_rejected() {
    for (releases, list, reason) in [
        ("ab", "axb", ": migration 2 is now number 3"),
        ("abc", "acd", ": migration 3 is now number 2"),
        ("ab", "ba", ": migration 1 is now number 2, migration 2 is now number 1"),
        ("a?", "ax?", ": migration 2 is now number 3"),
        ("a1", "a21", ": migration 2 is now number 3"),
        ("a? a1", "a21", ": migration 2 is now number 3"),
        ("ab aB", "axB", ": migration 2 is now number 3"),
        ("ab axy", "axyb", ": migration 2 is now number 4"),
        ("abc", "__sc", ": migration 3 is now number 4"),
        ("abcd", "_sde", ": migration 4 is now number 3"),
        ("a??", "__s?", ": migration 3 is now number 4"),
        ("ab", "__s", "squashes migrations 1 to 3, but only those up to 2"),
        ("abc", "sde", "2 and 3, both differ"),
        ("abc", "asde", "2 and 3, both differ"),
        ("abc", "_sd", "2 and 3, both differ"),
    ] {
        let found: String = compare(releases, list, "").conflicts.iter().map(ToString::to_string).collect();
        assert!(found.contains(reason), "{releases} to {list}: {found}");
    }
}

#[test]
fn edits_since_a_backup_only_warn_and_identical_scripts_are_no_move() {
    for (releases, list, edits) in [
        ("ab", "abc", 0),
        ("ab", "abab", 0),
        ("abb", "aBb", 1),
        ("abc", "ABc", 2),
        ("ab Ab", "ABc", 2),
        ("ab aBc", "aBc", 1),
        ("ab axy", "abyx", 0),
        ("abc xbc", "xxc", 2),
        ("a?", "a1", 0),
        ("a? a1", "a?", 0),
        ("a? a1", "a1?", 0),
        ("a? a1 a2", "a2", 1),
        ("a?", "ax1", 1),
        ("a? _s", "_s?", 0),
        ("?b", "_s?", 0),
        ("a?", "_sx?", 0),
        ("abc", "ab", 0),
        ("abc", "_scd", 0),
        ("abc _sc", "abc", 0),
        ("_sc", "abc", 0),
        ("abc _sc", "__t", 0),
        ("abc _sc", "_Sc", 1),
        ("_sc _Sc", "_Sc", 1),
        ("ab axy", "__s", 1),
    ] {
        let comparison = compare(releases, list, "");
        assert_eq!(counts(&comparison), (0, edits), "{releases} to {list}: {comparison:?}");
    }
}

#[test]
fn only_an_edit_that_is_new_to_the_cluster_keeps_a_release_from_serving() {
    let conflicts = |releases: &str, internal: u64, list: &str, accepted: &str| -> String {
        let (record, level) = after(releases, internal);
        let comparison = Comparison::for_serving(&lists(list, accepted), &record, &level);
        comparison.conflicts.iter().map(|conflict| format!("{conflict}. {}", conflict.remedy())).collect()
    };
    for (releases, list, edited) in [
        ("ab", "aB", Some("as migration 2,")),
        ("abc", "ABcd", Some("as migration 1 and migration 2,")),
        ("ab aB", "ax", Some("as migration 2,")),
        ("a1", "a2", Some("as migration 2,")),
        ("abc _sc", "_Sc", Some("as migration 2,")),
        ("ab aB", "aBc", None),
        ("ab aB", "ab", None),
        ("a?", "a1", None),
        ("ab aB", "_s", None),
        ("abc _sc", "__t", None),
    ] {
        let found = conflicts(releases, Level::MIGRATION_CODES, list, "");
        assert!(edited.map_or(found.is_empty(), |edited| found.contains(edited)), "{releases} to {list}: {found}");
    }
    let rejection = conflicts("ab", Level::MIGRATION_RUNS, "aB", "");
    assert_eq!(conflicts("ab", Level::MIGRATION_RUNS, "aB", rejection.split('"').nth(1).unwrap()), "");
}

#[test]
fn an_acceptance_covers_one_change_and_no_move() {
    let warning = compare("ab", "aB", "").warnings.concat();
    let id = warning.split('"').nth(1).unwrap();
    assert_eq!(counts(&compare("ab aB", "aB", id)), (0, 0));
    assert_eq!(counts(&compare("ab", "AB", id)), (0, 1));
    assert_eq!(counts(&compare("ab aB", "ax", id)), (0, 1));
    assert_eq!(counts(&compare("ax", "aB", id)), (0, 1));
    assert_eq!(counts(&compare("ab aB", "aBb", id)), (1, 0));
}

#[test]
fn a_backup_tolerates_the_edits_that_its_cluster_has_seen_since() {
    let (mut backup, level) = after("ab", Level::MIGRATION_RUNS);
    backup.learn_from(&after("AB", Level::MIGRATION_RUNS).0, &lists("AB", ""));
    assert_eq!(counts(&Comparison::new(&lists("AB", ""), &backup, &level)), (1, 0));
    backup.learn_from(&after("ab Ab AB", Level::MIGRATION_RUNS).0, &lists("AB", ""));
    assert_eq!(counts(&Comparison::new(&lists("AB", ""), &backup, &level)), (0, 2));
}

/// Each history is one that a cluster accepts, and each of its releases has made a backup.
#[test]
fn a_new_cluster_restores_every_backup_that_the_running_one_does() {
    let mut accepted = 0;
    for history in ["ab abc ABc", "ab aa xa", "abc Abc ABc ABC ABCd", "abc _sc _Sc _SC", "a? _s _s?", "a1 a1b A2b"] {
        let releases: Vec<&str> = history.split(' ').collect();
        let last = releases[releases.len() - 1];
        let release = lists(last, "");
        for count in 1..=releases.len() {
            let (backup, level) = after(&releases[..count].join(" "), Level::MIGRATION_RUNS);
            let [running, mut new] = [history, last].map(|cluster| {
                let mut record = backup.clone();
                record.learn_from(&after(cluster, Level::MIGRATION_RUNS).0, &release);
                record
            });
            assert_eq!(counts(&Comparison::new(&release, &running, &level)).0, 0, "{history}, backup {count}");
            let ids = new.edits_to_accept(&release, &level).unwrap();
            assert_eq!(ids.len(), counts(&Comparison::new(&release, &new, &level)).0, "{history}, backup {count}");
            assert_eq!(new.accept_edits(&release, &level, &ids), [""; 0]);
            assert_eq!(counts(&Comparison::new(&release, &new, &level)).0, 0, "{history}, backup {count}");
            accepted += ids.len();
        }
    }
    assert!(accepted >= 4, "{accepted}");
}

#[test]
fn an_accepted_edit_lets_no_migration_run_twice_and_covers_no_other_text() {
    let (mut backup, level) = after("ab", Level::MIGRATION_RUNS);
    for release in ["axb", "__s"] {
        assert_eq!(backup.edits_to_accept(&lists(release, ""), &level), None, "{release}");
    }
    let ids = backup.edits_to_accept(&lists("AB", ""), &level).unwrap();
    assert_eq!(backup.accept_edits(&lists("AX", ""), &level, &ids), ids);
    assert_eq!(counts(&Comparison::new(&lists("AX", ""), &backup, &level)), (1, 0));
}

#[test]
fn added_comments_are_edits_and_no_sign_of_a_shortened_list() {
    let (record, level) = after("ab", Level::MIGRATION_RUNS);
    let compare = |texts: [&str; 2]| {
        let release = MigrationLists::new(&texts.map(SchemaUpdate::sql), &ModuleSchemas::new());
        counts(&Comparison::new(&release, &record, &level))
    };
    assert_eq!(compare(["-- MIT\na", "-- MIT\nb"]), (0, 2));
    assert_eq!(compare(["x", "/* MIT */ b -- why"]), (0, 2));
    assert_eq!(compare(["-- MIT\nx", "-- MIT\ny"]), (1, 0));
    let listed =
        |text: &str| MigrationLists::new(&[text.into()], &ModuleSchemas::new()).0.remove("").unwrap().remove(0);
    let earlier = listed("-- Why.\nSELECT '--'").checksum;
    assert!(listed("/*\n MIT\n*/\n-- Why.\nSELECT '--'").checksums_with_fewer_comments().contains(&earlier));
}

#[test]
fn a_squash_does_not_hide_that_a_backup_has_run_other_migrations() {
    let ((mut backup, level), release) = (after("ax", Level::MIGRATION_RUNS), lists("_s", ""));
    backup.learn_from(&after("ab _s", Level::MIGRATION_RUNS).0, &release);
    assert_eq!(counts(&Comparison::new(&release, &backup, &level)), (0, 1));
}

#[test]
fn a_conversion_keeps_an_edit_that_a_record_of_0_1_15_has_tolerated() {
    let (db, old) = (Connection::open_in_memory().unwrap(), usize::try_from(Level::MIGRATION_RUNS - 1).unwrap());
    let versions = format!("CREATE TABLE core_schema AS SELECT 'internal' AS kind, {old} AS version;");
    db.execute_batch(&(versions + &INTERNAL[..old].concat())).unwrap();
    for listed in &lists("ab", "").0[""] {
        let sql = "INSERT INTO core_cluster_migrations VALUES ('', ?1, ?2)";
        db.execute(sql, (listed.number().cast_signed(), &listed.checksum)).unwrap();
    }
    let (release, level) = (lists("aB", ""), Level { internal: Level::FLOOR, external: 2, ..Level::default() });
    let judge = || counts(&Comparison::for_serving(&release, &MigrationRecord::read(&db).unwrap(), &level));
    assert_eq!(judge(), (0, 1));

    let additions = MigrationRecord::read(&db).unwrap().additions(&release, &level).unwrap();
    db.execute_batch(&INTERNAL[old..usize::try_from(Level::FLOOR).unwrap()].concat()).unwrap();
    db.execute("UPDATE core_schema SET version = ?1", [Level::FLOOR.cast_signed()]).unwrap();
    assert_eq!(judge(), (1, 1), "without the additions");
    db.execute_batch(&additions).unwrap();
    assert_eq!(judge(), (0, 1));
}

#[test]
fn the_checksum_ignores_layout() {
    let checksum = |text: &str| MigrationLists::new(&[text.into()], &ModuleSchemas::new()).0[""][0].checksum.clone();
    assert_eq!(checksum("\u{feff}DROP\r\n\tTABLE a\r\n"), checksum("DROP TABLE a"));
    assert_ne!(checksum("DROP TABLE b"), checksum("DROP TABLE a"));
}

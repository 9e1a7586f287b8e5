//! A storage manager that was ported from Go: six tables cascade from a machine, and a trigger runs on its deletion.

use std::io::Cursor;

use microcluster::MACHINES_TABLE;
use microcluster::testing::{Cluster, Member};

use super::{STATES, assert_conflict, backup, bootstrap_from, execute, start, texts};
use crate::lifecycle::journal::{Journal, join, microctl_at, token, wait_for_reset};

const CHILDREN: [&str; 6] = ["drives", "daemons", "overrides", "exports", "tags", "maintenance"];
const IDS: &str = "SELECT name || '=' || id FROM core_machines ORDER BY name";
const LAST_MONITOR: &str = "CREATE TRIGGER last_monitor BEFORE DELETE ON core_machines
    WHEN OLD.id IN (SELECT machine FROM daemons WHERE value = 'monitor') AND NOT EXISTS (
        SELECT 1 FROM daemons JOIN core_machines m ON m.id = machine
        WHERE value = 'monitor' AND m.id <> OLD.id AND m.state = 'member')
    BEGIN SELECT RAISE(ABORT, 'it runs the last monitor'); END";

/// The application's tables, given the table of the members.
fn tables(parent: &str) -> String {
    let child = |table| {
        format!(
            "CREATE TABLE {table} (id INTEGER PRIMARY KEY AUTOINCREMENT NOT NULL, machine INTEGER NOT NULL,
                 value TEXT NOT NULL, FOREIGN KEY (machine) REFERENCES \"{parent}\" (id) ON DELETE CASCADE);"
        )
    };
    CHILDREN.map(child).concat()
        + &format!(
            "CREATE TABLE retired (name TEXT);
             CREATE TRIGGER retire AFTER DELETE ON {parent} BEGIN INSERT INTO retired VALUES (OLD.name); END;"
        )
}

async fn start_manager(size: usize) -> (Cluster, Journal) {
    start(size, &[&format!("{MACHINES_TABLE}{}", tables("core_machines")), LAST_MONITOR]).await
}

/// Gives each machine without rows one in every table, with its name as the value.
fn fill(parent: &str) -> String {
    let insert = |table| {
        format!(
            "INSERT INTO {table} (machine, value) SELECT id, name FROM {parent}
             WHERE id NOT IN (SELECT machine FROM {table});"
        )
    };
    CHILDREN.map(insert).concat()
}

/// Checks that all tables have rows of exactly these machines, and that each row is still with its own.
async fn assert_owners(member: &Member, expected: &str) {
    for table in CHILDREN {
        let sql = format!(
            "SELECT iif(value = name, name, 'lost ' || value) FROM {table} LEFT JOIN core_machines m ON m.id = machine
             WHERE value <> 'monitor' ORDER BY value"
        );
        assert_eq!(texts(member, &sql).await, expected, "{table}");
    }
}

/// Fails the join in a hook, after the joiner has got rows. Returns the states during the join.
async fn fail_join(leader: &Member, joiner: &Member, journal: &Journal, hook: &str) -> String {
    let token = token(leader, joiner).await;
    journal.take();
    journal.hold(hook);
    let meanwhile = async {
        journal.wait_for(hook).await;
        execute(leader, &fill("core_machines")).await;
        let states = texts(leader, STATES).await;
        journal.fail(hook);
        states
    };
    let (joined, states) = tokio::join!(join(joiner, &token), meanwhile);
    joined.unwrap_err();
    journal.heal();
    wait_for_reset(joiner).await;
    leader.client().revoke_token(joiner.name()).await.unwrap();
    states
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_stay_with_their_machine_until_its_removal() {
    let (mut cluster, journal) = start_manager(4).await;
    let client = cluster.member(0).client();
    let members = "n1=member n2=member n3=member n4=member";
    let ids = "n1=1000001 n2=1000002 n3=1000003 n4=1000004";
    assert_eq!(texts(cluster.member(0), STATES).await, members);
    execute(cluster.member(0), &fill("core_machines")).await;
    let monitors = "INSERT INTO daemons (machine, value) SELECT id, 'monitor' FROM core_machines WHERE name > 'n2'";
    execute(cluster.member(0), monitors).await;

    // A join fails before and after the joiner has its role.
    cluster.add_uninitialised().await;
    for hook in ["n5 on_joining", "n1 on_new_member", "n5 post_join"] {
        let states = fail_join(cluster.member(0), cluster.member(4), &journal, hook).await;
        assert_eq!(states, format!("{members} n5=joining"), "{hook}");
        assert_eq!(texts(cluster.member(0), STATES).await, members, "{hook}");
        assert_owners(cluster.member(0), "n1 n2 n3 n4").await;
    }

    // A rebuild replaces the member's row, but not the machine's.
    cluster.member_mut(1).stop().await;
    std::fs::remove_dir_all(cluster.member(1).dir().join("database")).unwrap();
    journal.take();
    cluster.member_mut(1).start().await;
    journal.wait_for("n2 on_start").await;
    assert_eq!(texts(cluster.member(0), "SELECT name FROM core_cluster_members WHERE id > 4").await, "n2");
    assert_eq!(texts(cluster.member(1), IDS).await, ids);
    assert_owners(cluster.member(1), "n1 n2 n3 n4").await;
    let file = backup(cluster.member(0)).await;

    // Only one of the two monitors can leave.
    let remove = async |name: &str, force| client.remove_cluster_member(&name.parse().unwrap(), force).await;
    let (last, veto) = match tokio::join!(remove("n3", false), remove("n4", false)) {
        (Ok(()), veto) => (3, veto),
        (veto, removed) => removed.map(|()| (2, veto)).unwrap(),
    };
    assert_conflict(veto, "it runs the last monitor");
    let name = cluster.member(last).name().to_string();
    assert_eq!(journal.lines(&format!("{name} pre_remove")), [""; 0]);
    assert_owners(cluster.member(0), &format!("n1 n2 {name}")).await;
    let retired = "SELECT name FROM retired WHERE name <> 'n5'";
    assert_eq!(texts(cluster.member(0), retired).await, if last == 2 { "n4" } else { "n3" });

    // The veto holds for a dead member, and for an absent one. The flag passes through a follower.
    cluster.member_mut(last).kill();
    assert_conflict(remove(&name, true).await, "it runs the last monitor");
    let removed = microctl_at(cluster.member(1).dir(), &["cluster", "remove", &name, "--force", "--keep-rows"]).await;
    assert!(removed.code == Some(0) && removed.stderr.contains("pre_remove was skipped"), "{removed:?}");
    assert_eq!(texts(cluster.member(0), STATES).await, format!("n1=member n2=member {name}=absent"));
    assert_conflict(remove(&name, false).await, "it runs the last monitor");
    assert_owners(cluster.member(0), &format!("n1 n2 {name}")).await;

    // A restore in place brings the machines that have left, and adds the newer member.
    join(cluster.member(4), &token(cluster.member(0), cluster.member(4)).await).await.unwrap();
    client.restore(Cursor::new(file.clone()), false).await.unwrap();
    assert_eq!(texts(cluster.member(0), STATES).await, "n1=member n2=member n3=absent n4=absent n5=member");
    assert_owners(cluster.member(0), "n1 n2 n3 n4").await;
    let status = microctl_at(cluster.member(0).dir(), &["status"]).await;
    assert!(format!("{status:?}").contains("have rows, but are not members: n3, n4."), "{status:?}");
    execute(cluster.member(0), "DELETE FROM daemons WHERE value = 'monitor'").await;
    remove("n3", false).await.unwrap();
    assert_owners(cluster.member(0), "n1 n2 n4").await;
    assert_eq!(remove("n3", false).await.unwrap_err().code(), Some(404));
    drop(cluster);

    // A new cluster adopts the machines by name. A failed join keeps the rows that it has adopted.
    let (mut cluster, journal) = start_manager(0).await;
    bootstrap_from(cluster.add_uninitialised().await, &file).await;
    cluster.add_uninitialised().await;
    let (first, second) = (cluster.member(0), cluster.member(1));
    let states = fail_join(first, second, &journal, "n2 post_join").await;
    assert_eq!(states, "n1=member n2=absent n3=absent n4=absent");
    join(second, &token(first, second).await).await.unwrap();
    assert_eq!(texts(second, STATES).await, "n1=member n2=member n3=absent n4=absent");
    assert_eq!(texts(second, IDS).await, ids);
    assert_owners(second, "n1 n2 n3 n4").await;
}

/// What `microctl sql .dump` writes on a Go daemon. Its members have joined in another order than the new ones.
fn go_dump(members: &str) -> String {
    format!(
        "PRAGMA foreign_keys=OFF; BEGIN TRANSACTION;
         CREATE TABLE schemas (id INTEGER PRIMARY KEY AUTOINCREMENT, version INTEGER, updated_at DATETIME NOT NULL);
         CREATE TABLE {members} (id INTEGER PRIMARY KEY AUTOINCREMENT NOT NULL, name TEXT NOT NULL,
             address TEXT NOT NULL, certificate TEXT NOT NULL, heartbeat DATETIME NOT NULL, role TEXT, UNIQUE(name));
         INSERT INTO {members} VALUES (1, 'n2', '127.0.0.1:2', '', '', 'voter'),
             (2, 'n3', '127.0.0.1:3', '', '', 'spare'), (5, 'n1', '127.0.0.1:1', '', '', 'voter');
         {} {}
         UPDATE sqlite_sequence SET seq = 9 WHERE name = 'drives';
         CREATE VIEW drive_owners AS SELECT name FROM drives JOIN {members} m ON m.id = machine;
         COMMIT;",
        tables(members),
        fill(members)
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_go_dump_is_imported_unchanged() {
    for members in ["core_cluster_members", "internal_cluster_members"] {
        let (mut cluster, _) = start_manager(0).await;
        bootstrap_from(cluster.add_uninitialised().await, go_dump(members).as_bytes()).await;
        cluster.add_uninitialised().await;
        let (first, second) = (cluster.member(0), cluster.member(1));
        join(second, &token(first, second).await).await.unwrap();
        assert_eq!(texts(first, STATES).await, "n1=member n2=member n3=absent");
        assert_eq!(texts(first, IDS).await, "n1=5 n2=1 n3=2");
        assert_owners(first, "n1 n2 n3").await;
        assert_eq!(texts(first, "SELECT seq || '' FROM sqlite_sequence WHERE name = 'drives'").await, "9");
        assert_eq!(texts(first, "SELECT name FROM sqlite_schema WHERE name = 'schemas'").await, "");

        first.client().remove_cluster_member(second.name(), false).await.unwrap();
        assert_owners(first, "n1 n3").await;
        assert_eq!(texts(first, "SELECT name FROM retired").await, "n2");
        assert_eq!(texts(first, "SELECT name FROM drive_owners ORDER BY name").await, "n1 n3");
    }
}

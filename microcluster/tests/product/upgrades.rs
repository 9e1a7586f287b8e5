//! Rolling upgrades: in every order of restarts, under load, with downgrades, and with members that are lost.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::join_all;
use microcluster::client::{Client, Error, InitConfig, MemberStatus, ServerTrust, SqlRequest};
use microcluster::{SchemaUpdate, StartError};

use crate::member::{Member, cluster_of, eventually, refused};
use crate::recorder::Journal;

/// The schema versions of two releases. The last update of the second release counts how often it is applied.
const V1: usize = 2;
const V2: usize = 4;
const SCHEMA: [&str; V2] = [
    "CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT NOT NULL)",
    "CREATE TABLE applied (version INTEGER)",
    "ALTER TABLE notes ADD COLUMN author TEXT NOT NULL DEFAULT 'nobody'",
    "INSERT INTO applied VALUES (4) -- once",
];

fn release(member: &mut Member, version: usize) {
    member.schema(&SCHEMA[..version]);
}

async fn first_release(count: usize) -> Vec<Member> {
    cluster_of(count, &Journal::default(), &SCHEMA[..V1]).await
}

async fn restart(member: &mut Member, version: usize) {
    if member.handle.is_some() {
        member.stop().await;
    }
    release(member, version);
    member.begin().await;
}

async fn write(member: &Member, text: &str) {
    let insert = format!("INSERT INTO notes (text) VALUES ('{text}')");
    eventually("a write", async || member.client().sql(&SqlRequest::new(&insert)).await.is_ok()).await;
}

/// Checks that a member refuses every use of the database because it waits for an upgrade.
async fn check_waiting(member: &Member) {
    let (code, message) = refused(member.client().ready().await);
    assert_eq!(code, 503);
    assert!(message.starts_with("Database is waiting for an upgrade"), "{message}");
    let (code, message) = refused(member.client().sql(&SqlRequest::new("SELECT 1")).await);
    assert_eq!(code, 503);
    assert!(message.starts_with("Database is waiting for an upgrade"), "{message}");
    assert!(member.handle.as_ref().unwrap().state().database().is_err());
}

async fn wait_shown(member: &Member, expected: &[(&str, MemberStatus)]) {
    let mut seen = Vec::new();
    eventually(&format!("{} shows {expected:?}", member.name), async || {
        let members = member.client().cluster_members().await.unwrap_or_default();
        seen = members.iter().map(|member| (member.name.to_string(), member.status)).collect();
        seen.iter().map(|(name, status)| (name.as_str(), *status)).eq(expected.iter().copied())
    })
    .await;
}

/// Checks that every member serves with the second release, and that its update was applied this many times.
async fn check_upgraded(members: &[Member], applied: usize) {
    for member in members {
        member.client().wait_ready(crate::member::DEADLINE).await.unwrap_or_else(|e| panic!("{}: {e}", member.name));
        assert_eq!(member.sql("SELECT count(*) FROM applied").await, [[applied]]);
        assert_eq!(member.sql("SELECT count(*) FROM notes WHERE author <> 'nobody'").await, [[0]]);
        write(member, "after").await;
        assert!(member.members().await.iter().all(|member| member.status == MemberStatus::Online));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_completes_in_every_order_of_restarts() {
    let orders = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
    join_all(orders.map(|order| async move {
        let mut members = first_release(3).await;
        for (done, index) in order.into_iter().enumerate() {
            restart(&mut members[index], V2).await;
            if done == 2 {
                break;
            }
            eventually("the list shows the waiting member", async || {
                let shown = members[order[2]].client().cluster_members().await.unwrap_or_default();
                shown.iter().any(|shown| shown.name == members[index].name && shown.status == MemberStatus::Upgrading)
            })
            .await;
            check_waiting(&members[index]).await;
            for other in order.into_iter().skip(done + 1) {
                write(&members[other], "meanwhile").await;
            }
        }
        check_upgraded(&members, 1).await;
    }))
    .await;
}

/// All members stop, then start one after the other. The first ones lack a quorum besides the upgrade.
#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_cluster_can_be_upgraded() {
    let mut members = first_release(3).await;
    for member in &mut members {
        member.stop().await;
    }
    for index in [2, 0, 1] {
        release(&mut members[index], V2);
        members[index].begin().await;
    }
    check_upgraded(&members, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_member_list_shows_an_upgrade_and_hooks_wait_for_it() {
    use MemberStatus::{NeedsUpgrade, Upgrading};
    let journal = Journal::default();
    let mut members = cluster_of(3, &journal, &SCHEMA[..V1]).await;
    restart(&mut members[1], V2).await;
    restart(&mut members[2], V2).await;
    for member in &members {
        wait_shown(member, &[("c1", NeedsUpgrade), ("c2", Upgrading), ("c3", Upgrading)]).await;
    }
    eventually("c2 names the member that it waits for", async || {
        let (_, message) = refused(members[1].client().ready().await);
        message.contains("c1") && !message.contains("c3")
    })
    .await;
    assert_eq!(journal.take(), ["c2 on_stop", "c3 on_stop"], "on_start ran before the upgrade");
    // A daemon that cannot serve with the old schema cannot join yet.
    let mut c4 = Member::new("c4", &journal);
    release(&mut c4, V2);
    c4.start_again().await;
    let token = members[0].token(&c4.name).await;
    let (code, message) = refused(c4.join(&token, InitConfig::default()).await);
    assert_eq!(code, 503, "{message}");
    assert!(message.contains("is being upgraded"), "{message}");
    // Waiting members still take part in Raft and answer forwarded requests.
    let _: microcluster::client::DaemonStatus =
        members[0].client().query(http::Method::GET, "/core/1.0/daemon/status?target=c2", ()).await.unwrap();
    let nudge = members[0].client().query_raw(http::Method::PATCH, "/core/internal/database", "").await.unwrap();
    assert_eq!(nudge.status(), 200);
    journal.take();
    restart(&mut members[0], V2).await;
    check_upgraded(&members, 1).await;
    let mut lines = journal.take();
    lines.sort();
    assert_eq!(lines, ["c1 on_start", "c1 on_stop", "c2 on_start", "c3 on_start"]);
    c4.join(&token, InitConfig::default()).await.unwrap();
}

/// The name of the leader, as this member sees it.
async fn leader(member: &Member) -> Option<String> {
    Some(member.client().daemon_status().await.ok()?.leader?.name.to_string())
}

/// A waiting member that becomes leader hands over, because only a serving member can run the
/// leader's hooks and actions.
#[tokio::test(flavor = "multi_thread")]
async fn a_serving_member_leads_while_others_wait() {
    let journal = Journal::default();
    let mut members = cluster_of(3, &journal, &SCHEMA[..V1]).await;
    // With equal logs a stopping leader hands over to the youngest member, so let that one wait.
    restart(&mut members[2], V2).await;
    check_waiting(&members[2]).await;
    for (index, expected) in [(0, "c2"), (1, "c1")] {
        restart(&mut members[index], V1).await;
        members[index].client().wait_ready(crate::member::DEADLINE).await.unwrap();
        eventually(&format!("{expected} leads"), async || leader(&members[index]).await.as_deref() == Some(expected))
            .await;
        journal.take();
        members[index].heartbeat().await.unwrap();
        let lines = journal.take();
        assert!(lines.iter().any(|line| line.starts_with(&format!("{expected} on_heartbeat"))), "{lines:?}");
    }
    // While c1 is down, only waiting members can lead.
    restart(&mut members[1], V2).await;
    check_waiting(&members[1]).await;
    restart(&mut members[0], V1).await;
    eventually("c1 leads again", async || leader(&members[1]).await.as_deref() == Some("c1")).await;
    restart(&mut members[0], V2).await;
    check_upgraded(&members, 1).await;
}

/// The row of an admitted joiner still has the old version after the joiner is lost.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_joiner_does_not_block_an_upgrade() {
    let mut members = first_release(2).await;
    let mut lost = Member::new("c3", &Journal::default());
    release(&mut lost, V1);
    lost.start_again().await;
    // This refused join makes the daemon create its certificate for the name c3.
    let token = members[0].token(&"other".parse().unwrap()).await;
    assert_eq!(refused(lost.join(&token, InitConfig::default()).await).0, 403);
    lost.stop().await;
    let token = members[0].token(&lost.name).await;
    let token: serde_json::Value = serde_json::from_slice(&STANDARD.decode(token.expose()).unwrap()).unwrap();
    let own = members[0].members().await.remove(0);
    let request = serde_json::json!({
        "name": lost.name, "address": lost.address, "secret": token["secret"],
        "certificate": std::fs::read_to_string(lost.dir.path().join("server.crt")).unwrap(),
        "schema_internal_version": own.schema_internal_version, "schema_external_version": V1,
        "extensions": own.extensions,
    });
    let cluster = ServerTrust::pinned_pem(&std::fs::read_to_string(members[0].dir.path().join("cluster.crt")).unwrap());
    let stranger = Client::tls(members[0].address, None, &cluster.unwrap()).unwrap();
    let path = format!("/core/internal/cluster?sqlite={}", rusqlite::version_number());
    let admitted: serde_json::Value = stranger.query(http::Method::POST, &path, request).await.unwrap();
    assert!(admitted["member_id"].as_u64().is_some(), "{admitted}");
    let begun = std::time::Instant::now();
    for member in &mut members {
        restart(member, V2).await;
    }
    check_upgraded(&members, 1).await;
    assert!(begun.elapsed() < Duration::from_secs(50), "the upgrade waited for the timeout of the joiner");
    assert_eq!(members[0].names().await, ["c1", "c2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_can_be_downgraded_before_the_update_is_applied() {
    let mut members = first_release(3).await;
    restart(&mut members[0], V2).await;
    restart(&mut members[1], V2).await;
    wait_shown(
        &members[2],
        &[("c1", MemberStatus::Upgrading), ("c2", MemberStatus::Upgrading), ("c3", MemberStatus::NeedsUpgrade)],
    )
    .await;
    for index in [0, 1] {
        restart(&mut members[index], V1).await;
        members[index].client().wait_ready(crate::member::DEADLINE).await.unwrap();
        write(&members[index], "back").await;
    }
    wait_shown(&members[2], &["c1", "c2", "c3"].map(|name| (name, MemberStatus::Online))).await;
    // The upgrade still waits, because the other two members are back at the old version.
    restart(&mut members[2], V2).await;
    check_waiting(&members[2]).await;
    assert_eq!(members[0].sql("SELECT count(*) FROM applied").await, [[0]]);
    restart(&mut members[0], V2).await;
    restart(&mut members[1], V2).await;
    check_upgraded(&members, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_removal_of_a_dead_member_completes_the_upgrade() {
    let mut members = first_release(3).await;
    let mut dead = members.pop().unwrap();
    dead.stop().await;
    for member in &mut members {
        restart(member, V2).await;
    }
    wait_shown(
        &members[0],
        &[("c1", MemberStatus::Upgrading), ("c2", MemberStatus::Upgrading), ("c3", MemberStatus::Unreachable)],
    )
    .await;
    check_waiting(&members[0]).await;
    // The first try may fail while a leader is elected, and the member may be removed nevertheless.
    eventually("the removal succeeds", async || {
        let removed = members[1].client().remove_cluster_member(&dead.name, true).await;
        removed.map_or_else(|e| e.code() == Some(404), |()| true)
    })
    .await;
    check_upgraded(&members, 1).await;
}

/// A waiting member can be removed by force. It becomes uninitialised, runs `on_start`, and can join again.
#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_member_can_be_removed() {
    let journal = Journal::default();
    let mut members = cluster_of(2, &journal, &SCHEMA[..V1]).await;
    restart(&mut members[1], V2).await;
    wait_shown(&members[0], &[("c1", MemberStatus::NeedsUpgrade), ("c2", MemberStatus::Upgrading)]).await;
    check_waiting(&members[1]).await;
    members[0].client().remove_cluster_member(&members[1].name, true).await.unwrap();
    members[1].wait_uninitialised().await;
    let lines = journal.take_sorted();
    let expected =
        ["c1 post_remove force", "c2 on_start (no member)", "c2 on_stop", "c2 post_remove force (no member)"];
    assert_eq!(lines, expected);
    // Until the cluster is upgraded, this daemon has the wrong version for it.
    let token = members[0].token(&members[1].name).await;
    assert_eq!(refused(members[1].join(&token, InitConfig::default()).await).0, 409);
    restart(&mut members[0], V2).await;
    check_upgraded(&members[..1], 1).await;
    members[1].join(&token, InitConfig::default()).await.unwrap();
    check_upgraded(&members, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_cannot_be_downgraded_after_the_upgrade() {
    let mut members = first_release(3).await;
    for member in &mut members {
        restart(member, V2).await;
    }
    check_upgraded(&members, 1).await;
    members[1].stop().await;
    release(&mut members[1], V1);
    let refused = members[1].builder().start().await.map(|_| ()).unwrap_err();
    assert!(matches!(refused, StartError::TooOld { .. }), "{refused:?}");
    let said = refused.to_string();
    assert!(said.contains(&format!("schema {V1},")) && said.contains(&format!("schema {V2},")), "{said}");
    assert!(!members[1].dir.path().join("control.socket").exists());
    release(&mut members[1], V2);
    members[1].start_again().await;
    check_upgraded(&members, 1).await;
}

/// The other members upgraded without waiting, because the old member had reported the update
/// before. Its own replica lacks that upgrade.
#[tokio::test(flavor = "multi_thread")]
async fn a_downgraded_member_that_missed_the_upgrade_stops() {
    let mut members = first_release(3).await;
    restart(&mut members[2], V2).await;
    eventually("the cluster knows that c3 has the update", async || {
        members[0].members().await.iter().any(|member| member.schema_external_version == V2 as u64)
    })
    .await;
    members[2].stop().await;
    for index in [0, 1] {
        restart(&mut members[index], V2).await;
    }
    for member in &members[..2] {
        member.client().wait_ready(crate::member::DEADLINE).await.unwrap();
    }
    release(&mut members[2], V1);
    members[2].begin().await;
    let ended = members[2].handle.take().unwrap().wait().await.unwrap_err();
    let cause = std::error::Error::source(&ended).unwrap().to_string();
    assert!(cause.contains("too old"), "{cause}");
    release(&mut members[2], V2);
    members[2].start_again().await;
    check_upgraded(&members, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_api_extension_makes_no_member_wait_and_counts_when_all_have_it() {
    let mut members = first_release(2).await;
    members[0].stop().await;
    members[0].extensions(&["history"]);
    members[0].begin().await;
    eventually("c1 is upgraded", async || members[1].members().await[0].status == MemberStatus::Upgrading).await;
    let has_history = |member: &Member| member.handle.as_ref().unwrap().state().has_extension("history");
    for member in &members {
        write(member, "meanwhile").await;
        assert!(!has_history(member));
    }
    members[1].stop().await;
    members[1].extensions(&["history"]);
    members[1].begin().await;
    for member in &members {
        member.client().wait_ready(crate::member::DEADLINE).await.unwrap();
        write(member, "after").await;
        eventually("the extension counts", async || has_history(member)).await;
    }
    assert!(members[1].members().await.iter().all(|member| member.extensions.contains(&"history".to_owned())));
}

/// As with the schema, a downgrade is possible until all members have the extension, and refused afterwards.
#[tokio::test(flavor = "multi_thread")]
async fn an_api_extension_can_be_removed_only_before_all_members_have_it() {
    let mut members = first_release(2).await;
    let restart = async |member: &mut Member, extensions: &[&str]| {
        member.stop().await;
        member.extensions(extensions);
        member.begin().await;
    };
    let extensions = async |member: &Member| member.members().await[0].extensions.clone();
    let fewer = extensions(&members[1]).await;
    restart(&mut members[0], &["history", "labels"]).await;
    eventually("c1 is upgraded", async || members[1].members().await[0].status == MemberStatus::Upgrading).await;
    restart(&mut members[0], &[]).await;
    members[0].client().wait_ready(crate::member::DEADLINE).await.unwrap();
    eventually("c1 has its old extensions", async || extensions(&members[1]).await == fewer).await;
    write(&members[0], "back").await;
    for member in &mut members {
        restart(member, &["history", "labels"]).await;
    }
    for member in &members {
        eventually("the extensions count", async || member.handle.as_ref().unwrap().state().has_extension("labels"))
            .await;
    }
    let more = extensions(&members[1]).await;
    assert_eq!(more.len(), fewer.len() + 2);
    members[0].stop().await;
    members[0].extensions(&["history"]);
    let refused = members[0].builder().start().await.map(|_| ()).unwrap_err();
    assert!(matches!(refused, StartError::TooOld { .. }), "{refused:?}");
    let said = refused.to_string();
    let counts = [fewer.len() + 1, more.len()].map(|count| format!("{count} API extensions"));
    assert!(counts.iter().all(|count| said.contains(count)), "{said}");
    members[0].extensions(&["history", "labels"]);
    members[0].start_again().await;
    write(&members[0], "again").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_update_changes_nothing_and_can_be_replaced() {
    let mut members = first_release(2).await;
    let broken = [SCHEMA[0], SCHEMA[1], "INSERT INTO applied VALUES (3); CREATE TABLE notes (again)"];
    for member in &mut members {
        member.stop().await;
        member.schema(&broken);
        member.begin().await;
    }
    for member in &members {
        eventually(&format!("{} names the reason", member.name), async || {
            let (_, message) = refused(member.client().ready().await);
            message.contains("already exists") && message.contains("roll back to the previous version")
        })
        .await;
        // The product waits. SQL does not, because it may mend the reason.
        assert!(member.handle.as_ref().unwrap().state().database().is_err());
    }
    restart(&mut members[0], V1).await;
    restart(&mut members[1], V1).await;
    check_not_upgraded(&members).await;
    restart(&mut members[0], V2).await;
    restart(&mut members[1], V2).await;
    check_upgraded(&members, 1).await;
}

/// Functions and SQL texts can alternate in a schema, at the bootstrap and in an upgrade. All
/// updates are applied together.
#[tokio::test(flavor = "multi_thread")]
async fn an_update_can_be_a_function() {
    let number = || {
        SchemaUpdate::function(|tx| {
            for id in tx.query("SELECT id FROM notes ORDER BY id", (), |row| row.get::<_, i64>(0))? {
                tx.execute("UPDATE notes SET text = ?2 WHERE id = ?1", (id, format!("note {id}")))?;
            }
            tx.execute("INSERT INTO notes (text) VALUES ('by a function')", ()).map(|_| ())
        })
    };
    let two = "-- two statements\nCREATE TABLE a (x); CREATE TRIGGER t AFTER INSERT ON notes BEGIN \
               INSERT INTO a VALUES (new.id); INSERT INTO a VALUES (';'); END;";
    let first = [SchemaUpdate::sql(SCHEMA[0]), number()];
    let second = [first[0].clone(), first[1].clone(), SchemaUpdate::sql(two), number(), "DROP TRIGGER t ;;".into()];
    let mut members = cluster_of(2, &Journal::default(), &first).await;
    assert_eq!(members[1].sql("SELECT text FROM notes").await, [["by a function"]]);
    for member in &mut members {
        member.stop().await;
        member.schema(&second);
        member.begin().await;
    }
    for member in &members {
        member.client().wait_ready(crate::member::DEADLINE).await.unwrap();
        assert_eq!(member.sql("SELECT text FROM notes ORDER BY id").await, [["note 1"], ["by a function"]]);
        assert_eq!(member.sql("SELECT count(*) FROM a").await, [[2]]);
        let triggers = "SELECT count(*) FROM sqlite_schema WHERE type = 'trigger' AND name = 't'";
        assert_eq!(member.sql(triggers).await, [[0]]);
    }
}

async fn check_not_upgraded(members: &[Member]) {
    for member in members {
        member.client().wait_ready(crate::member::DEADLINE).await.unwrap();
        assert_eq!(member.sql("SELECT count(*) FROM applied").await, [[0]]);
    }
}

/// The client of a member, and whether the test has stopped that member since it last served.
struct Written {
    client: Client,
    is_away: Arc<AtomicBool>,
}

/// Writes through all members in turn until `stop` is set. A write must succeed unless the test has
/// stopped its member and the member does not serve yet. Returns the acknowledged ids.
async fn keep_writing(members: Vec<Written>, stop: Arc<AtomicBool>) -> BTreeSet<u64> {
    let mut acknowledged = BTreeSet::new();
    let mut id = 0;
    while !stop.load(Ordering::Relaxed) {
        for Written { client, is_away } in &members {
            id += 1;
            let insert = SqlRequest::new(format!("INSERT INTO notes (id, text) VALUES ({id}, 'x')"));
            // A write that is sent while the member is away may fail after it is back.
            let was_away = is_away.load(Ordering::SeqCst);
            match client.sql(&insert).await {
                Ok(_) => drop(acknowledged.insert(id)),
                Err(e) if !was_away && !is_away.load(Ordering::SeqCst) => {
                    panic!("a serving member refused a write: {e}")
                }
                Err(e) if e.code() == Some(503) => {}
                Err(Error::Unreachable { .. } | Error::Interrupted { .. }) => {}
                Err(e) => panic!("a write failed for another reason than the restart: {e}"),
            }
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    acknowledged
}

#[tokio::test(flavor = "multi_thread")]
async fn serving_members_accept_every_write_during_a_rolling_upgrade() {
    let mut members = first_release(3).await;
    let stop = Arc::new(AtomicBool::new(false));
    let away: Vec<Arc<AtomicBool>> = members.iter().map(|_| Arc::default()).collect();
    let written = members.iter().zip(&away);
    let written = written.map(|(member, away)| Written { client: member.client(), is_away: away.clone() });
    let writer = tokio::spawn(keep_writing(written.collect(), stop.clone()));
    let count = async |member: &Member| {
        let read = member.client().sql(&SqlRequest::new("SELECT count(*) FROM notes")).await;
        read.ok().and_then(|results| results.into_iter().next()?.rows?.first()?.first()?.as_u64())
    };
    for index in [1, 0, 2] {
        away[index].store(true, Ordering::SeqCst);
        restart(&mut members[index], V2).await;
        if index != 2 {
            let before = count(&members[2]).await.unwrap();
            eventually("the others still write", async || {
                count(&members[2]).await.is_some_and(|now| now >= before + 20)
            })
            .await;
        }
    }
    for member in &members {
        member.client().wait_ready(crate::member::DEADLINE).await.unwrap();
    }
    for away in &away {
        away.store(false, Ordering::SeqCst);
    }
    let before = count(&members[0]).await.unwrap();
    eventually("writes after the upgrade", async || count(&members[0]).await.is_some_and(|now| now >= before + 20))
        .await;
    stop.store(true, Ordering::Relaxed);
    let acknowledged = writer.await.unwrap();
    let stored: BTreeSet<u64> =
        members[1].sql("SELECT id FROM notes").await.iter().map(|row| row[0].as_u64().unwrap()).collect();
    assert!(acknowledged.is_subset(&stored), "lost: {:?}", acknowledged.difference(&stored).collect::<Vec<_>>());
    assert_eq!(members[1].sql("SELECT count(*) FROM applied").await, [[1]]);
}

/// A schema update and an API extension at the same time, without a pause between the restarts.
#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_completes_without_pauses_between_the_restarts() {
    const SCHEMA: [&str; 2] = [
        "CREATE TABLE hosts (name TEXT PRIMARY KEY, zone TEXT NOT NULL) STRICT",
        "ALTER TABLE hosts ADD COLUMN notes TEXT NOT NULL DEFAULT ''",
    ];
    let mut members = cluster_of(3, &Journal::default(), &SCHEMA[..1]).await;
    for member in &mut members {
        member.stop().await;
        member.schema(&SCHEMA);
        member.extensions(&["host_notes"]);
        member.begin().await;
    }
    for member in &members {
        member.client().wait_ready(crate::member::DEADLINE).await.unwrap_or_else(|e| panic!("{}: {e}", member.name));
    }
    assert_eq!(members[0].sql("SELECT count(notes) FROM hosts").await, [[0]]);
}

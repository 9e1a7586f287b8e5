//! Rolling upgrades: in every order of restarts, under load, with downgrades, and with members that are lost.

mod under_load;

use std::assert_matches;
use std::ops::Index;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster_tests::Fixtures;
use microcluster::client::{Error, MemberStatus, SqlRequest};
use microcluster::testing::{Cluster, Member, eventually};
use microcluster::{Builder, Daemon, Handle, SchemaUpdate, StartError};

use crate::lifecycle::journal::{self, Journal, heartbeat, join, names, wait_for_reset, wait_ready};

/// The schema versions of two releases. The last update of the second release counts how often it is applied.
const V1: usize = 2;
const V2: usize = 4;
const SCHEMA: [&str; V2] = [
    "CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT NOT NULL)",
    "CREATE TABLE applied (version INTEGER)",
    "ALTER TABLE notes ADD COLUMN author TEXT NOT NULL DEFAULT 'nobody'",
    "INSERT INTO applied VALUES (4) -- once",
];

/// What a member runs from its next start on.
#[derive(Clone)]
struct Release {
    schema: Vec<SchemaUpdate>,
    extensions: Vec<String>,
}

/// A cluster whose members can have different releases.
struct Site {
    cluster: Cluster,
    journal: Journal,
    releases: Arc<Mutex<Vec<Release>>>,
}

impl Release {
    fn new(schema: &[impl Clone + Into<SchemaUpdate>]) -> Release {
        Release { schema: schema.iter().cloned().map(Into::into).collect(), extensions: Vec::new() }
    }

    fn describe(&self, builder: Builder) -> Builder {
        builder
            // The tests run heartbeats themselves.
            .heartbeat_interval(Duration::from_hours(1))
            .drain_timeout(Duration::from_secs(2))
            .schema(self.schema.clone())
            .api_extensions(self.extensions.clone())
    }
}

impl Site {
    async fn start(size: usize, schema: &[impl Clone + Into<SchemaUpdate>]) -> Site {
        let releases = Arc::new(Mutex::new(vec![Release::new(schema); size]));
        let installed = Arc::clone(&releases);
        let describe = move |index: usize, builder| installed.lock().unwrap()[index].describe(builder);
        let (cluster, journal) = Journal::cluster_with(size, describe).await;
        Site { cluster, journal, releases }
    }

    async fn add_uninitialised(&mut self, schema: &[&str]) {
        self.releases.lock().unwrap().push(Release::new(schema));
        wait_ready(self.cluster.add_uninitialised().await).await;
    }

    fn schema(&self, index: usize, schema: &[impl Clone + Into<SchemaUpdate>]) {
        self.releases.lock().unwrap()[index].schema = Release::new(schema).schema;
    }

    fn extensions(&self, index: usize, extensions: &[&str]) {
        self.releases.lock().unwrap()[index].extensions = extensions.iter().map(ToString::to_string).collect();
    }

    /// Starts a daemon that is expected to fail, once the previous one has released the directory.
    async fn try_start(&self, index: usize) -> Result<Handle, StartError> {
        eventually("the directory is free", async || {
            let builder = self.releases.lock().unwrap()[index].describe(Daemon::builder(self[index].dir()));
            match builder.start().await {
                Err(held @ StartError::Held { .. }) => Err(held),
                started => Ok(started),
            }
        })
        .await
    }

    async fn stop(&mut self, index: usize) {
        self.cluster.member_mut(index).stop().await;
    }

    /// Starts a member without waiting until it is ready.
    async fn begin(&mut self, index: usize) {
        self.cluster.member_mut(index).start().await;
    }

    async fn restart(&mut self, index: usize, schema: &[impl Clone + Into<SchemaUpdate>]) {
        self.stop(index).await;
        self.schema(index, schema);
        self.begin(index).await;
    }
}

impl Index<usize> for Site {
    type Output = Member;

    fn index(&self, index: usize) -> &Member {
        self.cluster.member(index)
    }
}

async fn members(member: &Member) -> Vec<microcluster_client::Member> {
    member.client().cluster_members().await.unwrap()
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    eventually(what, async || holds().await.then_some(()).ok_or("not yet")).await;
}

/// The status and the message of an error response.
fn refused<T: std::fmt::Debug>(result: Result<T, Error>) -> (u16, String) {
    match result.unwrap_err() {
        Error::Status { code, message, .. } => (code, message),
        other => panic!("no response of the daemon: {other:?}"),
    }
}

async fn write(member: &Member, text: &str) {
    let insert = format!("INSERT INTO notes (text) VALUES ('{text}')");
    until("a write", async || member.client().sql(&SqlRequest::new(&insert)).await.is_ok()).await;
}

/// Checks that a member rejects every use of the database because it waits for an upgrade.
async fn check_waiting(member: &Member) {
    let (code, message) = refused(member.client().ready().await);
    assert_eq!(code, 503);
    assert!(message.starts_with("Database is waiting for an upgrade"), "{message}");
    let (code, message) = refused(member.client().sql(&SqlRequest::new("SELECT 1")).await);
    assert_eq!(code, 503);
    assert!(message.starts_with("Database is waiting for an upgrade"), "{message}");
    assert!(member.state().database().is_err());
}

async fn wait_shown(member: &Member, expected: &[(&str, MemberStatus)]) {
    let mut seen = Vec::new();
    until(&format!("{} shows {expected:?}", member.name()), async || {
        let members = member.client().cluster_members().await.unwrap_or_default();
        seen = members.iter().map(|listed| (listed.name.to_string(), listed.status)).collect();
        seen.iter().map(|(name, status)| (name.as_str(), *status)).eq(expected.iter().copied())
    })
    .await;
}

/// Checks that every member serves with the second release, and that its update was applied once.
async fn check_upgraded<'a>(upgraded: impl Iterator<Item = &'a Member>) {
    for member in upgraded {
        wait_ready(member).await;
        assert_eq!(member.rows("SELECT count(*) FROM applied").await, [[1]]);
        assert_eq!(member.rows("SELECT count(*) FROM notes WHERE author <> 'nobody'").await, [[0]]);
        write(member, "after").await;
        assert!(members(member).await.iter().all(|member| member.status == MemberStatus::Online));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_completes_in_every_order_of_restarts() {
    let orders = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
    for order in orders {
        let mut site = Site::start(3, &SCHEMA[..V1]).await;
        for (done, index) in order.into_iter().enumerate() {
            site.restart(index, &SCHEMA[..V2]).await;
            if done == 2 {
                break;
            }
            until("the list shows the waiting member", async || {
                let shown = site[order[2]].client().cluster_members().await.unwrap_or_default();
                shown.iter().any(|shown| shown.name == *site[index].name() && shown.status == MemberStatus::Upgrading)
            })
            .await;
            check_waiting(&site[index]).await;
            for other in order.into_iter().skip(done + 1) {
                write(&site[other], "meanwhile").await;
            }
        }
        check_upgraded(site.cluster.members()).await;
    }
}

/// All members stop, then start one after the other. The first ones lack a quorum besides the upgrade.
#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_cluster_can_be_upgraded() {
    let mut site = Site::start(3, &SCHEMA[..V1]).await;
    for index in 0..3 {
        site.stop(index).await;
    }
    for index in [2, 0, 1] {
        site.schema(index, &SCHEMA[..V2]);
        site.begin(index).await;
    }
    check_upgraded(site.cluster.members()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_member_list_shows_an_upgrade_and_hooks_wait_for_it() {
    use MemberStatus::{NeedsUpgrade, Upgrading};
    let mut site = Site::start(3, &SCHEMA[..V1]).await;
    site.restart(1, &SCHEMA[..V2]).await;
    site.restart(2, &SCHEMA[..V2]).await;
    for member in site.cluster.members() {
        wait_shown(member, &[("n1", NeedsUpgrade), ("n2", Upgrading), ("n3", Upgrading)]).await;
    }
    until("n2 names the member that it waits for", async || {
        let (_, message) = refused(site[1].client().ready().await);
        message.contains("n1") && !message.contains("n3")
    })
    .await;
    assert_eq!(site.journal.take(), ["n2 on_stop", "n3 on_stop"], "on_start ran before the upgrade");
    // A daemon that cannot serve with the old schema cannot join yet.
    site.add_uninitialised(&SCHEMA[..V2]).await;
    let token = journal::token(&site[0], &site[3]).await;
    let (code, message) = refused(join(&site[3], &token).await);
    assert_eq!(code, 503, "{message}");
    assert!(message.contains("is being upgraded"), "{message}");
    // Waiting members still take part in Raft and respond to forwarded requests.
    let _: microcluster::client::DaemonStatus =
        site[0].client().query(http::Method::GET, "/core/1.0/daemon/status?target=n2", ()).await.unwrap();
    let nudge = site[0].client().query_raw(http::Method::PATCH, "/core/internal/database", "").await.unwrap();
    assert_eq!(nudge.status(), 200);
    site.journal.take();
    site.restart(0, &SCHEMA[..V2]).await;
    check_upgraded(site.cluster.members().take(3)).await;
    let mut lines = site.journal.take();
    lines.sort();
    assert_eq!(lines, ["n1 on_start", "n1 on_stop", "n2 on_start", "n3 on_start"]);
    join(&site[3], &token).await.unwrap();
}

/// The name of the leader, as this member sees it.
async fn leader(member: &Member) -> Option<String> {
    Some(member.client().daemon_status().await.ok()?.leader?.name.to_string())
}

/// A waiting member that becomes leader hands over, because only a serving member can run the
/// leader's hooks and actions.
#[tokio::test(flavor = "multi_thread")]
async fn a_serving_member_leads_while_others_wait() {
    let mut site = Site::start(3, &SCHEMA[..V1]).await;
    site.journal.record_periodic_hooks();
    // With equal logs a stopping leader hands over to the youngest member, so let that one wait.
    site.restart(2, &SCHEMA[..V2]).await;
    check_waiting(&site[2]).await;
    for index in [0, 1] {
        site.restart(index, &SCHEMA[..V1]).await;
        wait_ready(&site[index]).await;
        until("a serving member leads", async || leader(&site[index]).await.is_some_and(|name| name != "n3")).await;
        site.journal.take();
        heartbeat(&site[index]).await.unwrap();
        let lines = site.journal.take();
        assert!(lines.iter().any(|line| line.contains("on_heartbeat") && !line.starts_with("n3")), "{lines:?}");
    }
    // While n1 is down, only waiting members can lead.
    site.restart(1, &SCHEMA[..V2]).await;
    check_waiting(&site[1]).await;
    site.restart(0, &SCHEMA[..V1]).await;
    until("n1 leads again", async || leader(&site[1]).await.as_deref() == Some("n1")).await;
    site.restart(0, &SCHEMA[..V2]).await;
    check_upgraded(site.cluster.members()).await;
}

/// The row of an admitted joiner still has the old version after the joiner is lost.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_joiner_does_not_block_an_upgrade() {
    let mut site = Site::start(2, &SCHEMA[..V1]).await;
    site.add_uninitialised(&SCHEMA[..V1]).await;
    // This rejected join makes the daemon create its certificate for the name n3.
    let token = site[0].app().new_join_token("other".parse().unwrap(), None).await.unwrap();
    assert_eq!(refused(join(&site[2], &token).await).0, 403);
    site.stop(2).await;
    let token = journal::token(&site[0], &site[2]).await;
    let token: serde_json::Value = serde_json::from_slice(&STANDARD.decode(token.expose()).unwrap()).unwrap();
    let own = members(&site[0]).await.remove(0);
    let request = serde_json::json!({
        "name": site[2].name(), "address": site[2].address(), "secret": token["secret"],
        "certificate": std::fs::read_to_string(site[2].dir().join("server.crt")).unwrap(),
        "schema_internal_version": own.schema_internal_version, "schema_external_version": V1,
        "extensions": own.extensions,
    });
    let untrusted = site[0].anonymous();
    let path = format!("/core/internal/cluster?sqlite={}", rusqlite::version_number());
    let admitted: serde_json::Value = untrusted.query(http::Method::POST, &path, request).await.unwrap();
    assert!(admitted["member_id"].as_u64().is_some(), "{admitted}");
    let begun = std::time::Instant::now();
    for index in 0..2 {
        site.restart(index, &SCHEMA[..V2]).await;
    }
    check_upgraded(site.cluster.members().take(2)).await;
    assert!(begun.elapsed() < Duration::from_secs(50), "the upgrade waited for the timeout of the joiner");
    assert_eq!(names(&site[0]).await, ["n1", "n2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_can_be_downgraded_before_the_update_is_applied() {
    let mut site = Site::start(3, &SCHEMA[..V1]).await;
    site.restart(0, &SCHEMA[..V2]).await;
    site.restart(1, &SCHEMA[..V2]).await;
    wait_shown(
        &site[2],
        &[("n1", MemberStatus::Upgrading), ("n2", MemberStatus::Upgrading), ("n3", MemberStatus::NeedsUpgrade)],
    )
    .await;
    for index in [0, 1] {
        site.restart(index, &SCHEMA[..V1]).await;
        wait_ready(&site[index]).await;
        write(&site[index], "back").await;
    }
    wait_shown(&site[2], &["n1", "n2", "n3"].map(|name| (name, MemberStatus::Online))).await;
    // The upgrade still waits, because the other two members are back at the old version.
    site.restart(2, &SCHEMA[..V2]).await;
    check_waiting(&site[2]).await;
    assert_eq!(site[0].rows("SELECT count(*) FROM applied").await, [[0]]);
    site.restart(0, &SCHEMA[..V2]).await;
    site.restart(1, &SCHEMA[..V2]).await;
    check_upgraded(site.cluster.members()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_removal_of_a_dead_member_completes_the_upgrade() {
    let mut site = Site::start(3, &SCHEMA[..V1]).await;
    site.stop(2).await;
    for index in 0..2 {
        site.restart(index, &SCHEMA[..V2]).await;
    }
    wait_shown(
        &site[0],
        &[("n1", MemberStatus::Upgrading), ("n2", MemberStatus::Upgrading), ("n3", MemberStatus::Unreachable)],
    )
    .await;
    check_waiting(&site[0]).await;
    // The first try may fail while a leader is elected, and the member may be removed nevertheless.
    until("the removal succeeds", async || {
        let removed = site[1].client().remove_cluster_member(site[2].name(), true).await;
        removed.map_or_else(|e| e.code() == Some(404), |()| true)
    })
    .await;
    check_upgraded(site.cluster.members().take(2)).await;
}

/// A waiting member can be removed by force. It becomes uninitialised, runs `on_start`, and can join again.
#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_member_can_be_removed() {
    let mut site = Site::start(2, &SCHEMA[..V1]).await;
    site.restart(1, &SCHEMA[..V2]).await;
    wait_shown(&site[0], &[("n1", MemberStatus::NeedsUpgrade), ("n2", MemberStatus::Upgrading)]).await;
    check_waiting(&site[1]).await;
    site[0].client().remove_cluster_member(site[1].name(), true).await.unwrap();
    wait_for_reset(&site[1]).await;
    wait_ready(&site[1]).await;
    let lines = site.journal.take_sorted();
    let expected = [
        "n1 post_remove n2 in_use=false force=true",
        "n2 on_start (no member)",
        "n2 on_stop",
        "n2 post_remove force=true (no member)",
    ];
    assert_eq!(lines, expected);
    // Until the cluster is upgraded, this daemon has the wrong version for it.
    let token = journal::token(&site[0], &site[1]).await;
    assert_eq!(refused(join(&site[1], &token).await).0, 409);
    site.restart(0, &SCHEMA[..V2]).await;
    check_upgraded(site.cluster.members().take(1)).await;
    join(&site[1], &token).await.unwrap();
    check_upgraded(site.cluster.members()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_cannot_be_downgraded_after_the_upgrade() {
    let mut site = Site::start(3, &SCHEMA[..V1]).await;
    for index in 0..3 {
        site.restart(index, &SCHEMA[..V2]).await;
    }
    check_upgraded(site.cluster.members()).await;
    site.stop(1).await;
    site.schema(1, &SCHEMA[..V1]);
    let refused = site.try_start(1).await.map(|_| ()).unwrap_err();
    assert_matches!(refused, StartError::TooOld { .. });
    let said = refused.to_string();
    assert!(said.contains(&format!("schema {V1},")) && said.contains(&format!("schema {V2},")), "{said}");
    assert!(!site[1].dir().join("control.socket").exists());
    site.schema(1, &SCHEMA[..V2]);
    site.begin(1).await;
    wait_ready(&site[1]).await;
    check_upgraded(site.cluster.members()).await;
}

/// The other members upgraded without waiting, because the old member had reported the update
/// before. Its own replica lacks that upgrade.
#[tokio::test(flavor = "multi_thread")]
async fn a_downgraded_member_that_missed_the_upgrade_stops() {
    let mut site = Site::start(3, &SCHEMA[..V1]).await;
    site.restart(2, &SCHEMA[..V2]).await;
    until("the cluster knows that n3 has the update", async || {
        members(&site[0]).await.iter().any(|member| member.schema_external_version == V2 as u64)
    })
    .await;
    site.stop(2).await;
    for index in [0, 1] {
        site.restart(index, &SCHEMA[..V2]).await;
    }
    for member in site.cluster.members().take(2) {
        wait_ready(member).await;
    }
    site.schema(2, &SCHEMA[..V1]);
    let ended = site.try_start(2).await.unwrap().wait().await.unwrap_err();
    let cause = std::error::Error::source(&ended).unwrap().to_string();
    assert!(cause.contains("too old"), "{cause}");
    site.schema(2, &SCHEMA[..V2]);
    site.begin(2).await;
    wait_ready(&site[2]).await;
    check_upgraded(site.cluster.members()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_api_extension_makes_no_member_wait_and_counts_when_all_have_it() {
    let mut site = Site::start(2, &SCHEMA[..V1]).await;
    site.stop(0).await;
    site.extensions(0, &["history"]);
    site.begin(0).await;
    until("n1 is upgraded", async || members(&site[1]).await[0].status == MemberStatus::Upgrading).await;
    let has_history = |member: &Member| member.state().has_extension("history");
    for member in site.cluster.members() {
        write(member, "meanwhile").await;
        assert!(!has_history(member));
    }
    site.stop(1).await;
    site.extensions(1, &["history"]);
    site.begin(1).await;
    for member in site.cluster.members() {
        wait_ready(member).await;
        write(member, "after").await;
        until("the extension counts", async || has_history(member)).await;
    }
    assert!(members(&site[1]).await.iter().all(|member| member.extensions.contains(&"history".to_owned())));
}

/// As with the schema, a downgrade is possible until all members have the extension, and rejected afterwards.
#[tokio::test(flavor = "multi_thread")]
async fn an_api_extension_can_be_removed_only_before_all_members_have_it() {
    let mut site = Site::start(2, &SCHEMA[..V1]).await;
    let restart = async |site: &mut Site, index: usize, extensions: &[&str]| {
        site.stop(index).await;
        site.extensions(index, extensions);
        site.begin(index).await;
    };
    let extensions = async |member: &Member| members(member).await[0].extensions.clone();
    let fewer = extensions(&site[1]).await;
    restart(&mut site, 0, &["history", "labels"]).await;
    until("n1 is upgraded", async || members(&site[1]).await[0].status == MemberStatus::Upgrading).await;
    restart(&mut site, 0, &[]).await;
    wait_ready(&site[0]).await;
    until("n1 has its old extensions", async || extensions(&site[1]).await == fewer).await;
    write(&site[0], "back").await;
    for index in 0..2 {
        restart(&mut site, index, &["history", "labels"]).await;
    }
    for member in site.cluster.members() {
        until("the extensions count", async || member.state().has_extension("labels")).await;
    }
    let more = extensions(&site[1]).await;
    assert_eq!(more.len(), fewer.len() + 2);
    site.stop(0).await;
    site.extensions(0, &["history"]);
    let refused = site.try_start(0).await.map(|_| ()).unwrap_err();
    assert_matches!(refused, StartError::TooOld { .. });
    let said = refused.to_string();
    let counts = [fewer.len() + 1, more.len()].map(|count| format!("{count} API extensions"));
    assert!(counts.iter().all(|count| said.contains(count)), "{said}");
    site.extensions(0, &["history", "labels"]);
    site.begin(0).await;
    wait_ready(&site[0]).await;
    write(&site[0], "again").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_update_changes_nothing_and_can_be_replaced() {
    let mut site = Site::start(2, &SCHEMA[..V1]).await;
    let broken = [SCHEMA[0], SCHEMA[1], "INSERT INTO applied VALUES (3); CREATE TABLE notes (again)"];
    for index in 0..2 {
        site.restart(index, &broken).await;
    }
    for member in site.cluster.members() {
        until(&format!("{} names the reason", member.name()), async || {
            let (_, message) = refused(member.client().ready().await);
            message.contains("already exists") && message.contains("roll back to the previous version")
        })
        .await;
        // The product waits. SQL does not, because it may fix the cause.
        assert!(member.state().database().is_err());
    }
    site.restart(0, &SCHEMA[..V1]).await;
    site.restart(1, &SCHEMA[..V1]).await;
    check_not_upgraded(&site).await;
    site.restart(0, &SCHEMA[..V2]).await;
    site.restart(1, &SCHEMA[..V2]).await;
    check_upgraded(site.cluster.members()).await;
}

/// Functions and SQL texts can alternate in a schema, at the bootstrap and in an upgrade. All
/// updates are applied together.
#[tokio::test(flavor = "multi_thread")]
async fn an_update_can_be_a_function() {
    let number = |name: &str| {
        SchemaUpdate::named_function(name, |tx| {
            for id in tx.query("SELECT id FROM notes ORDER BY id", (), |row| row.get::<_, i64>(0))? {
                tx.execute("UPDATE notes SET text = ?2 WHERE id = ?1", (id, format!("note {id}")))?;
            }
            tx.execute("INSERT INTO notes (text) VALUES ('by a function')", ()).map(|_| ())
        })
    };
    let two = "-- two statements\nCREATE TABLE a (x); CREATE TRIGGER t AFTER INSERT ON notes BEGIN \
               INSERT INTO a VALUES (new.id); INSERT INTO a VALUES (';'); END;";
    let first = [SchemaUpdate::sql(SCHEMA[0]), number("number")];
    let second =
        [first[0].clone(), first[1].clone(), SchemaUpdate::sql(two), number("renumber"), "DROP TRIGGER t ;;".into()];
    let mut site = Site::start(2, &first).await;
    assert_eq!(site[1].rows("SELECT text FROM notes").await, [["by a function"]]);
    for index in 0..2 {
        site.restart(index, &second).await;
    }
    for member in site.cluster.members() {
        wait_ready(member).await;
        assert_eq!(member.rows("SELECT text FROM notes ORDER BY id").await, [["note 1"], ["by a function"]]);
        assert_eq!(member.rows("SELECT count(*) FROM a").await, [[2]]);
        let triggers = "SELECT count(*) FROM sqlite_schema WHERE type = 'trigger' AND name = 't'";
        assert_eq!(member.rows(triggers).await, [[0]]);
    }
}

async fn check_not_upgraded(site: &Site) {
    for member in site.cluster.members() {
        wait_ready(member).await;
        assert_eq!(member.rows("SELECT count(*) FROM applied").await, [[0]]);
    }
}

/// A schema update and an API extension at the same time, without a pause between the restarts.
#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_completes_without_pauses_between_the_restarts() {
    const SCHEMA: [&str; 2] = [
        "CREATE TABLE hosts (name TEXT PRIMARY KEY, zone TEXT NOT NULL) STRICT",
        "ALTER TABLE hosts ADD COLUMN notes TEXT NOT NULL DEFAULT ''",
    ];
    let mut site = Site::start(3, &SCHEMA[..1]).await;
    for index in 0..3 {
        site.stop(index).await;
        site.schema(index, &SCHEMA);
        site.extensions(index, &["host_notes"]);
        site.begin(index).await;
    }
    for member in site.cluster.members() {
        wait_ready(member).await;
    }
    assert_eq!(site[0].rows("SELECT count(notes) FROM hosts").await, [[0]]);
}

//! `init --bootstrap --restore` as one operation, and the state directory of the Go daemon that it often replaces.

use std::collections::BTreeSet;
use std::fs;
use std::io::Cursor;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cluster_tests::{Finished, address_free};
use microcluster::db::Consistency;
use microcluster::testing::{Cluster, Member};
use microcluster::{Daemon, Endpoint, Hooks, InitConfig, Json, Resources, Result, Server, State};

use crate::lifecycle::journal::{Journal, is_uninitialised, join, microctl_at, remove, token};

const TABLE: &str = "CREATE TABLE members (name TEXT NOT NULL)";

struct Members;

impl Hooks for Members {
    async fn post_bootstrap(&self, state: &State, _: &InitConfig) -> Result<()> {
        state.database()?.execute("INSERT INTO members VALUES ('hook')", ()).await?;
        Ok(())
    }
}

async fn init(member: &Member, script: &str) -> Finished {
    init_with(member, script, &[]).await
}

async fn init_with(member: &Member, script: &str, flags: &[&str]) -> Finished {
    let (file, address) = (member.dir().join("old.sql"), member.address().to_string());
    fs::write(&file, script).unwrap();
    let init = ["init", "n1", &address, "--bootstrap", "--cluster-name", "new", "--restore", file.to_str().unwrap()];
    microctl_at(member.dir(), &[&init, flags].concat()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bootstrap_with_a_restore_succeeds_completely_or_not_at_all() {
    // More than the socket buffers, so that a rejection arrives during the upload.
    let padding = "-- padding\n".repeat(500_000);
    for (is_default, expected) in [(false, "file"), (true, "file,hook")] {
        let mut cluster = Cluster::start(0, move |builder| {
            let builder = builder.schema([TABLE]).hooks(Members);
            if is_default { builder } else { builder.restore_before_post_bootstrap(false) }
        })
        .await;
        let member = &*cluster.add_uninitialised().await;
        for script in ["CREATE TABLE members (other);".to_owned(), format!("CREATE nonsense;\n{padding}")] {
            let error = init(member, &script).await.failed();
            assert!(error.contains("repeat `microctl init`"), "{error}");
            assert!(is_uninitialised(member).await);
        }
        init(member, &format!("{TABLE}; INSERT INTO members VALUES ('file');")).await.done();
        let again = init(member, &format!("{TABLE};\n{padding}")).await;
        assert!(again.code == Some(3) && again.stderr.contains("nothing was restored"), "{again:?}");
        let (database, sql) = (member.state().database().unwrap(), "SELECT group_concat(name) FROM members");
        let names: Option<String> = database.query_row_as(Consistency::Linearizable, sql, ()).await.unwrap();
        assert_eq!(names.unwrap(), expected);
        assert_eq!(member.client().daemon_status().await.unwrap().cluster_name.unwrap().as_str(), "new");
    }
}

/// Runs the SQL that the operator passes as a setting.
struct Configured;

impl Hooks for Configured {
    async fn post_bootstrap(&self, state: &State, config: &InitConfig) -> Result<()> {
        state.database()?.execute(config.get("sql").unwrap(), ()).await?;
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hook_changes_restored_rows_only_in_a_chosen_order() {
    const SETTINGS: &str = "CREATE TABLE settings (name TEXT PRIMARY KEY, value TEXT);
        CREATE TABLE tags (name TEXT UNIQUE); CREATE VIRTUAL TABLE notes USING fts5(text)";
    let script = format!(
        "{SETTINGS}; INSERT INTO settings VALUES ('zone', 'east'); INSERT INTO tags VALUES ('a'), ('b');
         INSERT INTO notes VALUES ('old')"
    );
    let start = |order: Option<bool>| {
        Cluster::start(0, move |builder| {
            let builder = builder.schema([SETTINGS]).feed("settings", ["settings"]).hooks(Configured);
            order.into_iter().fold(builder, microcluster::Builder::restore_before_post_bootstrap)
        })
    };
    let replace = "sql=REPLACE INTO settings VALUES ('zone', 'default')";
    let mut cluster = start(None).await;
    let member = &*cluster.add_uninitialised().await;
    for (sql, reason) in [
        (replace, "restored rows in settings."),
        ("sql=UPDATE tags SET name = upper(name)", "restored rows in tags."),
        ("sql=DELETE FROM notes", "restored rows in notes."),
        ("sql=ALTER TABLE tags RENAME name TO other", "restored rows in tags."),
        ("sql=INSERT INTO tags VALUES ('a')", "It ran on the restored tables"),
    ] {
        let error = init_with(member, &script, &["--config", sql]).await.failed();
        assert!(error.contains(reason) && error.contains("--restore-order after-hook"), "{error}");
        assert!(is_uninitialised(member).await);
    }
    for (order, flags, zone) in [
        (None, &["--config", "sql=REPLACE INTO settings VALUES ('zone', 'east'), ('new', '')"][..], "east"),
        (None, &["--config", "sql=REPLACE INTO tags VALUES ('a')"], "east"),
        (None, &["--config", "sql=INSERT INTO notes VALUES ('new')"], "east"),
        (None, &["--config", replace, "--restore-order", "before-hook"], "default"),
        (Some(true), &["--config", replace], "default"),
        (Some(true), &["--config", replace, "--restore-order", "after-hook"], "east"),
    ] {
        let mut cluster = start(order).await;
        let member = &*cluster.add_uninitialised().await;
        init_with(member, &script, flags).await.done();
        let (database, sql) = (member.state().database().unwrap(), "SELECT value FROM settings WHERE name = 'zone'");
        let found: Option<String> = database.query_row_as(Consistency::Linearizable, sql, ()).await.unwrap();
        assert_eq!(found.unwrap(), zone, "{flags:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cluster_names_the_servers_without_an_address() {
    async fn bucket_count(_: State) -> Result<Json<u32>> {
        Ok(Json(0))
    }

    let routes = || Resources::at("1.0").endpoint(Endpoint::new("buckets").get(bucket_count));
    let mut cluster =
        Cluster::start(0, move |builder| builder.server("s3", Server::without_address().resources(routes()))).await;
    let result = init(cluster.add_uninitialised().await, TABLE).await;
    assert!(result.code == Some(0) && result.stderr.contains("microctl servers set s3=IP:PORT"), "{result:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_backup_fails_before_any_hook_and_leaves_no_file() {
    struct Counted(Arc<AtomicUsize>);

    impl Hooks for Counted {
        async fn pre_init(&self, _: &State, _: bool, _: &InitConfig) -> Result<()> {
            self.0.fetch_add(1, Ordering::SeqCst);
            Ok(())
        }
    }

    let calls = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&calls);
    let mut cluster =
        Cluster::start(1, move |builder| builder.schema([TABLE]).hooks(Counted(Arc::clone(&counter)))).await;
    let (dir, source) = (tempfile::tempdir().unwrap(), cluster.member(0));
    let file = dir.path().join("backup.tar.gz");
    // More than the socket buffers, so that a rejection arrives during the upload.
    source.state().database().unwrap().execute("INSERT INTO members VALUES (randomblob(3 << 20))", ()).await.unwrap();
    microctl_at(source.dir(), &["backup", file.to_str().unwrap()]).await.done();
    let (intact, member) = (fs::read(&file).unwrap(), &*cluster.add_uninitialised().await);
    let address = member.address().to_string();
    let init = async |content: &[u8]| {
        fs::write(&file, content).unwrap();
        microctl_at(member.dir(), &["init", "n1", &address, "--bootstrap", "--restore", file.to_str().unwrap()]).await
    };
    let files = || fs::read_dir(member.dir()).unwrap().map(|file| file.unwrap().file_name()).collect::<BTreeSet<_>>();
    let (before, mut flipped) = (files(), intact.clone());
    flipped[intact.len() / 2] ^= 1;
    for corrupt in [&flipped[..], &intact[..intact.len() / 2], &intact[..intact.len() - 1]] {
        let result = init(corrupt).await;
        assert!(result.code == Some(1) && result.stderr.contains("corrupt or truncated"), "{result:?}");
        assert!(is_uninitialised(member).await);
        assert_eq!((calls.load(Ordering::SeqCst), files()), (1, before.clone()));
    }
    init(&intact).await.done();
    let (database, sql) = (member.state().database().unwrap(), "SELECT length(name) FROM members");
    let length: Option<i64> = database.query_row_as(Consistency::Linearizable, sql, ()).await.unwrap();
    assert_eq!((length, calls.load(Ordering::SeqCst)), (Some(3 << 20), 2));
}

/// A joiner replays the restore from the log, and needs the state of another member in place of its file.
#[tokio::test(flavor = "multi_thread")]
async fn a_machine_joins_after_all_members_from_the_time_of_a_restore_have_left() {
    let (mut cluster, _) = Journal::cluster(1, false).await;
    cluster.member(0).client().restore(Cursor::new(format!("{TABLE};")), false).await.unwrap();
    cluster.add().await;
    remove(cluster.member(1), cluster.member(0), false).await;
    join(cluster.member(0), &token(cluster.member(1), cluster.member(0)).await).await.unwrap();
    cluster.member(0).app().sql("SELECT name FROM members").await.unwrap();
}

#[tokio::test]
async fn the_state_directory_of_a_go_daemon_is_left_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("database")).unwrap();
    let files = ["daemon.yaml", "cluster.key", "database/info.yaml"].map(|name| dir.path().join(name));
    files.iter().for_each(|file| fs::write(file, "name: c1").unwrap());
    let mut errors = vec![Daemon::builder(dir.path()).start().await.unwrap_err().to_string()];
    let address = address_free().to_string();
    for command in [&["reset", "--force"][..], &["cluster", "readdress", &address], &["cluster", "list", "--local"]] {
        errors.push(microctl_at(dir.path(), command).await.failed());
    }
    assert!(errors.iter().all(|error| error.contains("doc/from-go.md")), "{errors:#?}");
    assert!(files.iter().all(|file| fs::read_to_string(file).unwrap() == "name: c1"));
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 3);
}

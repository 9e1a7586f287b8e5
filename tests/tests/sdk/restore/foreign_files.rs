//! A foreign file supplies rows, and the application's migrations supply the definitions. A dump keeps its own.

use std::io::Cursor;

use microcluster::changes::feed_table;
use microcluster::db::{Consistency, SchemaUpdate};
use microcluster::testing::{Cluster, Member};
use microcluster_client::{RestoreOptions, RestoreReport};

use super::number;

const ACCOUNTS: &str = "
    CREATE TABLE teams (name TEXT PRIMARY KEY ON CONFLICT IGNORE); INSERT INTO teams VALUES ('seeded');
    CREATE TABLE accounts (id INTEGER PRIMARY KEY AUTOINCREMENT, mail TEXT NOT NULL CHECK (mail LIKE '%@%'),
        role TEXT DEFAULT 'guest', team TEXT REFERENCES teams ON DELETE CASCADE);
    CREATE TABLE audit (mail TEXT);
    CREATE TRIGGER audited AFTER INSERT ON accounts BEGIN INSERT INTO audit VALUES (new.mail); END";
const MAILS: &str = "CREATE UNIQUE INDEX mails ON accounts (mail)";
/// As a data tool exports them, with one wrong default.
const EXPORT: &str = "
    CREATE TABLE teams (name); INSERT INTO teams (rowid, name) VALUES (7, 'red');
    CREATE TABLE Accounts (team, role DEFAULT 'admin', mail, id); INSERT INTO accounts VALUES ('red', 'x', 'a@b', '5');
    CREATE TABLE audit (mail);";

async fn restore(
    member: &Member,
    script: &str,
    choose: impl FnOnce(&mut RestoreOptions),
) -> Result<RestoreReport, String> {
    let mut options = RestoreOptions::default();
    choose(&mut options);
    member.client().restore_with(Cursor::new(script.to_owned()), &options).await.map_err(|error| error.to_string())
}

async fn text(member: &Member, sql: &str) -> String {
    let database = member.state().database().unwrap();
    database.query_as::<String>(Consistency::Linearizable, sql, ()).await.unwrap().join(",")
}

async fn accepts(member: &Member, sql: &str) -> bool {
    member.app().sql(sql).await.is_ok()
}

#[tokio::test]
async fn an_export_gets_the_definitions_of_the_migrations_and_keeps_its_own_objects() {
    let cluster = Cluster::start(1, |builder| builder.schema([ACCOUNTS, MAILS])).await;
    let member = cluster.member(0);
    let own = "CREATE TABLE notes (id INTEGER PRIMARY KEY AUTOINCREMENT, mail); CREATE INDEX roles ON accounts (role);
        CREATE VIEW everyone AS SELECT mail FROM accounts; CREATE INDEX mails ON accounts (mail);
        CREATE TRIGGER noted AFTER INSERT ON accounts BEGIN INSERT INTO notes (mail) VALUES (new.mail); END;
        INSERT INTO sqlite_sequence VALUES ('Accounts', 40); VACUUM;";
    let report = restore(member, &format!("{EXPORT}{own}"), |_| ()).await.unwrap();
    assert_eq!((report.schema_version, report.warnings), (Some(2), Vec::new()));
    assert_eq!(text(member, "SELECT rowid || name FROM teams").await, "7red");
    assert_eq!(text(member, "SELECT typeof(id) || id || mail || role FROM accounts").await, "integer5a@bx");
    assert_eq!(text(member, "SELECT mail FROM audit UNION ALL SELECT mail FROM notes").await, "");
    assert_eq!(text(member, "SELECT name FROM pragma_index_list('accounts') ORDER BY 1").await, "mails,roles");
    for values in ["('a@b')", "('no mail')", "(NULL)"] {
        assert!(!accepts(member, &format!("INSERT INTO accounts (mail) VALUES {values}")).await, "{values}");
    }
    assert!(accepts(member, "INSERT INTO accounts (mail) VALUES ('c@d'); DELETE FROM teams").await);
    assert_eq!(text(member, "SELECT id || role FROM accounts").await, "41guest");
    let mails = "SELECT mail FROM audit UNION ALL SELECT mail FROM notes UNION ALL SELECT mail FROM everyone";
    assert_eq!(text(member, mails).await, "c@d,c@d,c@d");
}

#[tokio::test]
async fn a_file_that_does_not_fit_changes_nothing_and_can_keep_its_definitions() {
    let cluster = Cluster::start(1, |builder| builder.schema([ACCOUNTS])).await;
    let member = cluster.member(0);
    for (addition, reason) in [
        ("INSERT INTO teams VALUES ('red')", "UNIQUE constraint failed: teams.name"),
        ("UPDATE accounts SET mail = 'none'", "CHECK constraint failed"),
        ("UPDATE accounts SET team = 'blue'", "1 of the rows of table accounts violate its foreign key to teams"),
        ("ALTER TABLE accounts ADD phone", "the application has no column accounts.phone"),
    ] {
        let (script, before) = (format!("{EXPORT}{addition}"), member.client().sql_dump(false).await.unwrap().text);
        let error = restore(member, &script, |options| options.schema_version = Some(1)).await.unwrap_err();
        assert!(error.contains(reason) && error.contains("--accept-definitions"), "{error}");
        assert_eq!(member.client().sql_dump(false).await.unwrap().text, before);
        restore(member, &script, |options| options.accepts_definitions = true).await.unwrap();
        assert!(accepts(member, "INSERT INTO accounts (mail) VALUES (NULL)").await);
    }
}

#[tokio::test]
async fn after_a_function_the_cluster_supplies_the_definitions_of_its_own_version() {
    let function = || SchemaUpdate::named_function("mails", |tx| tx.execute_batch(MAILS));
    let schema = move || [ACCOUNTS.into(), function(), "UPDATE accounts SET role = 'y'".into()];
    let cluster = Cluster::start(1, move |builder| builder.schema(schema()).feed("teams", ["teams"])).await;
    let member = cluster.member(0);
    let error = restore(member, EXPORT, |options| options.schema_version = Some(2)).await.unwrap_err();
    assert!(error.contains("version 2 are unknown") && error.contains("--accept-definitions"), "{error}");
    for (version, role) in [(3, "x"), (1, "y")] {
        restore(member, EXPORT, |options| options.schema_version = Some(version)).await.unwrap();
        member.state().lazy_database().wait().await.unwrap();
        assert_eq!(text(member, "SELECT role FROM accounts").await, role);
        assert!(!accepts(member, "INSERT INTO accounts (mail) VALUES ('a@b')").await);
    }
}

#[tokio::test]
async fn full_text_tables_are_filled() {
    let posts = "CREATE TABLE posts (id INTEGER PRIMARY KEY, body TEXT);
        CREATE VIRTUAL TABLE search USING fts5(body, content=posts, content_rowid=id);
        INSERT INTO search (search, rank) VALUES ('secure-delete', 1);
        CREATE VIRTUAL TABLE words USING fts5vocab(search, row);
        CREATE VIRTUAL TABLE drafts USING fts5(body, tokenize=porter)";
    let cluster = Cluster::start(1, move |builder| builder.schema([posts])).await;
    let member = cluster.member(0);
    let export = "CREATE TABLE posts (id, body); INSERT INTO posts VALUES (8, 'tea');";
    assert!(restore(member, export, |_| ()).await.unwrap_err().contains("it lacks the table drafts"));
    for drafts in ["TABLE drafts (body)", "VIRTUAL TABLE drafts USING fts5(body)"] {
        let script = format!("{export} CREATE {drafts}; INSERT INTO drafts (rowid, body) VALUES (3, 'brewing')");
        assert_eq!(restore(member, &script, |_| ()).await.unwrap().warnings, [""; 0]);
        assert_eq!(number(member, "SELECT rowid FROM search('tea')").await, 8);
        assert_eq!(number(member, "SELECT rowid FROM drafts('brew')").await, 3);
        assert_eq!(number(member, "SELECT v FROM search_config WHERE k = 'secure-delete'").await, 1);
        assert_eq!(text(member, "SELECT term FROM words").await, "tea");
    }
}

#[tokio::test]
async fn a_dump_names_its_version_and_is_restored_unchanged() {
    let prices = format!("CREATE TABLE prices (amount INTEGER PRIMARY KEY); {}", feed_table("prices"));
    let schema = [prices, "UPDATE prices SET amount = amount * 100".to_owned()];
    let release = |count: usize| {
        let schema = schema[..count].to_vec();
        Cluster::start(1, move |builder| builder.schema(schema.clone()).feed("prices", ["prices"]))
    };
    let (old, new) = tokio::join!(release(1), release(2));
    for (source, version, amount) in [(new.member(0), 2, 5), (old.member(0), 1, 500)] {
        assert!(accepts(source, "ALTER TABLE prices ADD note; INSERT INTO prices VALUES (5, 'kept')").await);
        let dump = source.client().sql_dump(false).await.unwrap().text;
        assert_eq!(restore(new.member(0), &dump, |_| ()).await.unwrap().schema_version, Some(version));
        new.member(0).state().lazy_database().wait().await.unwrap();
        assert_eq!(number(new.member(0), "SELECT amount FROM prices WHERE note = 'kept'").await, amount);
    }
}

#[tokio::test]
async fn a_partial_dump_is_rejected() {
    let cluster = Cluster::start(1, |builder| builder).await;
    let member = cluster.member(0);
    assert!(accepts(member, "CREATE TABLE orders (item); CREATE TABLE payments (cents)").await);
    let rest = "CREATE TABLE orders (item);";
    let dump = format!("-- {} \"payments\"\n{rest}", microcluster_client::sql::PARTIAL_DUMP);
    let error = restore(member, &dump, |_| ()).await.unwrap_err();
    assert!(error.contains("lacks: \"payments\"") && error.contains("delete the first line"), "{error}");
    assert!(accepts(member, "SELECT * FROM payments").await);
    restore(member, rest, |_| ()).await.unwrap();
}

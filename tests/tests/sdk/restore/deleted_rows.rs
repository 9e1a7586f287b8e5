//! The handbook's way to a backup without deleted rows.

use microcluster::Builder;
use microcluster::testing::Cluster;

use super::application::{ITEMS, backup, bootstrap_from};
use super::{execute, number};

#[tokio::test(flavor = "multi_thread")]
async fn a_vacuumed_backup_has_no_deleted_rows_and_can_be_restored() {
    let describe = |builder: Builder| builder.schema([ITEMS]);
    let old = Cluster::start(1, describe).await;
    let member = old.member(0);
    execute(member, "INSERT INTO items VALUES ('kept'), ('the deleted secret'), ('kept too')").await;
    execute(member, "DELETE FROM items WHERE name GLOB '*secret'").await;
    let directory = tempfile::tempdir().unwrap();
    tar::Archive::new(flate2::read::GzDecoder::new(backup(member).await)).unpack(directory.path()).unwrap();
    let [whole, clean] = ["state.db", "clean.db"].map(|name| directory.path().join(name));
    rusqlite::Connection::open(&whole).unwrap().execute("VACUUM INTO ?1", [clean.to_str().unwrap()]).unwrap();
    let [whole, clean] = [whole, clean].map(|path| std::fs::read(path).unwrap());
    assert_eq!([&whole, &clean].map(|file| String::from_utf8_lossy(file).contains("deleted secret")), [true, false]);

    let mut new = Cluster::start(0, describe).await;
    let member = &*new.add_uninitialised().await;
    bootstrap_from(member, &clean, &[]).await;
    assert_eq!(number(member, "SELECT count(*) FROM items").await, 2);
}

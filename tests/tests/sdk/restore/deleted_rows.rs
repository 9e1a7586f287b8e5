//! A backup has no deleted rows.

use std::io::Read;

use microcluster::testing::Cluster;

use super::application::{ITEMS, backup};

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_has_no_deleted_updated_or_dropped_values() {
    let cluster = Cluster::start(2, |builder| builder.schema([ITEMS])).await;
    for sql in [
        "INSERT INTO items VALUES ('still here'), ('secret row'), ('secret value')",
        "INSERT INTO items VALUES (hex(zeroblob(9000)) || 'secret page')",
        "CREATE TABLE dropped AS SELECT 'secret table'",
        "UPDATE items SET name = 'a longer new value' WHERE name = 'secret value'",
        "DELETE FROM items WHERE name GLOB '*secret*'; DROP TABLE dropped",
    ] {
        cluster.member(0).app().sql(sql).await.unwrap();
    }
    for member in cluster.members() {
        let mut archive = Vec::new();
        flate2::read::GzDecoder::new(backup(member).await).read_to_end(&mut archive).unwrap();
        let archive = String::from_utf8_lossy(&archive);
        let values = ["still here", "secret row", "secret value", "secret page", "secret table"];
        assert_eq!(values.map(|value| archive.contains(value)), [true, false, false, false, false]);
    }
}

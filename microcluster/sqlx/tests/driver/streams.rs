//! Results that are larger than the memory budget.

use futures_util::TryStreamExt;
use microcluster::testing::Cluster;
use sqlx::Executor;

use crate::{SCHEMA, TIMEOUT, add};

/// 40 MB, whose last row depends on the table.
const LARGE: &str = "WITH n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n LIMIT 400)
    SELECT i, printf('%100000d', iif(i = 399, (SELECT count(*) FROM hosts), 0)) FROM n";

#[tokio::test]
async fn a_stream_needs_little_memory() {
    let cluster = Cluster::start(1, |builder| builder.schema([SCHEMA]).memory_budget(32 << 20)).await;
    let database = cluster.member(0).state().database().unwrap().with_timeout(TIMEOUT);
    let error = database.session().execute(LARGE, ()).await.map(drop).unwrap_err();
    assert!(error.to_string().contains("memory"), "{error}");

    let pool = sqlx::cluster::pool(database);
    let mut connection = pool.acquire().await.unwrap();
    for begin in ["", "BEGIN IMMEDIATE", "ROLLBACK; BEGIN"] {
        connection.execute(begin).await.unwrap();
        let (mut rows, mut count) = (sqlx::query_as::<_, (i64, String)>(LARGE).fetch(&mut *connection), 0);
        while let Some((index, text)) = rows.try_next().await.unwrap() {
            assert_eq!((index, text.len()), (count, 100_000));
            count += 1;
        }
        assert_eq!(count, 400);
    }

    // A deferred transaction also notices a change in the rows that were not in memory.
    add(&pool, "first").await.unwrap();
    let error = add(&mut *connection, "second").await.unwrap_err().into_database_error().unwrap();
    assert_eq!(error.code().as_deref(), Some("517"), "{error}");
}

//! Changes of `_sqlx_migrations`, which decides whether the members start.

use microcluster::axum::http::Method;
use microcluster::client::{Client, ServerTrust, SqlPermissions, UserRequest};
use microcluster::testing::Cluster;
use serde_json::json;
use sqlx::migrate::Migrator;

use crate::{count, pool_of};

static MIGRATOR: Migrator = sqlx::migrate!("tests/migrations");

#[tokio::test]
async fn neither_an_undo_nor_a_wildcard_grant_changes_it() {
    let cluster = Cluster::start(1, |builder| builder.schema(sqlx::cluster::schema(&MIGRATOR))).await;
    let (member, pool) = (cluster.member(0), pool_of(&cluster, 0));
    let error = MIGRATOR.undo(&pool, 1).await.unwrap_err().to_string();
    assert!(error.contains("add a migration that reverts"), "{error}");

    let mut request = UserRequest::token("ann".parse().unwrap());
    request.groups = vec!["support".parse().unwrap()];
    let token = member.client().add_user(&request).await.unwrap();
    let trust = ServerTrust::pinned_pem(&member.state().cluster_certificate().unwrap()).unwrap();
    let user = Client::tls(member.address(), None, &trust).unwrap().bearer(token);
    let status = async |sql: &str| {
        let response = user.query_raw(Method::POST, "/core/internal/sql", json!({"query": sql}).to_string()).await;
        response.unwrap().status().as_u16()
    };
    let (all, update) = (|| ["*".parse().unwrap()], "UPDATE _SQLX_migrations SET checksum = x'00'");
    for grant in [SqlPermissions::default().write(all()), SqlPermissions::default().schema(all())] {
        member.client().grant_sql("support", &grant).await.unwrap();
        for sql in [update, "DELETE FROM _sqlx_migrations", "DROP TABLE _sqlx_migrations"] {
            assert_eq!(status(sql).await, 403, "{sql}");
        }
        assert_eq!([status("SELECT * FROM _sqlx_migrations").await, status("DELETE FROM hosts").await], [200; 2]);
    }
    assert_eq!(count(&pool, "_sqlx_migrations WHERE length(checksum) > 1").await, 3);

    let named = SqlPermissions::default().write(["_sqlx_migrations".parse().unwrap()]);
    member.client().grant_sql("support", &named).await.unwrap();
    assert_eq!(status("UPDATE _sqlx_migrations SET description = ''").await, 200);
}

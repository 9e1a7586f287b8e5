//! An open request stops using the database once the application's own check no longer admits its caller.

use std::sync::Arc;

use http::Method;
use microcluster::db::Consistency::Linearizable;
use microcluster::testing::Cluster;
use microcluster::{Access, Builder, Endpoint, Error, Json, Path, Resources, Result, Server, State, User, action};
use microcluster_client::Secret;
use tokio::sync::Barrier;

use super::client;

const SCHEMA: &str = "CREATE TABLE keys (key); CREATE VIEW valid_keys AS SELECT key FROM keys;
    CREATE TABLE secrets (value); CREATE TABLE visits (a); INSERT INTO secrets VALUES ('old')";

/// Runs the steps in the path. At `wait`, the test makes its change.
async fn steps(state: State, Path(steps): Path<String>) -> Result<Json<Option<String>>> {
    let (db, barrier, mut secret) = (state.database()?, state.shared::<Barrier>().unwrap(), None);
    for step in steps.split(',') {
        match step {
            "read" => secret = db.query_row_as(Linearizable, "SELECT value FROM secrets", ()).await?,
            "visit" => drop(db.execute("INSERT INTO visits VALUES (1)", ()).await?),
            "write" => drop(db.execute("UPDATE secrets SET value = 'forged'", ()).await?),
            "transact" => drop(db.local_transaction(|tx| tx.execute("UPDATE secrets SET value = 'forged'", ())).await?),
            "leave" => drop(db.execute("DELETE FROM keys", ()).await?),
            "leave_in_transaction" => {
                let tx = db.begin().await?;
                tx.execute("DELETE FROM keys", ()).await?;
                tx.commit().await?;
            }
            _ => {
                barrier.wait().await;
                barrier.wait().await;
            }
        }
    }
    Ok(Json(secret))
}

async fn has_key(state: &State) -> Result<bool> {
    let sql = "SELECT 1 FROM valid_keys WHERE key = 'k'";
    Ok(state.database()?.query_row_as::<bool>(Linearizable, sql, ()).await?.is_some())
}

fn application(builder: Builder, has_authenticator: bool) -> Builder {
    let check = Access::check(|state, _| async move {
        if has_key(&state).await? { Ok(()) } else { Err(Error::forbidden("the key is unknown")) }
    });
    let access = if has_authenticator { Access::User } else { check };
    let resources = Resources::at("1.0").endpoint(Endpoint::new("{steps}").post(action(steps).access(access)));
    let builder = builder.schema([SCHEMA]).server("app", Server::core_api().resources(resources));
    if !has_authenticator {
        return builder;
    }
    builder.authenticate(|state, _, _| async move { Ok(has_key(&state).await?.then(|| User::external("ann", []))) })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_key_neither_reads_the_next_secret_nor_writes() {
    const REVOKE: &str = "DELETE FROM keys; UPDATE secrets SET value = 'new'";
    const ADD_KEY: &str = "INSERT INTO keys VALUES ('other'); UPDATE secrets SET value = 'new'";
    for has_authenticator in [true, false] {
        let barrier = Arc::new(Barrier::new(2));
        let shared = Arc::clone(&barrier);
        let cluster =
            Cluster::start(1, move |builder| application(builder.shared(Arc::clone(&shared)), has_authenticator)).await;
        let (db, client) =
            (cluster.member(0).state().database().unwrap(), client(cluster.member(0), &Secret::from("k")));
        let app = cluster.member(0).app();
        for (steps, change, expected) in [
            ("read,wait,read", REVOKE, Err(403)),
            ("visit,read,wait,read", REVOKE, Err(403)),
            ("wait,write", REVOKE, Err(403)),
            ("wait,transact", REVOKE, Err(403)),
            ("read,wait,read", ADD_KEY, Ok("new")),
            // A request may remove its own access.
            ("wait,leave,visit,read", ADD_KEY, Ok("new")),
            ("wait,leave_in_transaction,visit,read", ADD_KEY, Ok("new")),
        ] {
            app.sql("INSERT INTO keys VALUES ('k'); UPDATE secrets SET value = 'old'").await.unwrap();
            let path = format!("/1.0/{steps}");
            let (response, ()) = tokio::join!(client.query::<String>(Method::POST, &path, ()), async {
                barrier.wait().await;
                app.sql(change).await.unwrap();
                barrier.wait().await;
            });
            let response = response.map_err(|error| error.code().unwrap());
            assert_eq!(response, expected.map(str::to_owned), "{steps}");
            let stored = db.query_row_as::<String>(Linearizable, "SELECT value FROM secrets", ()).await.unwrap();
            assert_eq!(stored.as_deref(), Some("new"), "{steps}");
        }
    }
}

//! Following the pages of a list returns each row once, or an error.

use microcluster::axum::{Router, routing};
use microcluster::db::Consistency;
use microcluster::testing::Cluster;
use microcluster::{Endpoint, Json, List, Page, Path, Query, Resources, Result, State, service};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{assert_fails, get, serve};

const TABLE: &str = "
    CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT, weight REAL, mixed, zone TEXT COLLATE NOCASE, rack INTEGER);
    INSERT INTO t VALUES (1, '10', 0.1, NULL, 'a', 1), (2, '9', 1e300, 9, 'A', NULL), (3, 'a&b', -9e999, 10.5, NULL, 2),
        (10, '', 9e999, '7', NULL, NULL), (11, NULL, 1234567890123456768.0, 'x', 'b', 1), (12, 'ü', 2, x'00', 'B', 2),
        (20, '007', 0.1 + 0.2, x'ff', 'a', 3)";
const ROWS: &str =
    "SELECT *, max(id) AS computed, CAST(id + 1 AS INTEGER) AS converted, name || '' AS label FROM t GROUP BY id";

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Item {
    id: i64,
}

#[derive(Deserialize)]
struct HiddenFilter {
    #[serde(rename = "zone")]
    _zone: Option<String>,
}

async fn items_list(
    state: State,
    Path((key, order)): Path<(String, String)>,
    _: Query<HiddenFilter>,
    list: List,
) -> Result<Json<Page<Item>>> {
    let list = if order == "DESC" { list.descending() } else { list };
    list.page_with(&state, &format!("{ROWS} HAVING id > ?1"), [0], &key).await
}

async fn start() -> Cluster {
    let cluster = serve(|| {
        let router = Router::new().nest("/nested", Router::new().route("/{key}/{order}", routing::get(items_list)));
        Resources::at("").endpoint(Endpoint::new("by/{key}/{order}").get(items_list)).mount("mounted", service(router))
    })
    .await;
    cluster.member(0).state().database().unwrap().execute_batch(TABLE).await.unwrap();
    cluster
}

#[tokio::test]
async fn pages_have_each_row_once_for_every_kind_of_key() {
    let cluster = start().await;
    let (client, database) = (cluster.member(0).client(), cluster.member(0).state().database().unwrap());
    for key in ["ID", "name", "weight", "mixed", "computed", "converted", "label", "zone,rack", "rack,zone,mixed"] {
        for order in ["ASC", "DESC"] {
            let sql = format!("SELECT id FROM ({ROWS}) ORDER BY {} {order}", key.replace(',', &format!(" {order},")));
            let expected: Vec<Item> = database.query_as(Consistency::Linearizable, &sql, ()).await.unwrap();
            for (prefix, limit) in [("by", 1), ("mounted/nested", 3)] {
                let path = format!("/{prefix}/{key}/{order}?limit={limit}");
                assert_eq!(client.list::<Item>(&path).await.expect(&path), expected, "{path}");
            }
        }
    }
    let filtered: Vec<Item> = client.list("/by/zone,%20rack/ASC?limit=1&zone=a").await.unwrap();
    assert_eq!(filtered, [2, 1, 20].map(|id| Item { id }));
}

#[tokio::test]
async fn only_keys_that_text_cannot_express_get_the_new_cursor() {
    let cluster = start().await;
    for (key, cursor) in [
        ("id", "after=3"),
        ("converted", "after=4"),
        ("name", "after=007"),
        ("label", "after=007"),
        ("weight", "after=0.30000000000000004"),
        ("computed", "after-key=iAAAAAAAAAAM"),
        ("zone,rack", "after-key=tQQ.n"),
    ] {
        let path = format!("/by/{key}/ASC?limit=3");
        assert_eq!(get(&cluster, &path).await.unwrap()["next"], format!("{path}&{cursor}"));
    }
    // As a person or 0.1.14 writes it.
    assert_eq!(get(&cluster, "/by/computed/ASC?after=3").await.unwrap()["items"][0]["id"], 10);
}

#[tokio::test]
async fn a_key_or_a_cursor_that_would_lose_rows_is_an_error() {
    let cluster = start().await;
    // The equal keys are NULLs, numbers, and texts that differ in case.
    for path in ["/by/rack/ASC?limit=1", "/by/rack/ASC?limit=3", "/by/zone/DESC?limit=1"] {
        assert_fails(&cluster, path, 500, "is not unique").await;
    }
    assert_eq!(cluster.member(0).client().list::<Item>("/by/rack/ASC?limit=2").await.unwrap().len(), 7);
    assert_fails(&cluster, "/by/id,missing/ASC", 500, "is not among its columns").await;
    for cursor in ["after=a", "after-key=", "after-key=n", "after-key=n.n.n", "after-key=n.iAA", "after-key=%C3%BC.n"] {
        assert_fails(&cluster, &format!("/by/zone,rack/ASC?{cursor}"), 400, "follow `next`").await;
    }
}

#[derive(Serialize, Deserialize)]
struct Skipping {
    id: i64,
    #[serde(skip_serializing, rename = "name")]
    _name: Option<String>,
    #[serde(skip_serializing_if = "is_usual")]
    rack: Option<i64>,
}

#[derive(Serialize, Deserialize)]
struct Flattened {
    #[serde(flatten)]
    item: Item,
}

#[allow(clippy::ref_option, reason = "serde passes a reference")]
fn is_usual(rack: &Option<i64>) -> bool {
    matches!(rack, None | Some(1))
}

fn list_of<T: Serialize + DeserializeOwned + Send + 'static>(path: &str, select: &'static str) -> Endpoint {
    Endpoint::new(path).get(move |state: State, list: List| async move { list.page::<T>(&state, select, "id").await })
}

#[tokio::test]
async fn a_double_quoted_word_must_name_a_column() {
    let cluster = serve(|| {
        Resources::at("1.0")
            .endpoint(list_of::<Item>("right", r#"SELECT "id" FROM t WHERE "name" = '9'"#))
            .endpoint(list_of::<Item>("wrong", r#"SELECT "id" FROM t WHERE "nmae" <> '9'"#))
    })
    .await;
    cluster.member(0).state().database().unwrap().execute_batch(TABLE).await.unwrap();
    for _ in 0..2 {
        assert_eq!(cluster.member(0).client().list::<Item>("/1.0/right").await.unwrap(), [Item { id: 2 }]);
        assert_eq!(get(&cluster, "/1.0/wrong").await.unwrap_err().code(), Some(500));
    }
}

#[tokio::test]
async fn only_the_columns_that_the_items_show_are_filters() {
    const SELECT: &str = "SELECT id, name, rack FROM t";
    let cluster = serve(|| {
        Resources::at("1.0")
            .endpoint(list_of::<Item>("plain", SELECT))
            .endpoint(list_of::<Skipping>("skipping", SELECT))
            .endpoint(list_of::<Flattened>("flattened", SELECT))
            .endpoint(list_of::<(i64, Option<String>)>("targets", "SELECT id, name AS target FROM t"))
    })
    .await;
    cluster.member(0).state().database().unwrap().execute_batch(TABLE).await.unwrap();
    let count = async |path: &str| get(&cluster, path).await.expect(path)["items"].as_array().unwrap().len();
    for list in ["plain", "skipping", "flattened"] {
        for value in ["007", "wrong"] {
            assert_fails(&cluster, &format!("/1.0/{list}?name={value}"), 400, "no filter \"name\"; it has id").await;
        }
        assert_eq!((count(&format!("/1.0/{list}?id=2")).await, count(&format!("/1.0/{list}?id=4")).await), (1, 0));
    }
    assert_eq!((count("/1.0/skipping?rack=1").await, count("/1.0/skipping?rack=9").await), (2, 0));
    assert_eq!(count("/1.0/targets").await, 7);
    assert_fails(&cluster, "/1.0/targets?target=n1", 400, "does not filter this list").await;
}

#[tokio::test]
async fn an_order_that_the_pages_would_not_have_is_an_error() {
    let cluster = serve(|| {
        Resources::at("1.0")
            .endpoint(list_of::<Item>("same", "SELECT id FROM t ORDER BY id"))
            .endpoint(list_of::<Item>("other", "SELECT id FROM t ORDER BY name"))
    })
    .await;
    cluster.member(0).state().database().unwrap().execute_batch(TABLE).await.unwrap();
    assert_eq!(cluster.member(0).client().list::<Item>("/1.0/same?limit=2").await.unwrap().len(), 7);
    assert_fails(&cluster, "/1.0/other", 500, "another ORDER BY").await;
}

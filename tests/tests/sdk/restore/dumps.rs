//! No dump has the secrets that a backup has.

use http::Method;
use http_body_util::BodyExt;
use microcluster::Module;
use microcluster::testing::Cluster;

use super::application::ITEMS;

#[tokio::test]
async fn no_dump_has_keys_tokens_credentials_or_feeds() {
    let shop = || Module::new("shop").schema(["CREATE TABLE shop_keys (name TEXT)"]).credential_table("shop_keys");
    let cluster = Cluster::start(1, move |builder| builder.schema([ITEMS]).module(shop()).feed("all", ["items"])).await;
    let member = cluster.member(0);
    member.app().sql("INSERT INTO items VALUES ('secret'); DELETE FROM items").await.unwrap();
    member.app().sql("INSERT INTO items VALUES ('tea'); INSERT INTO shop_keys VALUES ('secret')").await.unwrap();
    let mut dumps = vec![member.state().database().unwrap().dump(false).await.unwrap()];
    for path in ["/core/internal/sql", "/core/internal/sql?stream=1", "/core/control/sql"] {
        let response = member.client().query_raw(Method::GET, path, "").await.unwrap();
        dumps.push(String::from_utf8(response.collect().await.unwrap().to_bytes().into()).unwrap());
    }
    for dump in dumps {
        assert!(dump.contains("'tea'") && dump.contains("CREATE TABLE shop_keys"), "{dump}");
        assert!(["PRIVATE KEY", "core_", "secret", "feed_"].iter().all(|part| !dump.contains(part)), "{dump}");
    }
    assert!(member.client().sql_dump(true).await.unwrap().text.contains("core_cluster_members"));
}

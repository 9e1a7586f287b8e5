//! Tests the application on in-process members.
#![allow(clippy::unwrap_used)]

mod program;

use std::collections::BTreeMap;

use extended::Extended;
use microcluster::axum::http::Method;
use microcluster::client::{Client, ServerConfig, ServerTrust};
use microcluster::testing::{Cluster, address_free};

async fn send(client: &Client, message: &str) -> String {
    let body = Extended { sender: "127.0.0.1:1".parse().unwrap(), message: message.into() };
    client.query(Method::POST, "/1.0/extended", body).await.unwrap()
}

#[tokio::test]
async fn a_message_reaches_every_other_member_once() {
    let mut cluster = Cluster::start(3, extended::product).await;
    let (one, two, three) = (cluster.member(0), cluster.member(1), cluster.member(2));
    let line = |receiver: &microcluster::testing::Member| {
        format!(
            "cluster member at address \"{}\" received message \"hello\" from cluster member at address \"{}\"\n",
            receiver.address(),
            one.address()
        )
    };
    assert_eq!(send(&one.client(), "hello").await, line(two) + &line(three));
    let insert = "INSERT INTO extended_table (key, value) VALUES ('k', 'v') RETURNING id";
    one.app().sql(insert).await.unwrap();
    let extensions = two.client().status().await.unwrap().extensions;
    for extension in ["custom_extension_a_0", "custom_extension_a_1"] {
        assert!(extensions.iter().any(|own| own == extension), "{extensions:?}");
        assert!(two.state().has_extension(extension));
    }

    let expected = line(two);
    cluster.member_mut(2).kill();
    let one = cluster.member(0);
    let response = send(&one.client(), "hello").await;
    assert!(response.starts_with(&expected) && response.contains("n3 did not answer"), "{response}");
}

#[tokio::test]
async fn a_single_member_sends_no_message() {
    let cluster = Cluster::start(1, extended::product).await;
    let one = cluster.member(0);
    assert_eq!(send(&one.client(), "hello").await, "");
    let wrong =
        one.client().query::<String>(Method::POST, "/1.0/extended", body_with_wrong_sender()).await.unwrap_err();
    assert!(wrong.code() == Some(400) && wrong.to_string().contains("sender"), "{wrong}");
}

#[tokio::test]
async fn each_server_presents_its_kind_of_certificate() {
    let cluster = Cluster::start(1, extended::product).await;
    let member = cluster.member(0);
    let (public, metrics) = (address_free(), address_free());
    let servers = [("public", public), ("metrics", metrics)];
    let servers = servers.map(|(name, address)| (name.parse().unwrap(), ServerConfig { address }));
    member.client().set_daemon_servers(&servers.into()).await.unwrap();
    let client = |address, file| {
        let certificate = std::fs::read_to_string(member.dir().join(file)).unwrap();
        Client::tls(address, None, &ServerTrust::pinned_pem(&certificate).unwrap()).unwrap()
    };
    assert_eq!(client(public, "cluster.crt").query::<String>(Method::GET, "/1.0/name", ()).await.unwrap(), "n1");
    let scrape = client(metrics, "certificates/metrics.crt").query_raw(Method::GET, "/metrics", "").await.unwrap();
    assert_eq!(scrape.status(), 200);
    assert!(client(metrics, "cluster.crt").query_raw(Method::GET, "/metrics", "").await.is_err());
}

#[tokio::test]
async fn a_setting_is_in_every_file_when_the_request_returns() {
    let cluster = Cluster::start(2, extended::product).await;
    let results: BTreeMap<String, String> =
        cluster.member(1).client().query(Method::PUT, "/1.0/settings/colour", "blue").await.unwrap();
    for member in cluster.members() {
        assert_eq!(results[member.name().as_str()], "applied");
        assert_eq!(std::fs::read_to_string(member.dir().join("extended.conf")).unwrap(), "\"colour\" = \"blue\"\n");
    }
}

#[tokio::test]
async fn a_repeated_request_takes_effect_once() {
    let cluster = Cluster::start(1, extended::product).await;
    let client = cluster.member(0).client().timeout(std::time::Duration::from_secs(1));
    assert_eq!(client.once().query::<Vec<String>>(Method::POST, "/1.0/restart-all", ()).await.unwrap(), ["n1"]);
    assert_eq!(std::fs::read_to_string(cluster.member(0).dir().join("restarts.log")).unwrap(), "restarting\n");
    for (key, serial) in [("a", 1), ("b", 2), ("a", 1)] {
        assert_eq!(client.once().key(key).query::<i64>(Method::POST, "/1.0/serial", ()).await.unwrap(), serial);
    }
}

fn body_with_wrong_sender() -> BTreeMap<&'static str, &'static str> {
    [("sender", "nowhere"), ("message", "hello")].into()
}

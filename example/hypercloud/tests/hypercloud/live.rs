//! The namespace watch over WebSocket.

use microcluster::client::{Client, Message};
use microcluster::testing::Member;
use serde_json::{Value, json};

use crate::tenants::{bind, get, label, with_tenants};

/// The next frame, or `None` if the connection ends without a close frame.
async fn next(socket: &mut microcluster::client::WebSocket) -> Option<(String, String)> {
    loop {
        match socket.next().await {
            Some(Ok(Message::Text(text))) => {
                let frame: Value = serde_json::from_str(&text).unwrap();
                let text = |pointer: &str| frame.pointer(pointer).unwrap().as_str().unwrap().to_owned();
                return Some((text("/type"), text("/object/metadata/name")));
            }
            Some(Ok(Message::Ping(_) | Message::Pong(_))) => {}
            Some(Err(_)) => return None,
            other => panic!("{other:?}"),
        }
    }
}

async fn watch(client: &Client, query: &str, version: &str) -> microcluster::client::WebSocket {
    let path = format!("/websocket/namespace?{query}&watch=true&resourceVersion={version}");
    client.websocket(&path).await.unwrap()
}

async fn version(member: &Member) -> String {
    let list = get(&member.client(), "/namespace?userId=root").await;
    list["metadata"]["resourceVersion"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn the_console_sees_the_changes_that_a_person_may_see() {
    let mut cluster = with_tenants().await;
    let member = cluster.member(0);
    let client = member.client();
    let start = version(member).await;
    let mut root = watch(&client, "userId=root", &start).await;
    let mut alice = watch(&client, "userId=alice", &start).await;
    let mut trials = watch(&client, "userId=root&labelSelector=trial%3Dt", &start).await;
    label(member, "team-dev", json!({"colour": "red"})).await;
    label(member, "bob-trial", json!({"trial": null})).await;
    label(member, "alice-trial", json!({"colour": "red"})).await;
    let frame = |change: &str, name: &str| Some((change.to_owned(), name.to_owned()));
    for name in ["team-dev", "bob-trial", "alice-trial"] {
        assert_eq!(next(&mut root).await, frame("MODIFIED", name));
    }
    assert_eq!(next(&mut alice).await, frame("MODIFIED", "alice-trial"));
    assert_eq!(next(&mut trials).await, frame("DELETED", "bob-trial"));
    assert_eq!(next(&mut trials).await, frame("MODIFIED", "alice-trial"));

    // A client that comes back gets what it has missed.
    let mut again = watch(&client, "userId=root", &start).await;
    assert_eq!(next(&mut again).await, frame("MODIFIED", "team-dev"));
    assert!(client.websocket("/websocket/namespace?watch=true").await.is_err());

    // With other permissions the client has to list again, also if it was away meanwhile.
    let before = version(member).await;
    bind(member, Some("team-dev"), "User", "alice", "see").await;
    assert_eq!(next(&mut alice).await, None);
    assert_eq!(next(&mut watch(&client, "userId=alice", &before).await).await, None);

    // The history does not reach back to the version any more.
    let sql = "DELETE FROM apiserver_changes WHERE version < (SELECT max(version) FROM apiserver_changes)";
    member.state().database().unwrap().execute(sql, ()).await.unwrap();
    cluster.member_mut(0).stop().await;
    cluster.member_mut(0).start().await;
    assert_eq!(next(&mut watch(&client, "userId=root", &start).await).await, None);
}

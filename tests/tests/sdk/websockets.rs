//! An application's WebSockets: over the control socket, over TLS, to another member, and during shutdown.

use std::assert_matches;
use std::time::{Duration, Instant};

use cluster_tests::Fixtures;
use microcluster::axum::extract::ws;
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster::{
    Access, Builder, Endpoint, Error, Notification, Resources, Response, Server, State, WebSocketUpgrade, action,
};
use microcluster_client::{Client, Error as ClientError, Message};

/// Sends the name of this member, then echoes each message.
async fn echo(state: State, Notification(passed_on): Notification, upgrade: WebSocketUpgrade) -> Response {
    upgrade.on_upgrade(move |mut socket| async move {
        let name = state.name().map(|name| name.to_string()).unwrap_or_default();
        let greeting = format!("{name} {passed_on}");
        if socket.send(ws::Message::text(greeting)).await.is_err() {
            return;
        }
        while let Some(Ok(message)) = socket.recv().await {
            if socket.send(message).await.is_err() {
                return;
            }
        }
    })
}

/// Responds to each message with its length. Rejects messages of more than 100 bytes.
async fn bounded(upgrade: WebSocketUpgrade) -> Response {
    upgrade.message_limit(100).on_upgrade(|mut socket| async move {
        while let Some(Ok(message)) = socket.recv().await {
            let length = message.into_data().len().to_string();
            if socket.send(ws::Message::text(length)).await.is_err() {
                return;
            }
        }
    })
}

/// Ends in the way that the first message names.
async fn ends(upgrade: WebSocketUpgrade) -> Response {
    upgrade.try_on_upgrade(|mut socket| async move {
        match socket.recv().await {
            Some(Ok(ws::Message::Text(text))) if text == "fail" => Err(Error::internal("as it was asked to")),
            Some(Ok(ws::Message::Text(text))) if text == "panic" => panic!("as it was asked to"),
            Some(Ok(ws::Message::Text(text))) if text == "close" => {
                let frame = ws::CloseFrame { code: 4000, reason: "its own".into() };
                socket.send(ws::Message::Close(Some(frame))).await.map_err(|e| Error::internal(e.to_string()))
            }
            _ => Ok(()),
        }
    })
}

/// Waits for the close frame and returns its code and reason.
async fn closed(socket: &mut microcluster_client::WebSocket) -> (u16, String) {
    let last = tokio::time::timeout(Duration::from_secs(20), socket.next()).await.expect("the websocket ends");
    let Some(Ok(Message::Close(Some(frame)))) = last else { panic!("no close frame: {last:?}") };
    (frame.code.into(), frame.reason.to_string())
}

fn resources() -> Resources {
    Resources::at("1.0")
        .endpoint(Endpoint::new("ends").get(action(ends).proxy_target()))
        .endpoint(Endpoint::new("echo").get(action(echo).proxy_target()))
        .endpoint(Endpoint::new("bounded").get(bounded))
}

fn product(builder: Builder) -> Builder {
    builder.server("echo", Server::core_api().serve_unix().resources(resources()))
}

async fn exchange(client: &Client) -> String {
    let mut socket = client.websocket("/1.0/echo").await.unwrap();
    let Message::Text(greeting) = socket.next().await.unwrap().unwrap() else { panic!("no text") };
    for text in ["one", "two"] {
        socket.send(Message::text(text)).await.unwrap();
        assert_eq!(socket.next().await.unwrap().unwrap(), Message::text(text));
    }
    socket.close().await.unwrap();
    greeting.to_string()
}

#[tokio::test]
async fn websockets_work_over_the_socket_over_tls_and_to_another_member() {
    let cluster = Cluster::start(2, product).await;
    let (one, two) = (cluster.member(0), cluster.member(1));
    assert_eq!(exchange(&one.client()).await, "n1 false");
    assert_eq!(exchange(&one.app().remote_client(two.address()).unwrap()).await, "n2 false");
    assert_eq!(
        exchange(&one.client().on_member(two.name().clone())).await,
        "n2 false",
        "a forwarded websocket was marked as a fan-out"
    );
}

/// When a member is removed, its websockets end, both to the member that it asked and on the way to another member.
#[tokio::test]
async fn the_websockets_of_a_removed_member_are_closed() {
    let cluster = Cluster::start(3, product).await;
    let [one, two, three] = [0, 1, 2].map(|index| cluster.member(index));
    let removed = three.app().remote_client(one.address()).unwrap();
    let stays = two.app().remote_client(one.address()).unwrap();
    let mut ended = Vec::new();
    for client in [removed.clone(), removed.on_member(two.name().clone())] {
        let mut socket = client.websocket("/1.0/echo").await.unwrap();
        socket.next().await.unwrap().unwrap();
        ended.push(socket);
    }
    let mut open = Vec::new();
    for client in [stays.clone(), stays.on_member(two.name().clone()), one.client()] {
        let mut socket = client.websocket("/1.0/echo").await.unwrap();
        socket.next().await.unwrap().unwrap();
        open.push(socket);
    }
    one.app().remove_member(three.name(), false).await.unwrap();
    for mut socket in ended {
        assert_eq!(closed(&mut socket).await.0, 1008);
    }
    for mut socket in open {
        socket.send(Message::text("still here")).await.unwrap();
        assert_eq!(socket.next().await.unwrap().unwrap(), Message::text("still here"));
    }
}

#[tokio::test]
async fn a_rejected_websocket_names_the_reason() {
    let cluster = Cluster::start(1, product).await;
    let client = cluster.member(0).client();
    let missing = client.websocket("/1.0/nothing").await.unwrap_err();
    assert!(
        matches!(&missing, ClientError::Status { code: 404, message, .. } if message.contains("/1.0/nothing")),
        "{missing:?}"
    );
    let plain = client.query::<()>(http::Method::GET, "/1.0/echo", ()).await.unwrap_err();
    assert_matches!(plain.code(), Some(400..=426), "{plain:?}");
}

#[tokio::test]
async fn a_message_over_the_limit_ends_the_websocket() {
    let cluster = Cluster::start(1, product).await;
    let mut socket = cluster.member(0).client().websocket("/1.0/bounded").await.unwrap();
    socket.send(Message::text("x".repeat(100))).await.unwrap();
    assert_eq!(socket.next().await.unwrap().unwrap(), Message::text("100"));
    socket.send(Message::text("x".repeat(101))).await.unwrap();
    let next = tokio::time::timeout(Duration::from_secs(30), socket.next()).await.expect("the websocket ends");
    assert_matches!(next, None | Some(Err(_) | Ok(Message::Close(_))));
}

#[tokio::test]
async fn a_server_that_moves_closes_its_websockets() {
    let (before, after) = (address_free(), address_free());
    let echo = || Resources::at("1.0").endpoint(Endpoint::new("echo").get(action(echo).access(Access::Open)));
    let cluster =
        Cluster::start(1, move |builder| builder.server("chat", Server::listen(before.to_string()).resources(echo())))
            .await;
    let member = cluster.member(0);
    let pinned = member.trust();
    let client = |address| Client::tls(address, None, &pinned).unwrap();
    let mut socket = client(before).websocket("/1.0/echo").await.unwrap();
    socket.next().await.unwrap().unwrap();
    member.app().update_servers([("chat".parse().unwrap(), after)]).await.unwrap();
    assert_eq!(closed(&mut socket).await.0, 1001);
    let moved =
        eventually("the server is at its new address", async || client(after).websocket("/1.0/echo").await).await;
    moved.close().await.unwrap();
}

/// The handler may return, fail, panic or close by itself, on this member and on another one.
#[tokio::test]
async fn a_websocket_ends_with_a_close_frame() {
    let cluster = Cluster::start(2, product).await;
    let (one, two) = (cluster.member(0), cluster.member(1));
    let remote = one.app().remote_client(two.address()).unwrap();
    for client in [one.client(), remote, one.client().on_member(two.name().clone())] {
        for (message, code) in [("end", 1000), ("fail", 1011), ("panic", 1011), ("close", 4000)] {
            let mut socket = client.websocket("/1.0/ends").await.unwrap();
            socket.send(Message::text(message)).await.unwrap();
            assert_eq!(closed(&mut socket).await.0, code, "{message} from {:?}", client.server());
            assert!(socket.next().await.is_none(), "the connection is closed after {message}");
        }
    }
}

/// Covers websockets over the control socket, over TLS, and to another member in both directions.
#[tokio::test]
async fn a_stop_ends_open_websockets_immediately() {
    let mut cluster = Cluster::start(2, product).await;
    let (one, two) = (cluster.member(0), cluster.member(1));
    let mut open = Vec::new();
    for client in [
        one.client(),
        two.app().remote_client(one.address()).unwrap(),
        one.client().on_member(two.name().clone()),
        two.client().on_member(one.name().clone()),
    ] {
        let mut socket = client.websocket("/1.0/echo").await.unwrap();
        socket.next().await.unwrap().unwrap();
        open.push(socket);
    }
    let begun = Instant::now();
    let ends = async {
        for socket in &mut open {
            let (code, reason) = closed(socket).await;
            assert_eq!(code, 1001, "{reason}");
        }
    };
    tokio::join!(cluster.member_mut(0).stop(), ends);
    assert!(begun.elapsed() < Duration::from_secs(4), "the stop waited for the drain timeout: {:?}", begun.elapsed());
}

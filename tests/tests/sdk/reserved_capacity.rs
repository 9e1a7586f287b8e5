//! The capacity that a busy member reserves for other clients, health checks and `status`.

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use cluster_tests::DEADLINE;
use http::Method;
use microcluster::testing::{Cluster, Member, address_free};
use microcluster::{Access, Endpoint, MemoryReservation, Path, Resources, Result, Server, State};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::sdk::idle::next_logged_round;

/// One client's share of it is 14 MiB.
const BUDGET: u64 = 32 << 20;

type Reservations = Arc<Mutex<Vec<MemoryReservation>>>;

#[tokio::test]
async fn unauthenticated_connections_are_one_client_for_each_ip_address() {
    let held = Reservations::default();
    let reserve = move || async move {
        let mut memory = MemoryReservation::new();
        memory.grow(8 << 20).map(|()| held.lock().unwrap().push(memory))
    };
    let cluster = start(move || Endpoint::new("reserve").get(reserve.clone())).await;
    for (host, expected) in [(1, 200), (1, 429), (2, 200)] {
        assert_eq!(status_from(host, cluster.member(0), "/1.0/reserve").await, expected, "from 127.0.0.{host}");
    }
}

#[tokio::test]
async fn health_checks_and_status_succeed_while_the_whole_memory_budget_is_in_use() {
    let held = Reservations::default();
    let fill = move |state: State, Path(client): Path<u32>| async move {
        let fill = async {
            let mut memory = MemoryReservation::new();
            while memory.grow(4 << 10).is_ok() {}
            held.lock().unwrap().push(memory);
        };
        state.on_behalf_of(client, fill).await
    };
    let cluster = start(move || Endpoint::new("fill/{client}").get(fill.clone())).await;
    let member = cluster.member(0);
    for client in 0..32 {
        status_from(1, member, &format!("/1.0/fill/{client}")).await;
    }
    let metrics = member.client().metrics().await.unwrap();
    assert!(metrics.contains(&format!("microcluster_memory_budget_used_bytes {BUDGET}.0\n")), "{metrics}");

    for path in ["/livez", "/readyz"] {
        assert_eq!(status_from(1, member, path).await, 200, "{path}");
    }
    for path in ["/core/1.0", "/core/1.0/daemon/status", "/core/1.0/cluster"] {
        assert_eq!(member.client().query_raw(Method::GET, path, Bytes::new()).await.unwrap().status(), 200, "{path}");
    }
}

#[tokio::test]
async fn health_checks_and_heartbeats_continue_while_a_handler_blocks_the_only_thread_and_request_slot() {
    let (started, mut handlers) = mpsc::unbounded_channel();
    let block = move || async move {
        let (resume, resumed) = std::sync::mpsc::channel::<()>();
        started.send(resume).ok();
        resumed.recv().ok();
        Result::<()>::Ok(())
    };
    let cluster = start(move || Endpoint::new("block").get(block.clone())).await;
    let member = cluster.member(0);
    let _connection = send_from(1, member, "/1.0/block").await;
    let _resume = timeout(DEADLINE, handlers.recv()).await.expect("the handler starts");

    for path in ["/livez", "/readyz"] {
        // A check may report the blocked thread.
        let status = status_from(1, member, path).await;
        assert!([200, 503].contains(&status), "{path}: {status}");
    }
    // The first heartbeat may have started before the handler.
    for _ in 0..2 {
        next_logged_round(member).await;
    }
}

async fn start(endpoint: impl Fn() -> Endpoint + Send + Sync + 'static) -> Cluster {
    let cluster = Cluster::start(1, move |builder| {
        let resources = Resources::at("1.0").access(Access::Open).endpoint(endpoint());
        let server = Server::listen(address_free().to_string()).without_tls().resources(resources);
        builder.memory_budget(BUDGET).requests_max(1).server("plain", server)
    });
    cluster.await
}

/// Sends a `GET` request on a new connection from the loopback address that ends in `host`.
async fn send_from(host: u8, member: &Member, path: &str) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::new(127, 0, 0, host), 0).into()).unwrap();
    let mut connection = socket.connect(member.server_address("plain").socket_addr()).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
    connection.write_all(request.as_bytes()).await.unwrap();
    connection
}

async fn status_from(host: u8, member: &Member, path: &str) -> u16 {
    let (mut connection, mut response) = (send_from(host, member, path).await, String::new());
    timeout(DEADLINE, connection.read_to_string(&mut response)).await.expect("the member responds").unwrap();
    response.split(' ').nth(1).unwrap().parse().unwrap()
}

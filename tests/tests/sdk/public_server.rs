//! An additional server as an application's public API.

use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use http::Method;
use microcluster::testing::{Cluster, address_free};
use microcluster::{Access, Builder, ClientCertificates, Endpoint, Json, Resources, Response, Server};
use microcluster_client::ServerConfig;

fn product(builder: Builder) -> Builder {
    let download = async || Response::stream("text/plain", stream::pending::<std::io::Result<Bytes>>());
    let resources = Resources::at("")
        .access(Access::Open)
        .endpoint(Endpoint::new("chain").get(async |it: ClientCertificates| Json(it.chain().len())))
        .endpoint(Endpoint::new("download").get(download));
    let server = || Server::listen(address_free().to_string()).resources(resources.clone());
    builder
        .server("asks", server().drain_timeout(Duration::from_hours(1)))
        .server("quiet", server().without_client_certificates())
}

#[tokio::test]
async fn a_server_can_omit_client_certificates_and_move_during_a_download() {
    let cluster = Cluster::start(1, product).await;
    let member = cluster.member(0);
    let client = |address| member.app().remote_client(address).unwrap();
    let chain = async |address| client(address).query::<usize>(Method::GET, "/chain", ()).await.unwrap();
    let [first, second] = ["asks", "quiet"].map(|server| member.server_address(server));
    assert_eq!([chain(first).await, chain(second).await], [1, 0]);

    let _download = client(first).query_raw(Method::GET, "/download", "").await.unwrap();
    // Each server needs an address that is in use, as in a move to 0.0.0.0.
    let swapped =
        [("asks", second), ("quiet", first)].map(|(name, address)| (name.parse().unwrap(), ServerConfig { address }));
    member.client().set_daemon_servers(&swapped.into()).await.unwrap();
    assert_eq!([chain(first).await, chain(second).await], [0, 1]);
}

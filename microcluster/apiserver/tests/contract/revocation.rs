//! Every kind of stream stops when anything that admitted it is revoked, for every kind of credential.

mod application;
mod rows;
mod transactions;

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use http_body_util::BodyExt as _;
use microcluster::axum::body::Bytes;
use microcluster::axum::http::Request;
use microcluster::client::Client;
use microcluster::testing::eventually;
use tokio::task::JoinHandle;

use application::Product;
use rows::{Clients, Credential, Revoke, Site};

/// Long, because the test must not depend on the machine's speed. A stream that is not stopped stays open for minutes.
const DEADLINE: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stream {
    Watch,
    WatchSocket,
    /// The Core API's feed of cluster events.
    Feed,
    /// The others are routes of the application.
    Endless,
    Download,
    Socket,
    /// A mutating request that writes only after the revocation.
    LateWrite,
    /// The same, forwarded to the leader.
    ForwardedWrite,
}

const WATCHES: &[Stream] = &[Stream::Watch, Stream::WatchSocket];
const ALL: &[Stream] = {
    use Stream::*;
    &[Watch, WatchSocket, Endless, Download, Socket, LateWrite, ForwardedWrite, Feed]
};
/// The feed is only for the cluster's users and members.
const BY_ROLES: &[Stream] = ALL.split_at(7).0;
const ROUTES: &[Stream] = BY_ROLES.split_at(2).1;

type Row = (Credential, Revoke, &'static [Stream]);

#[tokio::test(flavor = "multi_thread")]
async fn streams_stop_with_the_credentials_and_roles_that_admitted_them() {
    use Credential::*;
    let site = Site::start(3, Arc::default()).await;
    // The rows of a round are revoked together, and so that none causes the check which another one needs.
    let rounds: [&[Row]; 6] = [
        // This takes longer than the first check of a new watch, so the later rounds rely on change notifications.
        &[(Ticket, Revoke::InApplication, ROUTES)],
        &[
            (Token, Revoke::Credential, ALL),
            (Token, Revoke::User, ALL),
            (Session, Revoke::Credential, ALL),
            (Certificate, Revoke::Credential, ALL),
            (Account, Revoke::Account, BY_ROLES),
            (Account, Revoke::Namespace, BY_ROLES),
            (Account, Revoke::BoundSecret, BY_ROLES),
            (Signed, Revoke::Credential, BY_ROLES),
            (Token, Revoke::Binding, WATCHES),
            (Account, Revoke::Role, WATCHES),
            (AsAccount, Revoke::Impersonation, BY_ROLES),
        ],
        &[(AsUser, Revoke::Impersonation, BY_ROLES), (Signed, Revoke::ClusterBinding, BY_ROLES)],
        &[(Token, Revoke::AggregatedRole, BY_ROLES), (Signed, Revoke::User, BY_ROLES)],
        &[(Token, Revoke::Expiry, ALL), (Account, Revoke::Expiry, BY_ROLES), (Signed, Revoke::Expiry, BY_ROLES)],
        &[(Account, Revoke::SigningKey, BY_ROLES), (Member, Revoke::Member, ALL)],
    ];
    check(&site, &rounds, &[(Token, Revoke::Never, ALL), (Signed, Revoke::Never, BY_ROLES)]).await;
}

/// On its own server, because these functions make the server poll for all streams.
#[tokio::test(flavor = "multi_thread")]
async fn streams_stop_with_the_authenticator_and_the_authorizer() {
    let site = Site::start(2, Arc::new(Product { has_own_checks: true, ..Product::default() })).await;
    let rounds: [&[Row]; 2] = [
        &[(Credential::Ticket, Revoke::InApplication, ROUTES)],
        &[(Credential::Badge, Revoke::InApplication, BY_ROLES), (Credential::Token, Revoke::InApplication, BY_ROLES)],
    ];
    check(
        &site,
        &rounds,
        &[(Credential::Badge, Revoke::Never, BY_ROLES), (Credential::SingleUse, Revoke::Never, ROUTES)],
    )
    .await;
}

/// Opens the streams of all rows, revokes round by round, and checks that exactly the right streams stop.
async fn check(site: &Site, rounds: &[&[Row]], kept: &[Row]) {
    let all = rounds.iter().chain([&kept]).enumerate();
    let mut rows: Vec<(usize, Row)> = all.flat_map(|(round, rows)| rows.iter().map(move |row| (round, *row))).collect();
    // The first round has to be the youngest, and expiring credentials must not wait for the others.
    rows.sort_by_key(|(round, (_, revoke, _))| (*revoke == Revoke::Expiry, *round == 0));
    let mut open = Vec::new();
    for (index, (round, (credential, revoke, streams))) in rows.into_iter().enumerate() {
        let name = format!("u{index}");
        let clients = site.admit(&name, credential, revoke).await;
        let handles = join_all(streams.iter().map(|stream| begin(&clients, &name, *stream))).await;
        let writes = streams.iter().filter(|stream| [Stream::LateWrite, Stream::ForwardedWrite].contains(stream));
        let expected = writes.count();
        eventually("the writes have started", async || match site.product.started.load(Ordering::SeqCst) {
            started if started == expected => Ok(()),
            started => Err(format!("{credential:?} {revoke:?}: {started}")),
        })
        .await;
        site.product.started.store(0, Ordering::SeqCst);
        open.push((round, name, credential, revoke, streams.iter().zip(handles).collect::<Vec<_>>()));
    }
    for round in 0..rounds.len() {
        let revoked: Vec<_> = open.extract_if(.., |row| row.0 == round).collect();
        for (_, name, credential, revoke, _) in &revoked {
            site.revoke(name, *credential, *revoke).await;
        }
        for (_, _, credential, revoke, streams) in revoked {
            for (stream, handle) in streams {
                let stopped = tokio::time::timeout(DEADLINE, handle).await;
                assert_matches!(stopped, Ok(Ok(())), "{credential:?} {revoke:?} {stream:?}: {stopped:?}");
            }
        }
        for (_, _, credential, revoke, streams) in open.iter().filter(|row| row.3 != Revoke::Expiry) {
            for (stream, handle) in streams {
                assert!(!handle.is_finished(), "{credential:?} {revoke:?} {stream:?} has stopped in round {round}");
            }
        }
    }
    assert_eq!(site.rows_written().await, 0);
}

/// Opens a stream. The task finishes when the stream has stopped in the right way.
async fn begin(clients: &Clients, name: &str, stream: Stream) -> JoinHandle<()> {
    let Clients { api, core, routes } = clients;
    let watch = format!("/api/v1/namespaces/{name}/configmaps?watch=1");
    match stream {
        Stream::Watch => follow(api, &watch, false).await,
        Stream::WatchSocket => listen(api, &watch).await,
        Stream::Feed => follow(core, "/core/1.0/events", false).await,
        Stream::Endless => follow(core, &format!("{routes}/endless"), false).await,
        Stream::Download => follow(core, &format!("{routes}/download"), true).await,
        Stream::Socket => listen(core, &format!("{routes}/socket")).await,
        Stream::LateWrite => post(core, &format!("{routes}/late")),
        Stream::ForwardedWrite => post(core, &format!("{routes}/forwarded")),
    }
}

/// `is_finite`: the client could mistake a part of the response for the whole, so it has to see an error.
async fn follow(client: &Client, path: &str, is_finite: bool) -> JoinHandle<()> {
    let request = Request::get(path).header("accept", "application/json, text/event-stream").body(Bytes::new());
    let response = client.forward(request.expect("a request")).await.expect("a response");
    assert_eq!(response.status(), 200, "{path}");
    tokio::spawn(async move { assert!(response.into_body().collect().await.is_err() || !is_finite) })
}

async fn listen(client: &Client, path: &str) -> JoinHandle<()> {
    let mut socket = client.websocket(path).await.expect("a WebSocket");
    tokio::spawn(async move { while let Some(Ok(_)) = socket.next().await {} })
}

/// Sends a request that is rejected once its access is revoked.
fn post(client: &Client, path: &str) -> JoinHandle<()> {
    let (client, request) = (client.timeout(10 * DEADLINE), Request::post(path).body(Bytes::new()).expect("a request"));
    tokio::spawn(async move {
        let status = client.forward(request).await.expect("a response").status().as_u16();
        assert!([401, 403].contains(&status), "{status}");
    })
}

//! Requests addressed to one member, by `?target=NAME` or by their handler: runs them locally or proxies them,
//! including protocol upgrades.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use http::header::{CONNECTION, HOST, UPGRADE};
use http::{HeaderValue, StatusCode, Uri, Version};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use microcluster_client::{Address, Name};
use tokio::io::{AsyncRead, AsyncWrite};

use super::leader_forwarding::{self, Outcome};
use crate::api::context::RequestContext;
use crate::api::route::Route;
use crate::api::streams::websocket_close::{End, StreamOwner};
use crate::cluster::Node;
use crate::db::AsInternal;
use crate::db::ResponseTimeout;
use crate::error::Error;
use crate::state::State;
use crate::tasks::Tasks;

/// When an unresponsive member counts as lost. A request may take longer, as long as the member responds to pings.
const LOST: ResponseTimeout =
    ResponseTimeout { silence: Duration::from_millis(1_000), least: Duration::from_millis(500) };

/// With this header, a request fails instead of running on another member than its target.
const REQUIRE_TARGET: &str = "microcluster-require-target";

/// Rejects a request that requires its target, if the route would ignore that target.
pub(crate) fn check_required(route: &Route, state: &State, request: &Request) -> Result<(), Error> {
    if request.uri().query().is_none() || !request.headers().contains_key(REQUIRE_TARGET) {
        return Ok(());
    }
    match target(request.uri())? {
        Some(_) if route.leader => Err(Error::bad_request("this route always runs on the leader; omit the target")),
        Some(name) if !route.target && state.name().as_ref() != Some(&name) => Err(Error::bad_request(format!(
            "this route is not forwarded to a target; send the request to {name} itself{}",
            if route.is_core() { "" } else { ", or add `proxy_target()` to the route's action" }
        ))),
        _ => Ok(()),
    }
}

/// Forwards a request to its target, if that is another member.
pub(crate) async fn to_target(state: &State, request: Request) -> Result<Outcome, Error> {
    let Some(name) = target(request.uri())? else {
        return Ok(Outcome::Here(request));
    };
    let node = state.node()?;
    if name == node.name {
        return Ok(Outcome::Here(request));
    }
    to_member(&node, &name, request).await.map(Outcome::Responded)
}

impl State {
    /// Forwards a handler's request to the same route of another member, and returns that member's response, whatever
    /// its status. Use it if the request itself determines the member; for a member that the client names, see
    /// [`Action::proxy_target`](crate::Action::proxy_target).
    ///
    /// The other member sees the original [`Caller`](crate::Caller), and follows its [revocation](crate::Revocation).
    /// The route must be on [`Server::core_api`](crate::Server::core_api), and the request must still have its
    /// extensions. A request is forwarded at most once.
    ///
    /// ```
    /// use microcluster::axum::extract::Request;
    /// use microcluster::axum::response::{IntoResponse, Response};
    /// use microcluster::{Name, Path, Result, State};
    ///
    /// /// GET /1.0/consoles/{member}/{id}
    /// async fn console(state: State, Path((member, id)): Path<(Name, u32)>, request: Request) -> Result<Response> {
    ///     if state.name().as_ref() != Some(&member) {
    ///         return state.forward_to(&member, request).await;
    ///     }
    ///     Ok(format!("console {id}").into_response())
    /// }
    /// ```
    ///
    /// # Errors
    /// 404 if there is no such member or the request was already forwarded, 503 if the request has not reached the
    /// member, and 504 if its outcome is unknown.
    pub async fn forward_to(&self, member: &Name, request: Request) -> Result<Response, Error> {
        to_member(&self.node()?, member, request).await
    }
}

async fn to_member(node: &Arc<Node>, name: &Name, request: Request) -> Result<Response, Error> {
    if leader_forwarding::is_forwarded(&request) {
        // The sender took this member for another one. One hop, never two.
        return Err(Error::not_found(format!("this is the member {}, not {name}", node.name)));
    }
    let address = address(node, name).await?;
    let method = request.method().clone();
    tokio::select! {
        biased;
        response = pass_on(node, name, address, request) => response,
        () = gone(node, name, address) => {
            let unresponsive = format!("the member {name} does not respond");
            Err(match method.is_safe() {
                true => Error::unavailable(unresponsive).retry_after(1),
                false => Error::timeout(format!("{unresponsive}; the outcome of the request is unknown")),
            })
        }
    }
}

/// Completes when the member stops responding.
async fn gone(node: &Node, name: &Name, address: Address) {
    let id = node.system_db.status().nodes.iter().find(|(_, peer)| peer.name == name.as_str()).map(|(id, _)| *id);
    match id {
        Some(id) => node.system_db.internal().gone(id, &address.to_string(), LOST).await,
        // The member is not in Raft yet, or not any more.
        None => std::future::pending().await,
    }
}

async fn pass_on(node: &Node, name: &Name, address: Address, mut request: Request) -> Result<Response, Error> {
    if request.version() == Version::HTTP_11 && request.headers().contains_key(UPGRADE) {
        let context = RequestContext::of(request.extensions())?;
        let (owner, revocation) = (context.connection.stream_owner.clone(), context.revocation()?);
        let removal = Box::pin(async move { revocation.ended().await });
        let stream = node.peers.stream(name, address).await.map_err(|e| {
            Error::unavailable(format!("the member {name} cannot be reached")).retry_after(1).caused_by(e)
        })?;
        node.peers.mark(request.headers_mut());
        upgrade(stream, address, request, &node.transports, owner, removal).await
    } else {
        leader_forwarding::pass_on(&node.peers.client_of(name, address), request).await
    }
}

/// The member that `?target=` names.
fn target(uri: &Uri) -> Result<Option<Name>, Error> {
    let pairs = uri.query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
    let mut values = pairs.filter(|(key, value)| *key == "target" && !value.is_empty()).map(|(_, value)| value);
    let name = values.next().map(str::parse).transpose();
    name.map_err(|e: microcluster_client::NameError| Error::bad_request(format!("invalid target: {e}")))
}

async fn address(node: &Arc<Node>, name: &Name) -> Result<Address, Error> {
    let find = || node.trust.current().iter().find(|member| member.name == *name).map(|member| member.address);
    if let Some(address) = find() {
        return Ok(address);
    }
    // The member may be new.
    node.system_db.linearize().await?;
    node.trust_refresher.refresh().await?;
    let unknown = || format!("there is no member named {name}; see `microctl cluster list`");
    find().ok_or_else(|| Error::not_found(unknown()))
}

/// Forwards a request over its own stream. If the other member agrees to the upgrade, a task of `tasks` copies bytes
/// between the two connections until both are closed or `removal` is done.
async fn upgrade<S>(
    stream: S,
    address: Address,
    mut request: Request,
    tasks: &Tasks,
    stream_owner: StreamOwner,
    removal: BoxFuture<'static, End>,
) -> Result<Response, Error>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let request_protocol = request.headers().get(UPGRADE).cloned();
    let ours = request.extensions_mut().remove::<OnUpgrade>();
    let ours = ours.ok_or_else(|| Error::bad_request("this connection cannot be upgraded"))?;
    let lost =
        |e: hyper::Error| Error::timeout(format!("the connection to {address} closed unexpectedly")).caused_by(e);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(lost)?;
    tasks.spawn("proxied connection", async move {
        if let Err(e) = connection.with_upgrades().await {
            tracing::debug!(error = %e, "proxied connection closed unexpectedly");
        }
    });
    // All headers stay, also those of the upgrade. Only the host and the mark of a forwarded request are set again.
    let host = HeaderValue::from_str(&address.to_string()).map_err(|e| Error::internal("no host").caused_by(e))?;
    request.headers_mut().insert(HOST, host);
    leader_forwarding::mark(&mut request);
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    *request.uri_mut() = path.parse().map_err(|e: http::uri::InvalidUri| Error::bad_request(e.to_string()))?;
    let response = sender.send_request(request).await.map_err(lost)?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Ok(response.map(Body::new));
    }
    let mut reply = StatusCode::SWITCHING_PROTOCOLS.into_response();
    reply.headers_mut().clone_from(response.headers());
    reply.headers_mut().entry(CONNECTION).or_insert(HeaderValue::from_static("Upgrade"));
    let theirs = hyper::upgrade::on(response);
    let is_websocket = request_protocol.is_some_and(|protocol| protocol.as_bytes().eq_ignore_ascii_case(b"websocket"));
    let owner = tasks.clone();
    tasks.spawn("proxied upgrade", async move {
        let (ours, theirs) = match tokio::try_join!(ours, theirs) {
            Ok(both) => both,
            Err(e) => return tracing::debug!(error = %e, "proxied upgrade did not complete"),
        };
        let closing = is_websocket.then(|| stream_owner.begin_websocket());
        let (mut ours, mut theirs) = (TokioIo::new(ours), TokioIo::new(theirs));
        let end = tokio::select! {
            copied = tokio::io::copy_bidirectional(&mut ours, &mut theirs) => {
                if let Err(e) = copied {
                    tracing::debug!(error = %e, "upgraded proxy connection closed unexpectedly");
                }
                // The other member has sent its own close frame, unless the connection broke.
                End::Stop
            },
            () = owner.stopping() => End::Stop,
            end = removal => end,
        };
        drop((ours, theirs));
        if let Some(closing) = closing {
            closing.end(end).await;
        }
    });
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http_body_util::Empty;
    use hyper::body::{Bytes, Incoming};
    use hyper::service::service_fn;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;

    #[test]
    fn the_query_names_the_target() {
        let named = |query: &str| target(&format!("/core/1.0/x{query}").parse().unwrap());
        assert_eq!(named("").unwrap(), None);
        assert_eq!(named("?target=").unwrap(), None);
        assert_eq!(named("?a=b&target=c2").unwrap(), Some("c2".parse().unwrap()));
        assert_eq!(named("?target=a_b").unwrap_err().status(), 400);
        assert_eq!(named("?target=../x").unwrap_err().status(), 400);
    }

    proptest::proptest! {
        #[test]
        fn a_target_always_comes_from_the_query(query in "[a-zA-Z0-9=&%.;_-]{0,60}(target=[!-~]{0,20})?") {
            if let Ok(uri) = format!("/core/1.0/x?{query}").parse()
                && let Ok(Some(name)) = target(&uri)
            {
                assert!(query.contains(&format!("target={name}")), "{query}");
            }
        }
    }

    type Responded = Result<hyper::Response<Body>, Infallible>;

    /// Serves HTTP/1.1 on one end of a pipe and returns the other.
    fn server<F, R>(tasks: &Tasks, response: F) -> DuplexStream
    where
        F: Fn(hyper::Request<Incoming>) -> R + Send + 'static,
        R: Future<Output = Responded> + Send + 'static,
    {
        let (near, far) = duplex(1 << 10);
        let serving = hyper::server::conn::http1::Builder::new()
            .serve_connection(TokioIo::new(far), service_fn(response))
            .with_upgrades();
        tasks.spawn("server", async move { drop(serving.await) });
        near
    }

    /// The response to a client whose request goes through the proxy to a server, which sends every byte back.
    async fn through_the_proxy(server_status: StatusCode) -> (hyper::Response<Incoming>, Tasks) {
        let tasks = Tasks::new("test");
        let own = tasks.clone();
        let near = server(&tasks, move |request| {
            let own = own.clone();
            let (end, tasks) = (server_end(&own, server_status), own);
            async move {
                let address = "127.0.0.1:9".parse().unwrap();
                let (request, removal) = (request.map(Body::new), Box::pin(std::future::pending()));
                let reply = upgrade(end, address, request, &tasks, StreamOwner::default(), removal).await;
                Ok(reply.unwrap_or_else(IntoResponse::into_response))
            }
        });
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(near)).await.unwrap();
        tasks.spawn("client", async move { drop(connection.with_upgrades().await) });
        let request = hyper::Request::get("/1.0/echo?target=c2")
            .header(CONNECTION, "Upgrade")
            .header(UPGRADE, "echo")
            .header("x-own", "kept");
        let response = sender.send_request(request.body(Empty::<Bytes>::new()).unwrap()).await.unwrap();
        (response, tasks)
    }

    fn server_end(tasks: &Tasks, status: StatusCode) -> DuplexStream {
        let own = tasks.clone();
        server(tasks, move |mut request| {
            assert_eq!(request.uri(), "/1.0/echo?target=c2");
            assert_eq!(request.headers()["x-own"], "kept");
            assert_eq!(request.headers()[UPGRADE], "echo");
            let upgraded = hyper::upgrade::on(&mut request);
            if status == StatusCode::SWITCHING_PROTOCOLS {
                own.spawn("echo", async move {
                    let (mut reader, mut writer) = tokio::io::split(TokioIo::new(upgraded.await.unwrap()));
                    tokio::io::copy(&mut reader, &mut writer).await.unwrap();
                    writer.shutdown().await.unwrap();
                });
            }
            let mut response = hyper::Response::new(Body::from(if status == 101 { "" } else { "no" }));
            *response.status_mut() = status;
            response.headers_mut().insert(UPGRADE, HeaderValue::from_static("echo"));
            async move { Ok(response) }
        })
    }

    #[tokio::test]
    async fn an_upgraded_connection_works_in_both_directions() {
        let (response, tasks) = through_the_proxy(StatusCode::SWITCHING_PROTOCOLS).await;
        assert_eq!(response.status(), 101);
        assert_eq!(response.headers()[UPGRADE], "echo");
        let mut stream = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
        for text in ["one", "two"] {
            stream.write_all(text.as_bytes()).await.unwrap();
            let mut back = [0; 3];
            stream.read_exact(&mut back).await.unwrap();
            assert_eq!(back, text.as_bytes());
        }
        stream.shutdown().await.unwrap();
        assert_eq!(stream.read(&mut [0; 1]).await.unwrap(), 0, "the end arrives too");
        drop(stream);
        tasks.shutdown(Duration::from_secs(10)).await;
    }

    #[tokio::test]
    async fn a_rejected_upgrade_returns_the_response_unchanged() {
        let (response, _tasks) = through_the_proxy(StatusCode::FORBIDDEN).await;
        assert_eq!(response.status(), 403);
        let body = http_body_util::BodyExt::collect(response.into_body()).await.unwrap().to_bytes();
        assert_eq!(body, "no");
    }
}

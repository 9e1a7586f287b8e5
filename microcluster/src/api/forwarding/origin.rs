//! Preserves the client's address, HTTP version and URI form, which forwarding would otherwise replace.
//!
//! They are the second value of the header that names the caller. Every version replaces all values of that header when
//! it forwards a request, and removes it from the requests of clients, so only a member can state them.

use std::sync::Arc;

use axum::extract::Request;
use http::{HeaderValue, Uri, Version};

use crate::api::caller::PASSED_ON;
use crate::api::context::RequestContext;
use crate::api::route::{Connection, Peer};

const VERSIONS: [(Version, &str); 3] = [(Version::HTTP_10, "1.0"), (Version::HTTP_11, "1.1"), (Version::HTTP_2, "2")];

/// `CLIENT VERSION [SCHEME://AUTHORITY]`. The client is a socket address, or the user ID on the control socket.
pub(super) fn describe(peer: Peer, version: Version, uri: &Uri) -> Option<HeaderValue> {
    let client = match peer {
        Peer::Network(address) => address.to_string(),
        Peer::Process { user, .. } => user.to_string(),
        Peer::Unknown => "unknown".to_owned(),
    };
    let (_, version) = VERSIONS.iter().find(|(known, _)| *known == version)?;
    let server = uri.scheme().zip(uri.authority()).map(|(scheme, authority)| format!(" {scheme}://{authority}"));
    [&client, " ", version, &server.unwrap_or_default()].concat().try_into().ok()
}

/// Makes a forwarded request look as its client has sent it. Call this after the caller is authenticated.
pub(in crate::api) fn restore(context: &mut RequestContext, request: &mut Request) {
    let Some((peer, version, uri)) = parse(request) else { return };
    let (forwarded_over, peer_name) = (Some(request.version()), peer.to_string().into());
    context.connection =
        Arc::new(Connection { peer, peer_name, peer_key: peer.key(), forwarded_over, ..(*context.connection).clone() });
    *request.version_mut() = version;
    *request.uri_mut() = uri;
}

fn parse(request: &Request) -> Option<(Peer, Version, Uri)> {
    let mut words = request.headers().get_all(PASSED_ON).iter().nth(1)?.to_str().ok()?.split(' ');
    let (client, version, server) = (words.next()?, words.next()?, words.next().unwrap_or_default());
    let on_socket = |_| client.parse().map_or(Peer::Unknown, |user| Peer::Process { user, process: None });
    let (version, _) = VERSIONS.into_iter().find(|(_, known)| *known == version)?;
    let path = request.uri().path_and_query()?;
    let uri = if server.is_empty() { path.clone().into() } else { format!("{server}{path}").try_into().ok()? };
    Some((client.parse().map_or_else(on_socket, Peer::Network), version, uri))
}

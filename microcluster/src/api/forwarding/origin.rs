//! Preserves the client's address, HTTP version, URI form and certificates, which forwarding would otherwise replace.
//!
//! They are the second and third value of the header that names the caller. Every version replaces all values of that
//! header when it forwards a request, and removes it from the requests of clients, so only a member can state them.

use std::fmt::{Display, Write};
use std::sync::Arc;

use axum::extract::Request;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, Uri, Version};

use crate::api::caller::{ClientCertificates, PASSED_ON};
use crate::api::context::RequestContext;
use crate::api::route::Peer;

/// A longer chain is not forwarded, because it could exceed the receiver's limit for headers.
pub(super) const CHAIN_BYTES_MAX: usize = 16 << 10;
/// The prefix of the third value. A member that sends it also understands `chunk_framing`.
const CHAIN: &str = "chain";
const USUAL_ORIGIN_BYTES: usize = 128;
const VERSIONS: [(Version, &str); 3] = [(Version::HTTP_10, "1.0"), (Version::HTTP_11, "1.1"), (Version::HTTP_2, "2")];

/// `CLIENT VERSION [SCHEME://AUTHORITY]`. The client is a socket address, or the user ID on the control socket.
pub(super) fn describe(peer: Peer, version: Version, uri: &Uri) -> Option<HeaderValue> {
    let client: &dyn Display = match &peer {
        Peer::Network(address) => address,
        Peer::Process { user, .. } => user,
        Peer::Unknown => &"unknown",
    };
    let (_, version) = VERSIONS.iter().find(|(known, _)| *known == version)?;
    let mut text = String::with_capacity(USUAL_ORIGIN_BYTES);
    write!(text, "{client} {version}").ok()?;
    if let Some((scheme, authority)) = uri.scheme().zip(uri.authority()) {
        write!(text, " {scheme}://{authority}").ok()?;
    }
    HeaderValue::from_str(&text).ok()
}

/// `chain CERTIFICATE…`, each in Base64.
pub(super) fn describe_chain(certificates: &ClientCertificates) -> HeaderValue {
    let chain = certificates.chain();
    if chain.is_empty() || chain.iter().map(|certificate| certificate.len() + 3).sum::<usize>() > CHAIN_BYTES_MAX {
        return HeaderValue::from_static(CHAIN);
    }
    let mut text = CHAIN.to_owned();
    for certificate in chain.iter().filter(|certificate| !certificate.is_empty()) {
        text.push(' ');
        STANDARD.encode_string(certificate, &mut text);
    }
    // Base64 is always valid in a header.
    text.try_into().unwrap_or(HeaderValue::from_static(CHAIN))
}

/// Makes a forwarded request look as its client has sent it. Call this after the caller is authenticated.
pub(in crate::api) fn restore(context: &mut RequestContext, request: &mut Request) {
    let mut values = request.headers().get_all(PASSED_ON).iter();
    if values.next().is_none() {
        return;
    }
    let origin = values.next().and_then(|value| parse(value, request.uri()));
    let chain = values.next().and_then(parse_chain);
    context.wants_framed_chunks = chain.is_some();
    let connection = Arc::make_mut(&mut context.connection);
    // Never the forwarding member's own chain.
    connection.chain = chain.unwrap_or_default();
    let Some((peer, version, uri)) = origin else { return };
    connection.forwarded_over = Some(request.version());
    (connection.peer, connection.peer_key, connection.peer_name) = (peer, peer.key(), peer.to_string().into());
    *request.version_mut() = version;
    *request.uri_mut() = uri;
}

fn parse_chain(value: &HeaderValue) -> Option<ClientCertificates> {
    let text = value.to_str().ok()?.strip_prefix(CHAIN)?;
    if text.is_empty() {
        return Some(ClientCertificates::default());
    }
    let chain: Result<Vec<_>, _> = text.split(' ').skip(1).map(|word| STANDARD.decode(word)).collect();
    chain.ok().map(ClientCertificates::new)
}

fn parse(value: &HeaderValue, uri: &Uri) -> Option<(Peer, Version, Uri)> {
    let mut words = value.to_str().ok()?.split(' ');
    let (client, version, server) = (words.next()?, words.next()?, words.next().unwrap_or_default());
    let on_socket = |_| client.parse().map_or(Peer::Unknown, |user| Peer::Process { user, process: None });
    let (version, _) = VERSIONS.into_iter().find(|(_, known)| *known == version)?;
    let path = uri.path_and_query()?;
    let uri = if server.is_empty() { path.clone().into() } else { format!("{server}{path}").try_into().ok()? };
    Some((client.parse().map_or_else(on_socket, Peer::Network), version, uri))
}

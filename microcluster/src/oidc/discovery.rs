//! Asks an issuer for the addresses of its keys and its endpoints: OpenID Connect Discovery 1.0.

use std::net::IpAddr;

use bytes::Bytes;
use http::{Request, StatusCode, Uri};
use serde::Deserialize;

use crate::web::{Web, WebError};

/// The largest document of an issuer.
const DOCUMENT_BYTES_MAX: usize = 256 << 10;

/// What an issuer says of itself.
#[derive(Debug, Deserialize)]
pub struct Discovery {
    issuer: String,
    pub(super) jwks_uri: String,
    /// Where a browser signs in.
    pub authorization_endpoint: Option<String>,
    /// Where a client gets its tokens.
    pub token_endpoint: Option<String>,
    /// Where a client without a browser begins: RFC 8628.
    pub device_authorization_endpoint: Option<String>,
}

/// Why a document of an issuer cannot be used.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum DiscoveryError {
    #[error(transparent)]
    NoAnswer(#[from] WebError),
    #[error("{url} answers {status}; check the url of the issuer")]
    Status { url: String, status: StatusCode },
    #[error("{url} is no document of OpenID Connect; check the url of the issuer")]
    Malformed { url: String },
    #[error("the issuer calls itself {actual:?}; its url must be exactly that")]
    OtherIssuer { actual: String },
    #[error("{url:?} is not an address with https://")]
    Unsafe { url: String },
    #[error("{url} has no key for signatures with RSA, ECDSA or Ed25519")]
    NoKeys { url: String },
}

impl Discovery {
    /// Asks the issuer at a URL.
    ///
    /// # Errors
    /// When no issuer of that name answers there, or it names addresses without TLS.
    pub async fn of(web: &Web, issuer: &str) -> Result<Discovery, DiscoveryError> {
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let document = read(web, &url).await?;
        let discovery: Discovery = serde_json::from_slice(&document).map_err(|_| DiscoveryError::Malformed { url })?;
        if discovery.issuer != issuer {
            return Err(DiscoveryError::OtherIssuer { actual: discovery.issuer });
        }
        let Discovery { authorization_endpoint, token_endpoint, device_authorization_endpoint, .. } = &discovery;
        let endpoints = [authorization_endpoint, token_endpoint, device_authorization_endpoint];
        let unsafe_url = endpoints.into_iter().flatten().find(|url| !is_safe_url(url)).cloned();
        unsafe_url.map_or(Ok(discovery), |url| Err(DiscoveryError::Unsafe { url }))
    }
}

pub(super) async fn read(web: &Web, url: &str) -> Result<Bytes, DiscoveryError> {
    let request = Request::get(url).body(Bytes::new()).ok().filter(|_| is_safe_url(url));
    let request = request.ok_or_else(|| DiscoveryError::Unsafe { url: url.to_owned() })?;
    let answer = web.send(request, DOCUMENT_BYTES_MAX).await?;
    match answer.status() {
        StatusCode::OK => Ok(answer.into_body()),
        status => Err(DiscoveryError::Status { url: url.to_owned(), status }),
    }
}

/// Whether the network cannot read or change a request to this URL: it has TLS, or stays on this machine.
pub(super) fn is_safe_url(url: &str) -> bool {
    let Ok(url) = url.parse::<Uri>() else { return false };
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    match url.scheme_str() {
        Some("https") => !host.is_empty(),
        Some("http") => host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()),
        _ => false,
    }
}

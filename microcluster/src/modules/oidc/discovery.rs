//! OpenID Connect Discovery 1.0: fetches the URLs of an issuer's keys and endpoints.

use bytes::Bytes;
use http::{Request, StatusCode};
use serde::Deserialize;

use super::issuers_file::is_safe_url;
use crate::support::http_client::{Web, WebError};

/// The largest document of an issuer.
const DOCUMENT_BYTES_MAX: usize = 256 << 10;

/// An issuer's OpenID Connect discovery document.
#[derive(Debug, Deserialize)]
pub struct Discovery {
    issuer: String,
    pub(super) jwks_uri: String,
    /// The authorization endpoint, at which a browser authenticates.
    pub authorization_endpoint: Option<String>,
    /// The token endpoint, from which a client obtains its tokens.
    pub token_endpoint: Option<String>,
    /// The device authorization endpoint (RFC 8628), for clients without a browser.
    pub device_authorization_endpoint: Option<String>,
}

/// An error from fetching or validating an issuer's discovery document or keys.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum DiscoveryError {
    #[error(transparent)]
    NoResponse(#[from] WebError),
    #[error("{url} responded with {status}; check the url of the issuer")]
    Status { url: String, status: StatusCode },
    #[error("{url} is not an OpenID Connect document; check the url of the issuer")]
    Malformed { url: String },
    #[error("the issuer identifies itself as {actual:?}; its url must be exactly that")]
    OtherIssuer { actual: String },
    #[error("{url:?} is not an https:// URL")]
    Unsafe { url: String },
    #[error("{url} has no RSA, ECDSA or Ed25519 signing key")]
    NoKeys { url: String },
}

impl Discovery {
    /// Fetches the discovery document of the issuer at this URL.
    ///
    /// # Errors
    /// Fails if no issuer with that identifier responds, or if the document lists endpoints without TLS.
    pub async fn of(web: &Web, issuer: &str) -> Result<Discovery, DiscoveryError> {
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let document = read(web, &url).await?;
        let mut discovery: Discovery =
            serde_json::from_slice(&document).map_err(|_| DiscoveryError::Malformed { url })?;
        if discovery.issuer != issuer {
            return Err(DiscoveryError::OtherIssuer { actual: discovery.issuer });
        }
        let Discovery { authorization_endpoint, token_endpoint, device_authorization_endpoint, .. } = &mut discovery;
        for endpoint in [authorization_endpoint, token_endpoint, device_authorization_endpoint] {
            // Some issuers list an endpoint that they lack as an empty string.
            endpoint.take_if(|url| url.is_empty());
            if let Some(url) = endpoint.take_if(|url| !is_safe_url(url)) {
                return Err(DiscoveryError::Unsafe { url });
            }
        }
        Ok(discovery)
    }
}

pub(super) async fn read(web: &Web, url: &str) -> Result<Bytes, DiscoveryError> {
    let request = Request::get(url).body(Bytes::new()).ok().filter(|_| is_safe_url(url));
    let request = request.ok_or_else(|| DiscoveryError::Unsafe { url: url.to_owned() })?;
    let response = web.send(request, DOCUMENT_BYTES_MAX).await?;
    match response.status() {
        StatusCode::OK => Ok(response.into_body()),
        status => Err(DiscoveryError::Status { url: url.to_owned(), status }),
    }
}

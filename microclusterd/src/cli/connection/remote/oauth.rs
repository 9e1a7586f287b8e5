//! Sends OAuth 2.0 requests to an issuer, as the cluster's client.

use std::fmt;

use microcluster::axum::http::header::{ACCEPT, CONTENT_TYPE};
use microcluster::axum::http::{Request, StatusCode, Uri};
use microcluster::{Web, WebError};
use microcluster_client::{Issuer, Secret};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

use crate::escape;

const RESPONSE_BYTES_MAX: usize = 256 << 10;
/// The domains of Entra ID.
const ENTRA_DOMAINS: [&str; 6] = [
    ".microsoftonline.com",
    ".microsoftonline.us",
    ".microsoftonline.cn",
    ".windows.net",
    ".ciamlogin.com",
    ".b2clogin.com",
];

/// How the user signs in.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Flow {
    #[default]
    Browser,
    Device,
}

/// The client that the issuer has registered for a flow.
pub(super) struct OAuthClient {
    pub web: Web,
    pub flow: Flow,
    pub id: String,
    secret: Option<String>,
    pub scope: String,
    pub needs_consent: bool,
}

/// The response of a token endpoint.
#[derive(Deserialize)]
pub(super) struct Granted {
    #[serde(default, deserialize_with = "non_empty")]
    pub id_token: Option<Secret>,
    #[serde(default, deserialize_with = "non_empty")]
    pub refresh_token: Option<Secret>,
}

/// An OAuth 2.0 error response.
#[derive(Debug, Deserialize, thiserror::Error)]
pub(super) struct Rejection {
    pub error: String,
    pub error_description: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum OAuthError {
    #[error(transparent)]
    NoResponse(#[from] WebError),
    #[error("{rejection}")]
    Rejected { status: StatusCode, rejection: Rejection },
    /// Omits the parser's message, which may quote a token.
    #[error("{endpoint} returned {status} with a body that is not an OAuth 2.0 response")]
    Malformed { endpoint: String, status: StatusCode },
}

impl OAuthClient {
    pub fn new(web: Web, issuer: &Issuer, flow: Flow) -> OAuthClient {
        let (id, secret) = match (flow, &issuer.device_client_id) {
            (Flow::Device, Some(id)) => (id, &issuer.device_client_secret),
            _ => (&issuer.client_id, &issuer.client_secret),
        };
        let others = issuer.scopes.iter().filter(|scope| *scope != "openid");
        let scope = others.fold("openid".to_owned(), |all, scope| format!("{all} {scope}"));
        OAuthClient { web, flow, id: id.clone(), secret: secret.clone(), scope, needs_consent: needs_consent(issuer) }
    }

    /// Sends a form to an endpoint of the issuer. A failed exchange is an [`OAuthError`].
    pub async fn post<T: DeserializeOwned>(&self, endpoint: &str, fields: &[(&str, &str)]) -> anyhow::Result<T> {
        let mut fields = [fields, &[("client_id", &self.id)]].concat();
        fields.extend(self.secret.as_deref().map(|secret| ("client_secret", secret)));
        let request = Request::post(endpoint)
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(ACCEPT, "application/json")
            .body(form(&fields).into())?;
        let response = self.web.send(request, RESPONSE_BYTES_MAX).await.map_err(OAuthError::from)?;
        let status = response.status();
        let malformed = |_| OAuthError::Malformed { endpoint: endpoint.to_owned(), status };
        let rejection = serde_json::from_slice::<Rejection>(response.body());
        // Some issuers send their errors with the status 200.
        if status.is_success() && rejection.as_ref().ok().is_none_or(|rejection| rejection.error.is_empty()) {
            return Ok(serde_json::from_slice(response.body()).map_err(malformed)?);
        }
        let rejection = rejection.map_err(malformed)?;
        Err(OAuthError::Rejected { status, rejection }.into())
    }
}

impl OAuthError {
    /// Whether the same request may succeed later.
    pub fn is_temporary(&self) -> bool {
        match self {
            OAuthError::NoResponse(error) => matches!(error, WebError::Connection { .. } | WebError::Timeout { .. }),
            OAuthError::Rejected { status, .. } | OAuthError::Malformed { status, .. } => {
                status.is_server_error() || *status == StatusCode::TOO_MANY_REQUESTS
            }
        }
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the issuer returned {}", escape::line(&self.error))?;
        self.error_description.iter().try_for_each(|description| write!(f, ": {}", escape::line(description)))
    }
}

/// Whether a sign-in in a browser needs `prompt=consent`. Without it, an issuer ignores the scope `offline_access`
/// (OpenID Connect Core, section 11). Entra ID does not, and with it would block the users who may not consent
/// themselves.
pub(crate) fn needs_consent(issuer: &Issuer) -> bool {
    let is_entra = |url: Uri| ENTRA_DOMAINS.iter().any(|domain| url.host().is_some_and(|host| host.ends_with(domain)));
    let mut scopes = issuer.scopes.iter().flat_map(|scopes| scopes.split(' '));
    scopes.any(|scope| scope == "offline_access") && !issuer.url.parse::<Uri>().is_ok_and(is_entra)
}

/// For `deserialize_with`: reads an empty string as a missing field.
pub(super) fn non_empty<'de, D: Deserializer<'de>, T: From<String>>(deserializer: D) -> Result<Option<T>, D::Error> {
    Ok(Option::<String>::deserialize(deserializer)?.filter(|text| !text.is_empty()).map(T::from))
}

pub(super) fn form(fields: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offline_access_needs_consent_except_at_entra_id() {
        for (url, scope, expected) in [
            ("https://login.example", "offline_access", true),
            ("https://login.example", "email", false),
            ("https://login.microsoftonline.com/tenant/v2.0", "offline_access", false),
        ] {
            let issuer = Issuer::new("corp".parse().unwrap(), url.into(), "id".into(), vec![scope.into()]);
            assert_eq!(needs_consent(&issuer), expected, "{url} {scope}");
        }
    }

    #[test]
    fn an_empty_refresh_token_does_not_replace_the_stored_one() {
        let granted: Granted = serde_json::from_str(r#"{"id_token": "a", "refresh_token": ""}"#).unwrap();
        assert!(granted.id_token.is_some() && granted.refresh_token.is_none());
    }
}

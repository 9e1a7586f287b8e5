//! Sign-in with OpenID Connect, as clients see it.

use serde::{Deserialize, Serialize};

use super::timestamp::Timestamp;
use crate::Name;

/// An issuer of OpenID Connect whose tokens a member accepts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Issuer {
    /// The name of the issuer in this cluster. The names of its users and groups begin with it.
    pub name: Name,
    /// The URL of the issuer.
    pub url: String,
    /// The client as which programs sign in there.
    pub client_id: String,
    /// The scopes to ask for beside `openid`.
    pub scopes: Vec<String>,
}

/// The caller of a request, as a member knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct WhoAmI {
    /// The name of the user or the member; `ISSUER:NAME` for the user of an issuer. Empty at the control socket.
    pub name: String,
    /// The groups of a user: those of the cluster, and those at an issuer as `ISSUER:GROUP`.
    pub groups: Vec<String>,
    /// When the credential of a user ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Timestamp>,
}

impl Issuer {
    /// What a daemon answers.
    #[must_use]
    pub fn new(name: Name, url: String, client_id: String, scopes: Vec<String>) -> Self {
        Issuer { name, url, client_id, scopes }
    }
}

//! Client-facing types for single sign-on (SSO) with OpenID Connect (OIDC).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::timestamp::Timestamp;
use crate::Name;

/// An OpenID Connect (OIDC) issuer whose tokens a member accepts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Issuer {
    /// The issuer's name in this cluster. It prefixes the names of the issuer's users and groups.
    pub name: Name,
    /// The URL of the issuer.
    pub url: String,
    /// The OAuth client ID that clients use to authenticate with the issuer.
    pub client_id: String,
    /// The scopes to request in addition to `openid`.
    pub scopes: Vec<String>,
    /// The client secret, for issuers such as Google that require one from public clients. It is not confidential.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_secret: Option<String>,
    /// The client ID for the device flow, if the issuer needs a separate client for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device_client_id: Option<String>,
    /// The secret of that client. It is not confidential.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device_client_secret: Option<String>,
}

/// The authenticated identity of a caller.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct WhoAmI {
    /// The name of the user or member; `ISSUER:NAME` for an OIDC user. Empty on the control socket.
    pub name: String,
    /// The user's groups: cluster groups by name, and OIDC groups as `ISSUER:GROUP`.
    pub groups: Vec<String>,
    /// When the user's credential expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Timestamp>,
    /// Whether the caller's certificate is renewable, and a third of its lifetime has passed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_renewal_due: bool,
    /// A problem with the credential that the user should know about, such as groups that the issuer has omitted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// What the caller may do with the application's tables.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sql: Option<crate::SqlPermissions>,
    /// Whether the caller's SQL can also use the tables of the cluster and its modules, as that of an admin can.
    pub sql_unrestricted: bool,
    /// The current addresses of up to 16 members, followed by their DNS names. A client can store them to follow
    /// members that move.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<crate::HostAddress>,
    /// The fingerprints of those members' own certificates, by address.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub member_certificates: BTreeMap<crate::Address, crate::Fingerprint>,
    /// The CA of the cluster certificate, if an operator has installed one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_authority: Option<crate::ClusterAuthority>,
}

impl Issuer {
    /// Creates an issuer description.
    #[must_use]
    pub fn new(name: Name, url: String, client_id: String, scopes: Vec<String>) -> Self {
        Issuer { name, url, client_id, scopes, client_secret: None, device_client_id: None, device_client_secret: None }
    }
}

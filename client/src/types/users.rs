//! Users and their credentials. A user is a person or client that is not a cluster member.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::lenient;
use super::timestamp::Timestamp;
use crate::{Fingerprint, Name, Secret};

/// A user of the cluster, with their credentials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct UserRecord {
    /// The name of the user.
    pub name: Name,
    /// The user's groups, which determine their permissions.
    pub groups: Vec<Name>,
    /// The currently valid credentials, oldest first.
    pub credentials: Vec<CredentialRecord>,
}

/// A user's credential. Each can be revoked individually.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CredentialRecord {
    /// The SHA-256 of the certificate or token. It identifies the credential and is not secret.
    pub fingerprint: Fingerprint,
    /// The kind of credential.
    pub kind: CredentialKind,
    /// When it was created.
    pub created_at: Timestamp,
    /// When it expires.
    pub expires_at: Timestamp,
}

/// The kinds of credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum CredentialKind {
    /// A client certificate.
    Certificate,
    /// A bearer token.
    Token,
    /// A browser session cookie.
    Session,
    /// An invitation that has not been accepted yet. It grants no access by itself.
    Invitation,
}

/// A request to create a user, or to add a credential to an existing one.
///
/// ```
/// use std::time::Duration;
///
/// use microcluster_client::UserRequest;
///
/// let hour = Duration::from_hours(1);
/// let request = UserRequest::token("ci".parse()?).groups(["viewers".parse()?]).expire_after(hour);
/// # let _ = request;
/// # Ok::<(), microcluster_client::NameError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct UserRequest {
    /// The name of the user.
    pub name: Name,
    /// The groups of a new user. For an existing user, this must be empty or match the current groups.
    #[serde(default, deserialize_with = "lenient::null_default")]
    pub groups: Vec<Name>,
    /// Whether to return a bearer token instead of an invitation.
    #[serde(default)]
    pub token: bool,
    /// The credential's lifetime, in nanoseconds on the wire. None (0) selects the default: 365 days
    /// for access by invitation, 30 days for a token.
    #[serde(default, with = "lenient::nanoseconds")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::nanoseconds"))]
    pub expire_after: Option<Duration>,
    /// Whether the holder of the invited certificate may renew it, each time for the same lifetime.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub renewable: bool,
}

/// A request to accept an invitation. The connection's client certificate becomes a credential of the user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct InvitationRequest {
    /// The secret in the invitation.
    pub secret: Secret,
}

/// The user that a credential belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct SignedIn {
    /// The name of the user.
    pub name: Name,
    /// The groups of the user.
    pub groups: Vec<Name>,
    /// When the credential expires.
    pub expires_at: Timestamp,
}

/// The result of removing a user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct UserRemoval {
    /// Describes each grant that a module has withdrawn, such as a role binding. Omitted if there were none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub withdrawn: Vec<String>,
}

impl UserRemoval {
    /// Creates the result of a removal.
    #[must_use]
    pub fn new(withdrawn: Vec<String>) -> Self {
        UserRemoval { withdrawn }
    }
}

impl UserRecord {
    /// Creates a user record.
    #[must_use]
    pub fn new(name: Name, groups: Vec<Name>, credentials: Vec<CredentialRecord>) -> Self {
        UserRecord { name, groups, credentials }
    }
}

impl CredentialRecord {
    /// Creates a credential record.
    #[must_use]
    pub fn new(fingerprint: Fingerprint, kind: CredentialKind, created_at: Timestamp, expires_at: Timestamp) -> Self {
        CredentialRecord { fingerprint, kind, created_at, expires_at }
    }
}

impl CredentialKind {
    /// The wire representation.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            CredentialKind::Certificate => "certificate",
            CredentialKind::Token => "token",
            CredentialKind::Session => "session",
            CredentialKind::Invitation => "invitation",
        }
    }
}

impl UserRequest {
    /// Creates a request for an invitation.
    #[must_use]
    pub fn invitation(name: Name) -> Self {
        UserRequest { name, groups: Vec::new(), token: false, expire_after: None, renewable: false }
    }

    /// Creates a request for a bearer token.
    #[must_use]
    pub fn token(name: Name) -> Self {
        UserRequest { token: true, ..UserRequest::invitation(name) }
    }

    /// Sets the user's groups.
    #[must_use]
    pub fn groups(mut self, groups: impl IntoIterator<Item = Name>) -> Self {
        self.groups = groups.into_iter().collect();
        self
    }

    /// Sets the credential's lifetime.
    #[must_use]
    pub fn expire_after(mut self, duration: Duration) -> Self {
        self.expire_after = Some(duration);
        self
    }
}

impl InvitationRequest {
    /// Creates a request to accept the invitation with this secret.
    #[must_use]
    pub fn new(secret: Secret) -> Self {
        InvitationRequest { secret }
    }
}

impl SignedIn {
    /// Creates the response.
    #[must_use]
    pub fn new(name: Name, groups: Vec<Name>, expires_at: Timestamp) -> Self {
        SignedIn { name, groups, expires_at }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_needs_only_a_name() {
        let parsed: UserRequest = serde_json::from_str(r#"{"name":"alice"}"#).unwrap();
        assert_eq!(parsed, UserRequest::invitation("alice".parse().unwrap()));
        let parsed: UserRequest =
            serde_json::from_str(r#"{"name":"ci","groups":null,"token":true,"expire_after":1000000000}"#).unwrap();
        let expected = UserRequest::token("ci".parse().unwrap()).expire_after(Duration::from_secs(1));
        assert_eq!(parsed, expected);
        assert!(serde_json::from_str::<UserRequest>(r#"{"name":"a_b"}"#).is_err());
    }

    #[test]
    fn access_that_ends_soon_is_reported_unless_it_was_renewed() {
        const DAY: u64 = 24 * 3600;
        let begin = Timestamp::from_unix_seconds(1_800_000_000).unwrap();
        let at = |day: u64| begin.checked_add(Duration::from_secs(day * DAY)).unwrap();
        let credential = |kind, from, to| {
            CredentialRecord::new(Fingerprint::of_der(format!("{from} {to}").as_bytes()), kind, at(from), at(to))
        };
        let ending = |credentials: &[CredentialRecord], now| {
            UserRecord::new("prometheus".parse().unwrap(), Vec::new(), credentials.to_vec()).ending(at(now)).len()
        };
        let (token, certificate) = (CredentialKind::Token, CredentialKind::Certificate);
        let year = [credential(token, 0, 365)];
        assert_eq!([334, 336, 366, 396].map(|now| ending(&year, now)), [0, 1, 1, 0]);
        let month = [credential(token, 0, 30)];
        assert_eq!([22, 23].map(|now| ending(&month, now)), [0, 1]);
        assert_eq!(ending(&[credential(token, 0, 1)], 0), 0, "a job made it for itself");
        assert_eq!(ending(&[credential(CredentialKind::Session, 0, 30)], 29), 0);
        assert_eq!(ending(&[credential(token, 0, 30), credential(token, 20, 50)], 29), 0, "there is a new one");
        assert_eq!(ending(&[credential(token, 0, 30), credential(certificate, 20, 365)], 29), 1);
    }

    #[test]
    fn a_kind_is_the_same_text_on_the_wire_and_in_a_listing() {
        for kind in
            [CredentialKind::Certificate, CredentialKind::Token, CredentialKind::Session, CredentialKind::Invitation]
        {
            assert_eq!(serde_json::to_string(&kind).unwrap(), format!("\"{}\"", kind.as_str()));
        }
    }
}

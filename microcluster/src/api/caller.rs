//! The authenticated identity of a request's caller.

use std::net::SocketAddr;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderName, HeaderValue};
use microcluster_client::{Fingerprint, Name};

use crate::users::User;

/// The client that sent a request. Handlers use it as an extractor, and custom access checks receive it as an argument.
///
/// ```
/// use microcluster::{Caller, Json};
///
/// async fn who(caller: Caller) -> Json<String> {
///     Json(match caller {
///         Caller::Socket => "a user of this machine".into(),
///         Caller::Member(name) => format!("the member {name}"),
///         Caller::User(user) => format!("the user {}", user.full_name()),
///         _ => "an unknown client".into(),
///     })
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Caller {
    /// A local user of the control socket, who has all permissions. A request with a token runs as that token's user.
    Socket,
    /// A member of the cluster.
    Member(Name),
    /// An authenticated user: a person or service that is not a member.
    User(User),
    /// A client whose certificate belongs to neither a member nor a user. It has proven only that it holds the private
    /// key.
    Certificate(Fingerprint),
    /// A client without a certificate.
    Anonymous,
}

/// An extractor that tells whether the request is a notification: part of a fan-out to all members, which the receiver
/// must not repeat.
///
/// ```
/// use microcluster::{Notification, Response};
///
/// async fn cache_clear(Notification(is_fan_out): Notification) -> Response {
///     if !is_fan_out {
///         println!("now notify the other members");
///     }
///     Response::empty()
/// }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Notification(pub bool);

/// An extractor for the client's address, also in a request that another member has forwarded.
///
/// `None` on the control socket, where clients have no address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientAddress(pub Option<SocketAddr>);

/// An extractor for the TLS certificates that the client presented, for handlers that verify them against a CA.
///
/// The daemon has checked only that the client holds the private key of the first certificate. It has not verified the
/// issuers, the dates or the key usage.
///
/// ```
/// use microcluster::{ClientCertificates, Json};
///
/// async fn chain_length(certificates: ClientCertificates) -> Json<usize> {
///     Json(certificates.chain().len())
/// }
/// ```
#[doc(alias = "mtls")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientCertificates(Option<Arc<[Vec<u8>]>>);

impl ClientCertificates {
    pub(crate) fn new(chain: impl IntoIterator<Item = Vec<u8>>) -> ClientCertificates {
        ClientCertificates(Some(chain.into_iter().collect()))
    }

    /// The certificates in DER: the client's own, followed by any intermediates. Empty if the client presented none,
    /// and on the control socket. A forwarded request has its caller's chain, unless that exceeds 16 KiB.
    #[must_use]
    pub fn chain(&self) -> &[Vec<u8>] {
        self.0.as_deref().unwrap_or_default()
    }
}

/// Marks a request that a member forwarded, and names the caller. It is trusted only in requests from members.
pub(super) const PASSED_ON: HeaderName = HeaderName::from_static("microcluster-passed-on");

/// Whether another member has forwarded the request to this one.
pub(crate) fn is_forwarded(request: &axum::extract::Request) -> bool {
    request.headers().contains_key(PASSED_ON)
}

impl Caller {
    pub(super) fn to_header(&self) -> HeaderValue {
        let text = match self {
            Caller::Socket => "socket".to_owned(),
            Caller::Anonymous => "anonymous".to_owned(),
            Caller::Member(name) => format!("member {name}"),
            Caller::Certificate(fingerprint) => format!("certificate {fingerprint}"),
            Caller::User(User { name, groups, issued: Some(issued) }) => {
                format!("issued {}", STANDARD.encode(serde_json::to_vec(&(name, groups, issued)).unwrap_or_default()))
            }
            Caller::User(User { name, groups, .. }) => {
                groups.iter().fold(format!("user {name}"), |text, group| format!("{text} {group}"))
            }
        };
        // Names and fingerprints are always valid in a header.
        HeaderValue::try_from(text).unwrap_or(HeaderValue::from_static("anonymous"))
    }

    /// An unknown value is `Anonymous`.
    pub(super) fn from_header(value: &HeaderValue) -> Caller {
        let text = value.to_str().unwrap_or_default();
        match text.split_once(' ') {
            None if text == "socket" => Caller::Socket,
            Some(("member", name)) => name.parse().map_or(Caller::Anonymous, Caller::Member),
            Some(("user", names)) => {
                let names: Option<Vec<Name>> = names.split(' ').map(|name| name.parse().ok()).collect();
                let user = names.and_then(|names| Some(User::new(names.first()?.clone(), names[1..].to_vec())));
                user.map_or(Caller::Anonymous, Caller::User)
            }
            Some(("issued", text)) => {
                let fields = STANDARD.decode(text).ok().and_then(|json| serde_json::from_slice(&json).ok());
                fields.map_or(Caller::Anonymous, |(name, groups, issued)| Caller::User(User { name, groups, issued }))
            }
            Some(("certificate", text)) => text.parse().map_or(Caller::Anonymous, Caller::Certificate),
            _ => Caller::Anonymous,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_survives_the_header() {
        let fingerprint = Fingerprint::of_der(b"x");
        for caller in [
            Caller::Socket,
            Caller::Anonymous,
            Caller::Member("c1.example".parse().unwrap()),
            Caller::Certificate(fingerprint),
            Caller::User(User::new("alice".parse().unwrap(), Vec::new())),
            Caller::User(User::new("ci".parse().unwrap(), vec!["admins".parse().unwrap(), "a.b".parse().unwrap()])),
        ] {
            assert_eq!(Caller::from_header(&caller.to_header()), caller);
        }
        for text in
            ["", "root", "member", "member a b", "certificate x", "socket x", "user", "user ", "user a  b", "user a_b"]
        {
            assert_eq!(Caller::from_header(&HeaderValue::from_static(text)), Caller::Anonymous, "{text}");
        }
    }
}

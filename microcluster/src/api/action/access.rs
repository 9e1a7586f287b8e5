//! Access control for an application's actions.

use std::fmt;
use std::future::Future;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, OnceLock};

use http::{HeaderMap, Method, Uri};
use microcluster_client::{Name, NameError};

use crate::api::{AcceptedClient, AccessCheck, Caller, ClientCertificates, Head, RouteAccess, Users, application_key};
use crate::error::Error;
use crate::state::State;

/// The callers that are authorized to use an action. Control socket users may use every action served on the socket,
/// unless a custom check rejects them.
#[doc(alias("authorization", "permissions", "rbac"))]
#[derive(Clone, Default)]
#[non_exhaustive]
pub enum Access {
    /// Cluster members, authenticated by their certificates. This is the default.
    #[default]
    Member,
    /// All clients, including unauthenticated ones.
    Open,
    /// Members and all authenticated users, regardless of group.
    User,
    /// Members and the users in one group. Created by [`Access::group`].
    Group(Group),
    /// Callers that a custom check accepts. Created by [`Access::check`].
    Check(Check),
}

/// A group of users.
#[derive(Clone, Debug)]
pub struct Group(String);

/// A custom access check.
#[derive(Clone)]
pub struct Check(AccessCheck);

/// A request without its body, for [`Access::check_request`] and
/// [`Builder::authenticate`](crate::Builder::authenticate).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RequestHead {
    /// The method.
    pub method: Method,
    /// The path and the query.
    pub uri: Uri,
    /// The headers.
    pub headers: HeaderMap,
    /// The client's certificate chain, also in a forwarded request. **It is unverified**: the client has proven only
    /// that it holds the key of the first certificate. Check the signatures, the dates and the key usage yourself.
    pub certificates: ClientCertificates,
    accepted: Option<Arc<OnceLock<AcceptedClient>>>,
}

impl RequestHead {
    /// Tells the daemon that this access check has verified the credentials of `client`. If the check then succeeds,
    /// the limits for unauthenticated clients no longer apply to the connection, and the request counts against
    /// `client`, as in [`State::on_behalf_of`]. A check's `Ok` alone changes no limit, because it may admit everyone.
    ///
    /// The limits return when the request is revoked, or a minute after the last such request. `authenticate` need not
    /// call this: returning a user has the same effect.
    ///
    /// ```
    /// use microcluster::{Access, ClientCertificates, Error};
    ///
    /// # fn verify_with_own_ca(_: &ClientCertificates) -> Option<String> { None }
    /// let access = Access::check_request(|_state, _caller, request| async move {
    ///     let name = verify_with_own_ca(&request.certificates).ok_or_else(|| Error::forbidden("unknown client"))?;
    ///     request.authenticated_as(name);
    ///     Ok(())
    /// });
    /// # let _ = access;
    /// ```
    pub fn authenticated_as(&self, client: impl Hash) {
        if let Some(accepted) = &self.accepted {
            let mut name = HashedBytes::default();
            client.hash(&mut name);
            accepted.get_or_init(|| AcceptedClient { key: application_key(client), name: name.0 });
        }
    }
}

/// Collects the bytes that a value gives to a hasher.
#[derive(Default)]
struct HashedBytes(Vec<u8>);

impl Hasher for HashedBytes {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        self.0.len() as u64
    }
}

impl From<Head<'_>> for RequestHead {
    fn from(head: Head<'_>) -> Self {
        RequestHead {
            method: head.method.clone(),
            uri: head.uri.clone(),
            headers: head.headers.clone(),
            certificates: head.certificates.clone(),
            accepted: head.accepted.cloned(),
        }
    }
}

impl Access {
    /// Allows the users in a group to use the action. The application defines what the group means, and an admin adds
    /// users to it with `microctl users add NAME --group GROUP`.
    ///
    /// ```
    /// use microcluster::{Access, Response, action};
    ///
    /// async fn restart() -> Response {
    ///     Response::empty()
    /// }
    ///
    /// let action = action(restart).access(Access::group("operators"));
    /// # let _ = action;
    /// ```
    pub fn group(name: impl Into<String>) -> Access {
        Access::Group(Group(name.into()))
    }

    /// Authorizes callers with a custom check. If the check returns an error, usually [`Error::forbidden`], that error
    /// is the response.
    ///
    /// While the request, its stream or its WebSocket is open, the check runs again every 3 seconds, and at the next
    /// read or write after a table that it has read or written has changed. A 401 or 403 then
    /// [revokes](crate::Revocation) the request. The writes of a repetition are rolled back. [`Access::once`] turns the
    /// repetitions off.
    ///
    /// ```
    /// use microcluster::{Access, Caller, Error};
    ///
    /// let access = Access::check(|_state, caller| async move {
    ///     match caller {
    ///         Caller::Socket | Caller::Member(_) => Ok(()),
    ///         _ => Err(Error::forbidden("this is for members and for this machine")),
    ///     }
    /// });
    /// # let _ = access;
    /// ```
    ///
    /// After another error of a repeated check, only that read or write fails.
    pub fn check<F, R>(check: F) -> Access
    where
        F: Fn(State, Caller) -> R + Send + Sync + 'static,
        R: Future<Output = Result<(), Error>> + Send + 'static,
    {
        Access::Check(Check(AccessCheck {
            run: Arc::new(move |state, caller, _| Box::pin(check(state, caller))),
            is_repeated: true,
        }))
    }

    /// Like [`Access::check`], but the check also receives the request's method, URI, headers and certificates.
    ///
    /// ```
    /// use microcluster::axum::http::Method;
    /// use microcluster::{Access, Error};
    ///
    /// let access = Access::check_request(|_state, _caller, request| async move {
    ///     let is_signed = request.headers.contains_key("x-signature");
    ///     if request.method == Method::GET || is_signed { Ok(()) } else { Err(Error::forbidden("sign the request")) }
    /// });
    /// # let _ = access;
    /// ```
    pub fn check_request<F, R>(check: F) -> Access
    where
        F: Fn(State, Caller, RequestHead) -> R + Send + Sync + 'static,
        R: Future<Output = Result<(), Error>> + Send + 'static,
    {
        Access::Check(Check(AccessCheck {
            run: Arc::new(move |state, caller, head| Box::pin(check(state, caller, head.into()))),
            is_repeated: true,
        }))
    }

    /// Runs a custom check only when the request arrives. Use this for a check that cannot succeed twice, such as one
    /// that redeems a single-use ticket. It has no effect on the other kinds of access.
    #[must_use]
    pub fn once(self) -> Access {
        match self {
            Access::Check(Check(check)) => Access::Check(Check(AccessCheck { is_repeated: false, ..check })),
            other => other,
        }
    }

    /// The name of a group that no user can be in. A group at an issuer can have any name after that of the issuer.
    pub(crate) fn impossible_group(&self) -> Option<(&str, NameError)> {
        match self {
            Access::Group(Group(name)) => {
                let issuer = name.split_once(':').filter(|(_, group)| !group.is_empty()).map(|(issuer, _)| issuer);
                Some((name, issuer.unwrap_or(name).parse::<Name>().err()?))
            }
            _ => None,
        }
    }

    pub(crate) fn into_parts(self) -> (RouteAccess, Users, Option<AccessCheck>) {
        match self {
            Access::Member => (RouteAccess::Member, Users::None, None),
            Access::Open => (RouteAccess::Open, Users::None, None),
            Access::User => (RouteAccess::Member, Users::All, None),
            Access::Group(Group(name)) => (RouteAccess::Member, Users::In(vec![name]), None),
            Access::Check(Check(check)) => (RouteAccess::Open, Users::None, Some(check)),
        }
    }
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Access::Member => "Member",
            Access::Open => "Open",
            Access::User => "User",
            Access::Group(Group(name)) => return write!(f, "Group({name:?})"),
            Access::Check(_) => "Check",
        })
    }
}

impl fmt::Debug for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Check")
    }
}

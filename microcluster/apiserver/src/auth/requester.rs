//! The identity behind a request: the user name and groups that RBAC and admission rules see.

use std::collections::BTreeMap;

use microcluster::axum::extract::FromRequestParts;
use microcluster::axum::http::HeaderMap;
use microcluster::axum::http::request::Parts;
use microcluster::{Access, Caller, Describe, Error};
use percent_encoding::percent_decode_str;

use crate::wire::api_error::{ApiError, Result};

/// The groups whose users may do everything. Members and the control socket are in the first one.
pub(crate) const MASTERS: &str = "system:masters";
const ADMINS: &str = "admins";
/// The group of all users that have proven who they are.
const AUTHENTICATED: &str = "system:authenticated";
/// The user who has not signed in, and the group of it. Programs act for this user to see what unauthenticated clients
/// may do.
const ANONYMOUS: &str = "system:anonymous";
const UNAUTHENTICATED: &str = "system:unauthenticated";
/// The group whose users may read.
const VIEWERS: &str = "viewers";
/// The headers of a caller that acts for another user, such as `kubectl --as`.
const ACT_AS: &str = "impersonate-";
const ACT_AS_USER: &str = "impersonate-user";
const ACT_AS_GROUP: &str = "impersonate-group";
const ACT_AS_UID: &str = "impersonate-uid";
const ACT_AS_EXTRA: &str = "impersonate-extra-";

/// The user on whose behalf a request runs. Handlers can take it as an extractor.
///
/// Behind [`by_roles`](crate::by_roles) and in [`ApiServer::resources`](crate::ApiServer::resources), it is the user
/// that RBAC authorized. Elsewhere it is the user, member or control socket that opened the connection.
#[doc(alias = "UserInfo")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Requester {
    /// The user name. A member is `system:node:NAME`, and the daemon itself is `system:admin`.
    pub name: String,
    /// The UID of a service account. Empty for other users.
    pub uid: String,
    /// The groups of the user.
    pub groups: Vec<String>,
    /// Extra attributes supplied by an impersonating client or by the host cluster.
    pub extra: BTreeMap<String, Vec<String>>,
    pub(crate) is_from_host: bool,
}

impl<S: Send + Sync> FromRequestParts<S> for Requester {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Requester, Error> {
        match parts.extensions.get::<Requester>() {
            Some(user) => Ok(user.clone()),
            None => Ok(Requester::of(&Caller::from_request_parts(parts, state).await?)?),
        }
    }
}

impl Describe for Requester {}

/// Lets every connection through to [`Requester::of`], whose rejection clients can read as a `Status`. With a check,
/// the SDK also finds members that have just joined.
pub(crate) fn access() -> Access {
    Access::check(|_state, _caller| async { Ok(()) }).once()
}

impl Requester {
    /// The requester behind a connection.
    pub(crate) fn of(caller: &Caller) -> Result<Requester> {
        match caller {
            Caller::Socket => Ok(Requester::new("system:admin", [MASTERS])),
            Caller::Member(name) => Ok(Requester::new(format!("system:node:{name}"), [MASTERS])),
            Caller::User(user) => Ok(Requester::new(user.full_name(), user.cluster_groups())),
            _ => Err(ApiError::forbidden(
                "only users and members of the cluster may use the API server: `microctl kubeconfig` writes a file \
                 with a token",
            )),
        }
    }

    /// Creates an authenticated user.
    #[must_use]
    pub fn new<'a>(name: impl Into<String>, groups: impl IntoIterator<Item = &'a str>) -> Requester {
        let groups = groups.into_iter().chain([AUTHENTICATED]).map(Into::into).collect();
        Requester { name: name.into(), groups, ..Requester::default() }
    }

    /// Returns whether the user belongs to `group`.
    #[must_use]
    pub fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|joined| joined == group)
    }

    /// Returns whether this is a user of the host cluster of an [aggregated](crate::ApiServer::aggregated) server. Such
    /// a user's name and groups are the host's, even if this cluster has the same ones.
    #[must_use]
    pub fn is_from_host(&self) -> bool {
        self.is_from_host
    }

    /// What tells the shares of two requesters apart. A host cluster can have a user of the same name.
    pub(crate) fn share(&self) -> (bool, String) {
        (self.is_from_host, self.name.clone())
    }

    /// The same name and groups as a user whom the host cluster has authenticated.
    pub(crate) fn in_host(mut self) -> Requester {
        if self.name != ANONYMOUS && !self.is_in(UNAUTHENTICATED) && !self.is_in(AUTHENTICATED) {
            self.groups.push(AUTHENTICATED.to_owned());
        }
        Requester { is_from_host: true, ..self }
    }

    /// The groups that a user is in because of the name: service accounts have groups of their own.
    pub(crate) fn groups_by_name(&self) -> Vec<String> {
        if self.name == ANONYMOUS {
            return vec![UNAUTHENTICATED.to_owned()];
        }
        let account = self.name.strip_prefix("system:serviceaccount:").and_then(|account| account.split_once(':'));
        let account_groups = account
            .map(|(namespace, _)| ["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")]);
        account_groups.into_iter().flatten().chain([AUTHENTICATED.to_owned()]).collect()
    }

    /// Whether the user may do everything, whatever the roles say.
    pub(crate) fn may_everything(&self) -> bool {
        self.is_in_own(MASTERS) || self.is_in_own(ADMINS)
    }

    /// Whether this is a member or the daemon itself.
    pub(crate) fn is_member(&self) -> bool {
        self.is_in_own(MASTERS)
    }

    /// Whether the user may read, whatever the roles say.
    pub(crate) fn may_read(&self) -> bool {
        self.is_in_own(VIEWERS)
    }

    /// Whether the user is in a group of this cluster, not in a host's group of the same name.
    fn is_in_own(&self, group: &str) -> bool {
        !self.is_from_host && self.is_in(group)
    }

    /// The user that the headers name, if the caller wants to act for another one.
    pub(crate) fn acted_for(headers: &HeaderMap) -> Result<Option<Requester>> {
        if !headers.keys().any(|name| name.as_str().starts_with(ACT_AS)) {
            return Ok(None);
        }
        let texts = |name: &str| -> Vec<String> {
            headers.get_all(name).iter().filter_map(|value| value.to_str().ok().map(Into::into)).collect()
        };
        let (names, groups) = (texts(ACT_AS_USER), texts(ACT_AS_GROUP));
        let mut extra: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for name in headers.keys() {
            if let Some(key) = name.as_str().strip_prefix(ACT_AS_EXTRA) {
                let key = percent_decode_str(key).decode_utf8_lossy().into_owned();
                extra.insert(key, texts(name.as_str()));
            }
        }
        let uid = texts(ACT_AS_UID).into_iter().next().unwrap_or_default();
        match names.as_slice() {
            [] if groups.is_empty() && extra.is_empty() && uid.is_empty() => Ok(None),
            [name] if !name.is_empty() => {
                let mut user = Requester { name: name.clone(), uid, groups, extra, is_from_host: false };
                for group in user.groups_by_name() {
                    if !user.is_in(&group) {
                        user.groups.push(group);
                    }
                }
                Ok(Some(user))
            }
            _ => Err(ApiError::bad_request("impersonation requires exactly one Impersonate-User header")),
        }
    }
}

#[cfg(test)]
mod tests {
    use microcluster::axum::http::{HeaderName, HeaderValue};

    use super::*;

    fn acted_for(headers: &[(&str, &str)]) -> Result<Option<Requester>> {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(name.parse::<HeaderName>().unwrap(), HeaderValue::from_str(value).unwrap());
        }
        Requester::acted_for(&map)
    }

    #[test]
    fn headers_name_the_user_that_a_caller_acts_for() {
        assert_eq!(acted_for(&[("accept", "x")]).unwrap(), None);
        let user = acted_for(&[
            ("Impersonate-User", "ann@example.org"),
            ("Impersonate-Group", "a"),
            ("Impersonate-Group", "b"),
            ("Impersonate-Extra-scopes%2fx", "view"),
            ("Impersonate-Uid", "u1"),
        ]);
        let user = user.unwrap().unwrap();
        assert_eq!(user.uid, "u1");
        assert_eq!((user.name.as_str(), user.groups.join(" ")), ("ann@example.org", "a b system:authenticated".into()));
        assert_eq!(user.extra["scopes/x"], ["view"]);
        let account = acted_for(&[("Impersonate-User", "system:serviceaccount:shop:till")]).unwrap().unwrap();
        assert!(account.is_in("system:serviceaccounts:shop"));
        for wrong in [&[("Impersonate-Group", "a")][..], &[("Impersonate-User", "")], &[("Impersonate-Uid", "1")]] {
            assert!(acted_for(wrong).is_err(), "{wrong:?}");
        }
    }
}

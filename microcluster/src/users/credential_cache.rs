//! An in-memory cache of all valid user credentials.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use microcluster_client::{CredentialKind, Fingerprint, Name, Timestamp};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::sql_grants::GrantTable;
use super::table;
use crate::db::{Denial, Premise, Requirement};
use crate::error::Error;

/// The maximum number of characters that the [`User::name`] of an issuer's user takes from the full name.
const READABLE_MAX: usize = 30;

/// The groups that have permissions without a grant.
const BUILT_IN_GROUPS: [&str; 3] = ["admins", "viewers", "approvers"];

/// How long a request of a user whom the application has authenticated may stay open.
const EXTERNAL_LIFETIME: Duration = Duration::from_hours(24);

/// A user of the cluster: a person or client that is not a cluster member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct User {
    /// The user's name. An OIDC user (see [`Issuers`](crate::Issuers)) may have a name that is not a
    /// valid [`Name`]. This field then holds a unique, stable substitute, and [`User::full_name`]
    /// returns the display name.
    pub name: Name,
    /// The user's groups. The application defines what each group may do, except that `admins`,
    /// `viewers` and `approvers` have built-in permissions on the Core API. For an [external](User::external) user, that
    /// needs [`Builder::grants_built_in_groups`](crate::Builder::grants_built_in_groups).
    pub groups: Vec<Name>,
    /// Boxed, because each request has a user.
    pub(crate) issued: Option<Box<Issued>>,
}

/// An issuer's claims about its user. Each string starts with the issuer's name and a colon.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Issued {
    name: String,
    groups: Vec<String>,
    /// The application has chosen [`User::groups`], and may mean something else by the name of a built-in group.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_own_groups: bool,
}

/// A credential that is valid on this member.
#[derive(Debug)]
pub(crate) struct Credential {
    pub user: User,
    pub kind: CredentialKind,
    pub fingerprint: Fingerprint,
    pub expires_at: Timestamp,
    /// From when the holder may renew it.
    pub renewal_due_at: Option<Timestamp>,
    /// Why the user of an issuer's token may have fewer permissions than expected.
    pub warning: Option<&'static str>,
    /// Cancelled when the credential is revoked or expires, and when the groups of its user change.
    ended: CancellationToken,
    /// When an issuer's token expires. No table stores such a token.
    ends_at: Option<Instant>,
    /// The premise that the credential's row exists. Created on first use; `None` for a credential that is not stored.
    premise: Option<OnceLock<Arc<Premise>>>,
}

#[derive(Debug, Default)]
pub(crate) struct CredentialCache {
    credentials: RwLock<Credentials>,
    /// `None` until the table has been read.
    pub(super) sql_grants: RwLock<Option<Arc<GrantTable>>>,
    /// The number of the last change of a user that was read. Held while the tables are read, so that an older result
    /// does not overwrite a newer one.
    pub(super) last_change: Mutex<Option<i64>>,
}

/// The credentials with their indexes, so that a change reads no others.
#[derive(Debug, Default)]
struct Credentials {
    all: HashMap<Fingerprint, Arc<Credential>>,
    by_user: HashMap<Name, Vec<Fingerprint>>,
    by_expiry: BTreeSet<(Timestamp, Fingerprint)>,
}

impl User {
    pub(crate) fn new(name: Name, groups: Vec<Name>) -> User {
        User { name, groups, issued: None }
    }

    /// Creates a user whom the application has [authenticated](crate::Builder::authenticate) itself. Its
    /// [full name](User::full_name) is `app:` followed by `name`, so it cannot be mistaken for a user of the cluster.
    pub fn external(name: &str, groups: impl IntoIterator<Item = Name>) -> User {
        let issued = Issued { name: format!("app:{name}"), groups: Vec::new(), has_own_groups: true };
        User { name: substitute(&issued.name), groups: groups.into_iter().collect(), issued: Some(Box::new(issued)) }
    }

    /// The name to use for display and for RBAC: [`User::name`], or a string such as
    /// `corp:alice@example.com` for an OIDC user.
    #[must_use]
    pub fn full_name(&self) -> &str {
        self.issued.as_ref().map_or(self.name.as_str(), |issued| &issued.name)
    }

    /// Returns [`User::groups`] and, for an OIDC user, the groups from the issuer, such as `corp:developers`.
    pub fn all_groups(&self) -> impl Iterator<Item = &str> {
        let at_issuer = self.issued.iter().flat_map(|issued| &issued.groups).map(String::as_str);
        self.groups.iter().map(Name::as_str).chain(at_issuer)
    }

    /// The groups that count for the Core API, for SQL and for the API server.
    #[doc(hidden)]
    pub fn cluster_groups(&self) -> impl Iterator<Item = &str> {
        let has_own_groups = self.issued.as_ref().is_some_and(|issued| issued.has_own_groups);
        self.all_groups().filter(move |group| !(has_own_groups && BUILT_IN_GROUPS.contains(group)))
    }

    /// Gives the built-in groups of an external user their permissions.
    pub(crate) fn with_built_in_groups(mut self) -> User {
        self.issued.iter_mut().for_each(|issued| issued.has_own_groups = false);
        self
    }

    /// Whether the user is in one of [`User::all_groups`].
    ///
    /// ```
    /// use microcluster::{Access, Caller, Error};
    ///
    /// let access = Access::check(|_state, caller| async move {
    ///     match caller {
    ///         Caller::User(user) if user.is_in("operators") => Ok(()),
    ///         _ => Err(Error::forbidden("this is for operators")),
    ///     }
    /// });
    /// # let _ = access;
    /// ```
    pub fn is_in(&self, group: &str) -> bool {
        self.all_groups().any(|joined| joined == group)
    }
}

/// Verifies the tokens of issuers outside the cluster.
pub(crate) trait TokenVerifier: Send + Sync {
    /// The user of a token. `None` for a token that names no known issuer: it may be one of the application.
    fn verify<'a>(&'a self, token: &'a str, now: Timestamp) -> BoxFuture<'a, Result<Option<Verified>, Error>>;
}

/// The user of an issuer's valid token.
pub(crate) struct Verified {
    /// `ISSUER:NAME`.
    pub name: String,
    /// The groups at the issuer, each as `ISSUER:GROUP`.
    pub claimed_groups: Vec<String>,
    /// The groups of the cluster that the operator gives this user.
    pub groups: Vec<Name>,
    /// When the token expires.
    pub ends_at: Timestamp,
    /// Why the user may have fewer permissions than expected.
    pub warning: Option<&'static str>,
}

impl Credential {
    fn new(user: User, kind: CredentialKind, fingerprint: Fingerprint, expires_at: Timestamp) -> Self {
        let (ended, premise) = (CancellationToken::new(), Some(OnceLock::new()));
        Self { user, kind, fingerprint, expires_at, renewal_due_at: None, warning: None, ended, ends_at: None, premise }
    }

    /// What a request with this credential depends on. `None` if the cluster cannot revoke the credential.
    pub fn requirement(&self) -> Option<Requirement> {
        let create = || Premise::of_cluster(table::belongs_to(self.fingerprint, &self.user.name, &self.user.groups));
        let premise = Arc::clone(self.premise.as_ref()?.get_or_init(create));
        Some(Requirement { premise, review: None, denial: Denial::Credential, is_initial: false })
    }

    /// Whether this credential of `user` was created by the cluster, rather than by an issuer or the application.
    pub fn is_stored(user: &User, fingerprint: Fingerprint) -> bool {
        user.issued.is_none() && fingerprint != Fingerprint::of_der(user.full_name().as_bytes())
    }

    /// Whether the application's `authenticate` has returned this user.
    pub fn is_of_application(&self) -> bool {
        self.premise.is_none() && self.kind == CredentialKind::Certificate
    }

    /// Creates the credential for a valid token from an issuer.
    pub fn issued(user: Verified, token: &str, now: Timestamp) -> Credential {
        let Verified { name, claimed_groups, groups, ends_at, warning } = user;
        let (substitute, issued) = (substitute(&name), Issued { name, groups: claimed_groups, has_own_groups: false });
        let user = User { name: substitute, groups, issued: Some(Box::new(issued)) };
        let credential = Credential::new(user, CredentialKind::Token, Fingerprint::of_der(token.as_bytes()), ends_at);
        let ends_at = Instant::now().checked_add(ends_at.since(now).unwrap_or_default());
        Credential { warning, ends_at, premise: None, ..credential }
    }

    /// The credential of one request whose user the application has authenticated.
    pub fn of_application(user: User, now: Timestamp) -> Credential {
        let fingerprint = Fingerprint::of_der(user.full_name().as_bytes());
        let expires_at = now.checked_add(EXTERNAL_LIFETIME).unwrap_or(now);
        // The kind is not `Token`, because a token could be exchanged for a session that the application cannot revoke.
        let credential = Credential::new(user, CredentialKind::Certificate, fingerprint, expires_at);
        Credential { ends_at: Instant::now().checked_add(EXTERNAL_LIFETIME), premise: None, ..credential }
    }

    pub fn has_ended(&self) -> bool {
        self.ends_at.map_or_else(|| self.ended.is_cancelled(), |ends_at| ends_at <= Instant::now())
    }

    /// Completes when the credential expires or is revoked.
    pub fn ended(&self) -> impl Future<Output = ()> + Send + use<> {
        let (ended, ends_at) = (self.ended.clone(), self.ends_at);
        async move {
            match ends_at {
                Some(ends_at) => tokio::time::sleep_until(ends_at).await,
                None => ended.cancelled().await,
            }
        }
    }
}

/// A [`Name`] for any full name: its first letters and digits, and 128 bits of its SHA-256.
fn substitute(full_name: &str) -> Name {
    let readable = full_name.chars().map(|character| if character.is_ascii_alphanumeric() { character } else { '-' });
    let readable: String = readable.take(READABLE_MAX).collect();
    let name = format!("{readable}-{:.32}", Fingerprint::of_der(full_name.as_bytes()).to_string());
    // The string starts with the name of an issuer, ends with a digit, and has at most 63 of the allowed characters.
    #[allow(clippy::expect_used)]
    name.parse().expect("a valid name")
}

impl CredentialCache {
    /// Whether there are no users, in which case no lookup is needed.
    pub fn is_empty(&self) -> bool {
        self.credentials.read().all.is_empty()
    }

    /// The credential of this kind, if it is valid.
    pub fn find(&self, kind: CredentialKind, fingerprint: &Fingerprint, now: Timestamp) -> Option<Arc<Credential>> {
        let found = self.credentials.read().all.get(fingerprint).filter(|credential| credential.kind == kind)?.clone();
        (found.expires_at > now).then_some(found)
    }

    /// When the next credential expires.
    pub fn next_expiry(&self) -> Option<Timestamp> {
        self.credentials.read().by_expiry.first().map(|(expires_at, _)| *expires_at)
    }

    /// Replaces the credentials of all users, or `only` those of some, and cancels all that are no longer valid.
    pub(super) fn replace(&self, only: Option<&HashSet<Name>>, (users, rows): table::Rows, now: Timestamp) {
        let groups: HashMap<&Name, &Vec<Name>> = users.iter().map(|(name, groups)| (name, groups)).collect();
        let mut valid = HashMap::new();
        let mut current = self.credentials.write();
        for (name, row) in rows {
            let Some(groups) = groups.get(&name) else { continue };
            if row.kind == CredentialKind::Invitation || row.expires_at <= now {
                continue;
            }
            let user = User::new(name, (*groups).clone());
            let known = current.all.get(&row.fingerprint).filter(|known| known.user == user);
            let new = || {
                let credential = Credential::new(user, row.kind, row.fingerprint, row.expires_at);
                Arc::new(Credential { renewal_due_at: row.renewal_due_at(), ..credential })
            };
            valid.insert(row.fingerprint, known.cloned().unwrap_or_else(new));
        }
        let mut gone: Vec<Fingerprint> = match only {
            Some(names) => names.iter().filter_map(|name| current.by_user.get(name)).flatten().copied().collect(),
            None => current.all.keys().copied().collect(),
        };
        let expired = current.by_expiry.iter().take_while(|(expires_at, _)| *expires_at <= now);
        gone.extend(expired.map(|(_, fingerprint)| *fingerprint));
        gone.iter().filter(|fingerprint| !valid.contains_key(*fingerprint)).for_each(|gone| current.cancel(gone));
        for (fingerprint, credential) in valid {
            if !current.all.get(&fingerprint).is_some_and(|known| Arc::ptr_eq(known, &credential)) {
                current.cancel(&fingerprint);
                current.insert(credential);
            }
        }
    }
}

impl Credentials {
    fn insert(&mut self, credential: Arc<Credential>) {
        self.by_user.entry(credential.user.name.clone()).or_default().push(credential.fingerprint);
        self.by_expiry.insert((credential.expires_at, credential.fingerprint));
        self.all.insert(credential.fingerprint, credential);
    }

    /// Removes a credential, and closes everything that was opened with it.
    fn cancel(&mut self, fingerprint: &Fingerprint) {
        let Some(credential) = self.all.remove(fingerprint) else { return };
        credential.ended.cancel();
        self.by_expiry.remove(&(credential.expires_at, *fingerprint));
        if let Some(own) = self.by_user.get_mut(&credential.user.name) {
            own.retain(|other| other != fingerprint);
            if own.is_empty() {
                self.by_user.remove(&credential.user.name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;

    use super::table::CredentialRow;
    use super::*;

    #[test]
    fn a_credential_ends_when_it_is_revoked_or_expires_or_its_user_changes() {
        let (now, users) = (Timestamp::now(), CredentialCache::default());
        let later = |seconds| now.checked_add(Duration::from_secs(seconds)).unwrap();
        let name = |text: &str| text.parse::<Name>().unwrap();
        let row = |text: &str, seconds| {
            let fingerprint = Fingerprint::of_der(text.as_bytes());
            (name("alice"), CredentialRow::new(CredentialKind::Token, fingerprint, now, later(seconds)))
        };
        let rows = vec![row("stays", 9000), row("expires", 3000), row("revoked", 9000)];
        let viewer = || vec![(name("alice"), vec![name("viewers")])];
        users.replace(None, (viewer(), rows), now);
        let find = |text: &str| users.find(CredentialKind::Token, &Fingerprint::of_der(text.as_bytes()), now);
        let [stays, expires, revoked] = ["stays", "expires", "revoked"].map(|text| find(text).unwrap());
        assert_eq!(users.next_expiry(), Some(later(3000)));
        assert!(users.find(CredentialKind::Certificate, &stays.fingerprint, now).is_none(), "it is of another kind");
        let has_ended = |credential: &Credential| credential.ended().now_or_never().is_some();

        users.replace(None, (viewer(), vec![row("stays", 9000), row("expires", 3000)]), later(3000));
        assert!(has_ended(&expires) && has_ended(&revoked) && !has_ended(&stays));
        assert!(find("expires").is_none() && find("revoked").is_none());

        users.replace(None, (vec![(name("alice"), vec![name("admins")])], vec![row("stays", 9000)]), now);
        assert!(has_ended(&stays), "its user has other rights now");
        assert!(find("stays").unwrap().user.is_in("admins"));

        let (of_alice, bob) = (find("stays").unwrap(), name("bob"));
        let set_bob = |texts: &[&str]| {
            let rows = texts.iter().map(|text| (bob.clone(), row(text, 9000).1)).collect();
            users.replace(Some(&HashSet::from([bob.clone()])), (vec![(bob.clone(), Vec::new())], rows), now);
        };
        set_bob(&["new"]);
        let of_bob = find("new").unwrap();
        assert!(!has_ended(&of_alice) && find("stays").is_some(), "only bob was reloaded");
        set_bob(&["stays"]);
        assert!(has_ended(&of_bob) && find("new").is_none());
        assert!(has_ended(&of_alice) && find("stays").unwrap().user.name == bob, "it has another owner now");

        let of_bob = find("stays").unwrap();
        users.replace(Some(&HashSet::new()), (Vec::new(), Vec::new()), later(9000));
        assert!(has_ended(&of_bob) && users.is_empty(), "it expires although its user is not reloaded");

        users.replace(None, (Vec::new(), vec![row("stays", 9000)]), now);
        assert!(users.is_empty());
    }
}

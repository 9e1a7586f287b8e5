//! User management. A user is a person or client that is not a cluster member.
//!
//! The replicated tables are authoritative, and each member caches the valid credentials in memory.
//! When a credential is revoked or expires, the member closes everything that was opened with it.

pub(crate) mod credential_cache;
mod credential_expiry;
mod first_admin;
mod limits;
mod member_requirements;
mod pending_revocation;
mod reload;
pub(crate) mod removal;
mod renewal;
pub(crate) mod routes;
mod sql_grants;
mod table;
mod token_hashing;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use microcluster_client::{
    Client, CredentialKind, Fingerprint, Invitation, Name, Secret, SignedIn, UserRecord, UserRequest,
};

use crate::db::{self, AsInternal, Consistency, Database, Transaction};
use crate::error::{Chain, Error};
use crate::membership::join::token_encoding;
use crate::membership::local::LocalMember;
use crate::membership::observation::shared_read::SharedRead;
use crate::membership::tables::schema;

use credential_cache::CredentialCache;
pub use credential_cache::User;
pub(crate) use credential_cache::{Credential, TokenVerifier};
pub(crate) use credential_expiry::SESSION_LIFETIME;
use credential_expiry::{CERTIFICATE_LIFETIME, INVITATION_LIFETIME, TOKEN_LIFETIME, until};
pub(crate) use first_admin::FirstAdminCredential;
use member_requirements::MemberRequirements;
pub(crate) use pending_revocation::Revoked;
pub(crate) use reload::refresh_users;
pub(crate) use sql_grants::{GrantTable, ModuleTables, includes};
use table::{CredentialGrant, CredentialRow, Renewal};
pub(crate) use token_hashing::TOKEN_PREFIX;
use token_hashing::hash;

/// The path segments below `/core/1.0/users` that are reserved, and so cannot be user names.
const RESERVED: [&str; 2] = ["accept", "session"];
const ADMINS: &str = "admins";
/// Timeout for notifying another member of a change. A member that misses the request learns of it from the log.
const NOTIFY_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout of the linearizable read that looks up an unknown credential.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// The failure of [`Users::add`].
#[derive(Debug, thiserror::Error)]
pub(crate) enum AddUserError {
    /// The new user would take the place of this expired one, whose access the caller must withdraw first.
    #[error("the limit of users is reached, and other requests have taken the places of expired users; try again")]
    Evicts { name: Name },
    #[error(transparent)]
    Other(#[from] Error),
}

impl From<db::Error> for AddUserError {
    fn from(error: db::Error) -> AddUserError {
        AddUserError::Other(error.into())
    }
}

impl From<AddUserError> for Error {
    fn from(error: AddUserError) -> Error {
        match error {
            AddUserError::Evicts { .. } => Error::conflict(error.to_string()),
            AddUserError::Other(error) => error,
        }
    }
}

/// Manages users, their credentials and their SQL permissions.
pub(crate) struct Users {
    local: Arc<LocalMember>,
    system_db: Database,
    pub cache: CredentialCache,
    pub members: MemberRequirements,
    quorum_reads: SharedRead,
    pending_revocations: tokio::sync::broadcast::Sender<Revoked>,
}

impl Users {
    pub fn new(local: Arc<LocalMember>) -> Users {
        let pending_revocations = tokio::sync::broadcast::Sender::new(16);
        let (system_db, members) = (local.system_db.clone(), MemberRequirements::new(Arc::clone(&local)));
        let quorum_reads = SharedRead::default();
        Users { system_db, members, local, cache: CredentialCache::default(), quorum_reads, pending_revocations }
    }

    /// All users with their valid credentials.
    pub async fn list(&self) -> Result<Vec<UserRecord>, Error> {
        let rows = self.system_db.read(Consistency::Linearizable, table::all).await?;
        let now = self.local.now();
        Ok(records(rows, |credential| credential.expires_at > now))
    }

    /// How many credentials expire soon, or have expired without a replacement: see [`UserRecord::ending`].
    pub async fn expiring_credentials(&self) -> Result<usize, db::Error> {
        if !self.is_enabled() {
            return Ok(0);
        }
        let rows = self.system_db.read(Consistency::Local, table::all).await?;
        let now = self.local.now();
        Ok(records(rows, |_| true).iter().map(|user| user.ending(now).len()).sum())
    }

    /// Creates a user, or adds a credential to an existing one. Returns an invitation or a bearer token.
    ///
    /// At the limit of users, it evicts only `evictable`, whose access the caller has withdrawn. If another user is
    /// due, it changes nothing, and fails with [`AddUserError::Evicts`].
    pub async fn add(&self, request: UserRequest, evictable: Option<Name>) -> Result<Secret, AddUserError> {
        let UserRequest { name, groups, token: is_token, expire_after, renewable, .. } = request;
        if RESERVED.contains(&name.as_str()) {
            return Err(Error::bad_request(format!("a user cannot be named {name}: the API reserves this name")).into());
        }
        if renewable && is_token {
            return Err(Error::bad_request("a token cannot be renewable; create an invitation instead").into());
        }
        let lifetime = expire_after.unwrap_or(if is_token { TOKEN_LIFETIME } else { CERTIFICATE_LIFETIME });
        let now = self.local.now();
        let access_until = until(now, lifetime)?;
        let secret = token_encoding::new_secret();
        let credential = if is_token {
            CredentialRow::new(CredentialKind::Token, hash(&secret), now, access_until)
        } else {
            let ends_at = until(now, INVITATION_LIFETIME)?;
            let invitation = CredentialRow::new(CredentialKind::Invitation, hash(&secret), now, ends_at);
            let renewal = renewable.then_some(Renewal { origin: invitation.fingerprint, lifetime });
            CredentialRow { access_until: Some(access_until), renewal, ..invitation }
        };
        let grant = CredentialGrant { user: name.clone(), groups, credential };
        let write = self.system_db.internal().try_local_transaction(move |tx| match table::grant(tx, &grant, now)? {
            Some(name) if Some(&name) != evictable.as_ref() => Err(AddUserError::Evicts { name }),
            _ => Ok(()),
        });
        write.await?;
        tracing::info!(user = %name, is_token, "a user was granted access");
        self.notify_members(Some(&name)).await;
        if is_token {
            return Ok(Secret::new(format!("{TOKEN_PREFIX}{}", secret.expose())));
        }
        let rows = self.local.full_members().await?;
        let addresses = rows.iter().map(|row| row.identity.address).collect();
        let fingerprint = self.local.cluster_certificate.current().fingerprint();
        let mut invitation = Invitation::new(name, secret, fingerprint, addresses);
        invitation.hosts = rows.into_iter().filter_map(|row| row.host).collect();
        Ok(invitation.encode())
    }

    /// Replaces a user's groups. Its credentials stay valid, but the requests that the old groups have admitted stop.
    pub async fn set_groups(&self, name: Name, groups: Vec<Name>) -> Result<(), Error> {
        let user_name = name.clone();
        let write =
            self.system_db.internal().try_local_transaction(move |tx| table::set_groups(tx, &user_name, &groups));
        self.revoking(Some(Revoked::User(name.clone())), write).await?;
        tracing::info!(user = %name, "the groups of a user were replaced");
        self.notify_members(Some(&name)).await;
        Ok(())
    }

    /// Removes a user with all credentials.
    pub async fn remove(&self, name: Name) -> Result<(), Error> {
        let user_name = name.clone();
        let write = self.system_db.internal().try_local_transaction(move |tx| table::remove(tx, &user_name));
        self.revoking(Some(Revoked::User(name.clone())), write).await?;
        tracing::info!(user = %name, "a user was removed");
        self.notify_members(Some(&name)).await;
        Ok(())
    }

    /// Revokes one credential of a user, and its successors. `current` is the latest of them, or the credential itself.
    pub async fn revoke_credential(
        &self,
        name: Name,
        fingerprint: Fingerprint,
        current: Fingerprint,
    ) -> Result<(), Error> {
        let user_name = name.clone();
        let write =
            self.system_db.internal().try_local_transaction(move |tx| table::revoke(tx, &user_name, fingerprint));
        self.revoking(Some(Revoked::Credential(current)), write).await?;
        tracing::info!(user = %name, %fingerprint, "a credential was revoked");
        self.notify_members(Some(&name)).await;
        Ok(())
    }

    /// Turns an invitation into a credential: the certificate of the client that accepts it.
    pub async fn accept_invitation(
        &self,
        secret: &Secret,
        certificate: Option<Fingerprint>,
    ) -> Result<SignedIn, Error> {
        let certificate = certificate.ok_or_else(|| {
            Error::bad_request("connect with the client certificate that should become the user's credential")
        })?;
        if self.local.trust.is_trusted(&certificate) {
            return Err(Error::conflict(
                "this certificate belongs to a member of the cluster; use one that was created for the user",
            ));
        }
        let invitation = hash(secret);
        // Only the holder of an invitation may cause a write.
        let is_known = move |db: &rusqlite::Connection| table::is_usable(db, invitation, certificate);
        if !self.system_db.read(Consistency::Linearizable, is_known).await? {
            return Err(table::unusable_invitation());
        }
        let now = self.local.now();
        let accept = move |tx: &Transaction<'_>| table::accept(tx, invitation, certificate, now);
        let user = self.system_db.internal().try_local_transaction(accept).await?;
        tracing::info!(user = %user.name, fingerprint = %certificate, "an invitation was accepted");
        self.notify_members(Some(&user.name)).await;
        Ok(user)
    }

    /// Gives a browser access for an hour, with the permissions of a bearer token. Returns the secret of its cookie.
    pub async fn create_session(&self, token: &Credential) -> Result<(Secret, SignedIn), Error> {
        let secret = token_encoding::new_secret();
        let now = self.local.now();
        let expires_at = until(now, SESSION_LIFETIME)?.min(token.expires_at);
        let mut session = CredentialRow::new(CredentialKind::Session, hash(&secret), now, expires_at);
        session.made_from = Some(token.fingerprint);
        let grant = CredentialGrant { user: token.user.name.clone(), groups: Vec::new(), credential: session };
        self.system_db.internal().try_local_transaction(move |tx| table::begin_session(tx, &grant, now)).await?;
        self.notify_members(Some(&token.user.name)).await;
        let User { name, groups, .. } = token.user.clone();
        Ok((secret, SignedIn::new(name, groups, expires_at)))
    }

    /// The credential with this fingerprint, if it is valid in the local replica or in the newest state of the cluster.
    pub async fn look_up(
        &self,
        kind: CredentialKind,
        fingerprint: Fingerprint,
    ) -> Result<Option<Arc<Credential>>, db::Error> {
        if let Some(credential) = self.find_stored(kind, fingerprint).await? {
            return Ok(Some(credential));
        }
        self.catch_up().await?;
        self.find_stored(kind, fingerprint).await
    }

    /// The credential with this fingerprint, if it is valid in the local replica.
    pub async fn find_stored(
        &self,
        kind: CredentialKind,
        fingerprint: Fingerprint,
    ) -> Result<Option<Arc<Credential>>, db::Error> {
        let now = self.local.now();
        // Read only one row, because any client can cause this read.
        let is_valid = move |db: &rusqlite::Connection| table::is_valid(db, kind, fingerprint, now);
        if !self.is_enabled() || !self.system_db.read(Consistency::Local, is_valid).await? {
            return Ok(None);
        }
        if let Some(credential) = self.cache.find(kind, &fingerprint, now) {
            return Ok(Some(credential));
        }
        self.refresh_changed().await?;
        if let Some(credential) = self.cache.find(kind, &fingerprint, now) {
            return Ok(Some(credential));
        }
        // It may have expired according to a wrong clock.
        self.refresh().await?;
        Ok(self.cache.find(kind, &fingerprint, now))
    }

    /// Whether the newest state of the cluster has this credential, for a user with the same name and groups.
    pub async fn is_current(&self, credential: &Credential) -> Result<bool, db::Error> {
        self.catch_up().await?;
        let query = table::belongs_to(credential.fingerprint, &credential.user.name, &credential.user.groups);
        let parameters = db::params_from_iter(query.parameters);
        Ok(self.system_db.query_row(Consistency::Local, &query.sql, parameters, |row| row.get(0)).await? == Some(true))
    }

    /// Waits until the replica has all changes of users that were acknowledged before this call.
    pub async fn catch_up(&self) -> Result<(), db::Error> {
        let read = self.quorum_reads.run(self.system_db.linearize());
        let late = |_| Err(db::Error::NoQuorum { detail: "cannot read the users now".to_owned() });
        tokio::time::timeout(LOOK_UP_TIMEOUT, read).await.unwrap_or_else(late)
    }

    /// Identifies a user as the owner of idempotency keys. It differs from that of each earlier user with this name.
    pub async fn key_owner(&self, user: &User) -> Result<String, db::Error> {
        let (name, sql) = (user.full_name(), "SELECT name || '#' || id FROM core_cluster_user_ids WHERE name = ?1");
        if let Some(owner) = self.system_db.query_row(Consistency::Local, sql, [name], |row| row.get(0)).await? {
            return Ok(owner);
        }
        Ok(name.to_owned())
    }

    /// Makes all members [`sync`](Users::sync). Members that do not respond in time learn of the change from the log.
    async fn notify_members(&self, changed: Option<&Name>) {
        let path = &format!("/core/internal/users{}", changed.map(|name| format!("?user={name}")).unwrap_or_default());
        let tell = |client: Client| async move { client.query(Method::POST, path, ()).await };
        let (followed, ()) = tokio::join!(
            self.sync(changed),
            self.local.notify_others("a change of users", NOTIFY_REQUEST_TIMEOUT, tell)
        );
        if let Err(e) = followed {
            tracing::debug!(error = %Chain(&e), "cannot read the users yet");
        }
    }

    /// Whether the cluster has the tables of users.
    fn is_enabled(&self) -> bool {
        self.system_db.internal().has_version(schema::users_version())
    }
}

/// Each user with those of its credentials that pass the filter.
fn records((users, credentials): table::Rows, filter: impl Fn(&CredentialRow) -> bool) -> Vec<UserRecord> {
    let mut by_user: HashMap<Name, Vec<_>> = HashMap::new();
    for (user, credential) in credentials.into_iter().filter(|(_, credential)| filter(credential)) {
        by_user.entry(user).or_default().push(credential.public());
    }
    let record = |(name, groups): (Name, Vec<Name>)| {
        let credentials = by_user.remove(&name).unwrap_or_default();
        UserRecord::new(name, groups, credentials)
    };
    users.into_iter().map(record).collect()
}

pub(crate) fn not_renewable() -> Error {
    Error::conflict(
        "only a certificate from `microctl users add --renewable` is renewable, after a third of its lifetime",
    )
}

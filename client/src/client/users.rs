//! User management calls and bearer token authentication.

use http::header::AUTHORIZATION;
use http::{HeaderValue, Method};
use tokio::sync::watch;

use super::Client;
use crate::{
    CredentialRecord, Empty, Error, InvitationRequest, Issuer, Name, Secret, SignedIn, SqlGrant, SqlPermissions,
    UserRecord, UserRemoval, UserRequest, WhoAmI, path_segment,
};

const SQL_GRANTS: &str = "/core/1.0/sql-grants";

/// # Authentication and users
impl Client {
    /// Authenticates every request with a bearer token.
    ///
    /// A client that has a member's certificate or uses the control socket keeps its full access, whatever the token.
    ///
    /// ```no_run
    /// use microcluster_client::{Client, ServerTrust};
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let trust = ServerTrust::pinned_pem(&std::fs::read_to_string("cluster.crt")?)?;
    /// let token = std::fs::read_to_string("token")?;
    /// let client = Client::any(["10.0.0.1:8443", "10.0.0.2:8443"], &trust)?.bearer(token);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn bearer(&self, token: impl Into<Secret>) -> Self {
        Client { renewed_token: None, ..self.header(AUTHORIZATION, authorization(&token.into())) }
    }

    /// Like [`Client::bearer`], for a token that is refreshed while the client is in use, such as an
    /// OpenID Connect (OIDC) token. Each request carries the latest token.
    #[must_use]
    pub fn renewed_bearer(&self, token: watch::Receiver<Secret>) -> Self {
        Client { renewed_token: Some(token), ..self.clone() }
    }

    /// Lists the OIDC issuers whose tokens the member accepts. Requires no authentication.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn issuers(&self) -> Result<Vec<Issuer>, Error> {
        self.query(Method::GET, "/core/1.0/issuers", ()).await
    }

    /// Returns the name and groups that the member authenticates this client as.
    ///
    /// # Errors
    /// See [`Error`]; 401 for a token that the member rejects.
    pub async fn who_am_i(&self) -> Result<WhoAmI, Error> {
        self.query(Method::GET, "/core/1.0/whoami", ()).await
    }

    /// Lists the users by name.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn users(&self) -> Result<Vec<UserRecord>, Error> {
        self.query(Method::GET, "/core/1.0/users", ()).await
    }

    /// Creates a user, or adds a credential to an existing one. Returns an encoded
    /// [`Invitation`](crate::Invitation) or a bearer token, which cannot be retrieved again.
    ///
    /// # Errors
    /// See [`Error`]; 409 if the user exists with different groups.
    pub async fn add_user(&self, request: &UserRequest) -> Result<Secret, Error> {
        self.query(Method::POST, "/core/1.0/users", request).await
    }

    /// Replaces a user's groups. The user keeps their credentials, but their open requests stop.
    ///
    /// # Errors
    /// See [`Error`]; 404 if there is no such user.
    pub async fn set_user_groups(&self, name: &Name, groups: &[Name]) -> Result<(), Error> {
        let path = format!("/core/1.0/users/{name}/groups");
        self.empty(Method::PUT, &path, serde_json::json!({ "groups": groups })).await
    }

    /// Removes a user with all their credentials and role bindings, and closes the user's open connections.
    ///
    /// # Errors
    /// See [`Error`]; 404 if there is no such user.
    pub async fn remove_user(&self, name: &Name) -> Result<(), Error> {
        self.remove_user_with(name, false).await.map(drop)
    }

    /// Like [`Client::remove_user`], and reports the access that modules have withdrawn. With `keep_access`, they
    /// withdraw none, so a later user of that name gets it.
    ///
    /// # Errors
    /// See [`Error`]; 404 if there is no such user.
    pub async fn remove_user_with(&self, name: &Name, keep_access: bool) -> Result<UserRemoval, Error> {
        let query = if keep_access { "?keep_access=1" } else { "" };
        self.query(Method::DELETE, &format!("/core/1.0/users/{name}{query}"), ()).await
    }

    /// Revokes one of a user's credentials and its successors, and closes the connections that use them.
    ///
    /// # Errors
    /// See [`Error`]; 404 if the user has no such credential.
    pub async fn revoke_credential(&self, name: &Name, credential: &CredentialRecord) -> Result<(), Error> {
        let path = format!("/core/1.0/users/{name}/credentials/{}", credential.fingerprint);
        self.query::<Empty>(Method::DELETE, &path, ()).await.map(drop)
    }

    /// Lists the groups that have SQL permissions.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn sql_grants(&self) -> Result<Vec<SqlGrant>, Error> {
        self.query(Method::GET, SQL_GRANTS, ()).await
    }

    /// Replaces the SQL permissions of a group. An OIDC group is written as `ISSUER:GROUP`.
    ///
    /// # Errors
    /// As [`Client::sql_grants`]; 400 for empty permissions, or a table that is not the application's.
    pub async fn grant_sql(&self, group: &str, permissions: &SqlPermissions) -> Result<(), Error> {
        self.query::<Empty>(Method::PUT, &sql_grant_path(group), permissions).await.map(drop)
    }

    /// Removes all SQL permissions of a group.
    ///
    /// # Errors
    /// As [`Client::sql_grants`]; 404 if the group has none.
    pub async fn revoke_sql(&self, group: &str) -> Result<(), Error> {
        self.query::<Empty>(Method::DELETE, &sql_grant_path(group), ()).await.map(drop)
    }

    /// Accepts an invitation, which registers this client's certificate as a credential of the user. If
    /// the response is lost, the same client can safely retry.
    ///
    /// # Errors
    /// See [`Error`]; 403 for an invitation that was used or revoked, or has expired.
    pub async fn accept_invitation(&self, secret: &Secret) -> Result<SignedIn, Error> {
        self.query(Method::POST, "/core/1.0/users/accept", InvitationRequest::new(secret.clone())).await
    }
}

fn sql_grant_path(group: &str) -> String {
    format!("{SQL_GRANTS}/{}", path_segment(group))
}

/// The header for a bearer token.
pub(super) fn authorization(token: &Secret) -> HeaderValue {
    // A token from a file may end with a line break, and a header cannot have one.
    let token = token.expose().chars().filter(char::is_ascii_graphic).collect::<String>();
    // These characters are always valid in a header.
    let mut value = HeaderValue::try_from(format!("Bearer {token}")).unwrap_or(HeaderValue::from_static("Bearer"));
    value.set_sensitive(true);
    value
}

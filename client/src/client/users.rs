//! The calls about users, and clients that are users.

use http::header::AUTHORIZATION;
use http::{HeaderValue, Method};
use tokio::sync::watch;

use super::Client;
use crate::{
    CredentialRecord, Empty, Error, InvitationRequest, Issuer, Name, Secret, SignedIn, UserRecord, UserRequest, WhoAmI,
};

impl Client {
    /// The same client as the user that a bearer token belongs to.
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

    /// The same for a token that is renewed while the client is in use, such as that of an issuer of OpenID Connect.
    /// Each request has the newest token.
    #[must_use]
    pub fn renewed_bearer(&self, token: watch::Receiver<Secret>) -> Self {
        Client { renewed_token: Some(token), ..self.clone() }
    }

    /// The issuers of OpenID Connect whose tokens the member accepts. Needs no credential.
    ///
    /// # Errors
    /// See [`Error`]; 404 from an earlier version.
    pub async fn issuers(&self) -> Result<Vec<Issuer>, Error> {
        self.query(Method::GET, "/core/1.0/issuers", ()).await
    }

    /// The name and the groups by which the member knows this client.
    ///
    /// # Errors
    /// See [`Error`]; 401 for a token that the member refuses, 404 from an earlier version.
    pub async fn who_am_i(&self) -> Result<WhoAmI, Error> {
        self.query(Method::GET, "/core/1.0/whoami", ()).await
    }

    /// The users, by name.
    ///
    /// # Errors
    /// See [`Error`]; 503 while some members have an earlier version, like all calls about users.
    pub async fn users(&self) -> Result<Vec<UserRecord>, Error> {
        self.query(Method::GET, "/core/1.0/users", ()).await
    }

    /// Makes a user, or another credential of a user. Returns the text of an [`Invitation`](crate::Invitation), or a
    /// bearer token. The cluster does not show it again.
    ///
    /// # Errors
    /// See [`Error`]; 409 for a user that has other groups.
    pub async fn add_user(&self, request: &UserRequest) -> Result<Secret, Error> {
        self.query(Method::POST, "/core/1.0/users", request).await
    }

    /// Removes a user with all credentials. Open connections of the user end.
    ///
    /// # Errors
    /// See [`Error`]; 404 if there is no such user.
    pub async fn remove_user(&self, name: &Name) -> Result<(), Error> {
        self.query::<Empty>(Method::DELETE, &format!("/core/1.0/users/{name}"), ()).await.map(drop)
    }

    /// Revokes one credential of a user. Its open connections end.
    ///
    /// # Errors
    /// See [`Error`]; 404 if the user has no such credential.
    pub async fn revoke_credential(&self, name: &Name, credential: &CredentialRecord) -> Result<(), Error> {
        let path = format!("/core/1.0/users/{name}/credentials/{}", credential.fingerprint);
        self.query::<Empty>(Method::DELETE, &path, ()).await.map(drop)
    }

    /// Accepts an invitation: the certificate of this client becomes a credential of the user. After an answer that was
    /// lost, the same client can repeat the call.
    ///
    /// # Errors
    /// See [`Error`]; 403 for an invitation that was used or revoked, or has expired.
    pub async fn accept_invitation(&self, secret: &Secret) -> Result<SignedIn, Error> {
        self.query(Method::POST, "/core/1.0/users/accept", InvitationRequest::new(secret.clone())).await
    }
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

//! Shows and withdraws the access that the API server and other modules have granted to user names.

use microcluster::axum::http::Method;
use microcluster_client::{Client, Name, Timestamp};
use serde::Deserialize;

use crate::cli::terminal::output::note;
use crate::escape;

/// A client certificate that the API server has signed.
#[derive(Deserialize)]
struct SignedCertificate {
    user: String,
    fingerprint: String,
    expires_at: Timestamp,
}

/// Removes a user, and says what went with it.
pub(super) async fn remove(client: &Client, name: &Name, keep_access: bool) -> anyhow::Result<()> {
    let removal = client.remove_user_with(name, keep_access).await?;
    note(&format!("removed the user {name} and revoked their credentials"));
    for grant in removal.withdrawn {
        note(&format!("withdrew {}", escape::line(&grant)));
    }
    if keep_access {
        note(&format!("kept any role bindings and signed certificates: the next user named {name} gets that access"));
    }
    Ok(())
}

/// These certificates authenticate a name without a user of the cluster, so the list of users does not have them.
pub(super) async fn note_signed_certificates(client: &Client) {
    let response = client.query(Method::GET, "/apiserver/1.0/certificates", ()).await;
    let certificates: Vec<SignedCertificate> = match response {
        Ok(certificates) => certificates,
        // The daemon has no API server, or an older one.
        Err(error) if error.code() == Some(404) => return,
        Err(error) => return note(&format!("cannot list the certificates that the API server has signed: {error}")),
    };
    for SignedCertificate { user, fingerprint, expires_at } in certificates {
        let user = escape::line(&user);
        note(&format!("the API server accepts the signed certificate {fingerprint:.12} for {user} until {expires_at}"));
    }
}

//! Stores the client certificates that the server has signed, with their users.

use microcluster::client::{Fingerprint, Timestamp};
use microcluster::db::rusqlite::Row;
use microcluster::db::{Consistency, Statement};
use serde::Serialize;

use super::{Freshness, Store};
use crate::auth::requester::Requester;
use crate::wire::api_error::Result;

/// A valid client certificate that the server has signed.
#[derive(Debug, Serialize)]
pub(crate) struct SignedCertificate {
    user: String,
    fingerprint: String,
    expires_at: Option<Timestamp>,
}

impl Store {
    /// The valid certificates, by user.
    pub async fn certificates(&self) -> Result<Vec<SignedCertificate>> {
        let sql =
            "SELECT name, fingerprint, expires_at FROM apiserver_certificates WHERE expires_at > ?1 ORDER BY 1, 3";
        let read = |row: &Row<'_>| {
            let expires_at = Timestamp::from_unix_seconds(row.get(2)?);
            Ok(SignedCertificate { user: row.get(0)?, fingerprint: row.get(1)?, expires_at })
        };
        Ok(self.database.query(Consistency::Linearizable, sql, [self.now().unix_timestamp()], read).await?)
    }

    /// Revokes the valid certificates of a user, and returns their fingerprints.
    pub async fn revoke_certificates(&self, user: &str) -> Result<Vec<String>> {
        let certificates = self.certificates().await?.into_iter().filter(|certificate| certificate.user == user);
        let fingerprints: Vec<String> = certificates.map(|certificate| certificate.fingerprint).collect();
        if !fingerprints.is_empty() {
            self.database.execute("DELETE FROM apiserver_certificates WHERE name = ?1", [user]).await?;
        }
        Ok(fingerprints)
    }

    /// Lets a certificate sign in until it expires, and forgets those that have expired.
    pub async fn add_certificate(&self, certificate: Fingerprint, user: &Requester, expires_at: i64) -> Result<()> {
        let groups = serde_json::json!(user.groups).to_string();
        let add = Statement::new("INSERT INTO apiserver_certificates VALUES (?1, ?2, ?3, ?4)");
        let add = add.bind(certificate.to_string()).bind(user.name.as_str()).bind(groups).bind(expires_at);
        let forget = Statement::new("DELETE FROM apiserver_certificates WHERE expires_at < ?1");
        self.database.batch(vec![forget.bind(self.now().unix_timestamp()), add]).await?;
        Ok(())
    }

    /// The user of a certificate that the server has signed, until it expires, and that time in Unix seconds.
    pub async fn user_of_certificate(&self, certificate: Fingerprint) -> Result<Option<(Requester, i64)>> {
        let sql = "SELECT name, groups, expires_at FROM apiserver_certificates \
                   WHERE fingerprint = ?1 AND expires_at > ?2";
        // The certificate may be so new that this member does not have it yet.
        for freshness in [Freshness::Own, Freshness::Newest] {
            let parameters = (certificate.to_string(), self.now().unix_timestamp());
            let row = self.database.query_row(self.reach(freshness).await?, sql, parameters, |row| row.try_into());
            let row: Option<(String, String, i64)> = row.await?;
            if let Some((name, groups, expires_at)) = row {
                let groups = serde_json::from_str(&groups).unwrap_or_default();
                return Ok(Some((Requester { name, groups, ..Requester::default() }, expires_at)));
            }
        }
        Ok(None)
    }
}

//! Stores the client certificates that the server has signed, with their users.

use microcluster::client::Fingerprint;
use microcluster::db::Statement;

use super::{Freshness, Store};
use crate::who::caller::Requester;
use crate::wire::failure::Result;

impl Store {
    /// Lets a certificate sign in until it expires, and forgets those that have expired.
    pub async fn add_certificate(&self, certificate: Fingerprint, user: &Requester, expires_at: i64) -> Result<()> {
        let groups = serde_json::json!(user.groups).to_string();
        let add = Statement::new("INSERT INTO apiserver_certificates VALUES (?1, ?2, ?3, ?4)");
        let add = add.bind(certificate.to_string()).bind(user.name.as_str()).bind(groups).bind(expires_at);
        let forget = Statement::new("DELETE FROM apiserver_certificates WHERE expires_at < ?1");
        self.database.batch(vec![forget.bind(self.now().unix_timestamp()), add]).await?;
        Ok(())
    }

    /// The user of a certificate that the server has signed, until it expires.
    pub async fn user_of_certificate(&self, certificate: Fingerprint) -> Result<Option<Requester>> {
        let sql = "SELECT name, groups FROM apiserver_certificates WHERE fingerprint = ?1 AND expires_at > ?2";
        // The certificate may be so new that this member does not have it yet.
        for freshness in [Freshness::Own, Freshness::Newest] {
            let parameters = (certificate.to_string(), self.now().unix_timestamp());
            let row = self.database.query_row(self.reach(freshness).await?, sql, parameters, |row| row.try_into());
            let row: Option<(String, String)> = row.await?;
            if let Some((name, groups)) = row {
                let groups = serde_json::from_str(&groups).unwrap_or_default();
                return Ok(Some(Requester { name, groups, ..Requester::default() }));
            }
        }
        Ok(None)
    }
}

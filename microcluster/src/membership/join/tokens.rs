//! Issues, lists and revokes join tokens.

use std::sync::Arc;
use std::time::Duration;

use microcluster_client::{Name, Secret, Timestamp, TokenRecord};

use crate::db::{self, AsInternal, Consistency, Database, Transaction};
use crate::error::{Error, TransactionError};
use crate::membership::join::token_encoding::{self, JoinToken};
use crate::membership::local::LocalMember;
use crate::membership::tables::tokens::{IS_UNUSED, TokenRow, add, name_taken, unused};

/// A token grants membership, so one that was forgotten must not stay valid.
const DEFAULT_LIFETIME: Duration = Duration::from_hours(3);

/// Issues, lists and revokes join tokens.
pub(crate) struct JoinTokens {
    local: Arc<LocalMember>,
    system_db: Database,
}

impl JoinTokens {
    pub fn new(local: Arc<LocalMember>) -> JoinTokens {
        JoinTokens { system_db: local.system_db.clone(), local }
    }

    /// Creates a join token for a name. With a lifetime of zero, it never expires.
    pub async fn add(&self, name: Name, expire_after: Option<Duration>) -> Result<Secret, Error> {
        let now = self.local.now();
        let expires_at = match expire_after.unwrap_or(DEFAULT_LIFETIME) {
            Duration::ZERO => Timestamp::ZERO,
            after => now.checked_add(after).ok_or_else(|| {
                Error::bad_request(
                    "the token would expire after the year 9999; give a shorter time, or 0 for one that never expires",
                )
            })?,
        };
        let secret = token_encoding::new_secret();
        let (token_name, key) = (name.clone(), secret.clone());
        let add = move |tx: &Transaction<'_>| add(tx, &token_name, &key, expires_at, now);
        match self.system_db.internal().try_local_transaction(add).await {
            Err(TransactionError::Database(db::Error::Constraint { unique: true, .. })) => {
                return Err(name_taken(&name));
            }
            added => added?,
        }
        Ok(self.with_secret(secret).await?.encode())
    }

    /// The tokens that a new joiner can use, by name.
    pub async fn list(&self) -> Result<Vec<TokenRecord>, db::Error> {
        let mut rows = self.system_db.read(Consistency::Linearizable, unused).await?;
        let now = self.local.now();
        rows.retain(|row| !row.is_expired(now));
        let mut token = self.with_secret(Secret::default()).await?;
        let record = |row: TokenRow| {
            token.secret = row.secret;
            TokenRecord::new(row.name, token.encode(), row.expires_at)
        };
        Ok(rows.into_iter().map(record).collect())
    }

    /// Revokes a token.
    pub async fn revoke(&self, name: Name) -> Result<(), Error> {
        let sql = format!("DELETE FROM core_token_records WHERE name = ?1 AND {IS_UNUSED}");
        match self.system_db.execute(&sql, [name.to_string()]).await? {
            0 => Err(Error::not_found(format!(
                "InternalTokenRecord not found: there is no join token for {name}; `microctl tokens list` shows the \
                 tokens"
            ))),
            _ => Ok(()),
        }
    }

    /// The token for a secret, with the addresses of the present members. This member comes first.
    pub async fn with_secret(&self, secret: Secret) -> Result<JoinToken, db::Error> {
        let join_addresses = self.local.member_addresses().await?;
        let fingerprint = self.local.cluster_certificate.current().fingerprint();
        Ok(JoinToken { secret, fingerprint, join_addresses })
    }
}

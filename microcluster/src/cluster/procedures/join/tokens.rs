//! Issues, lists and revokes join tokens.

use std::sync::Arc;
use std::time::Duration;

use microcluster_client::{Name, Secret, Timestamp, TokenRecord};

use crate::cluster::local::LocalMember;
use crate::cluster::tables::tokens::{AddError, IS_UNUSED, TokenRow, add, unused};
use crate::db::{self, Consistency, Database};
use crate::join_token::{self, JoinToken};

/// A token grants membership, so one that was forgotten must not stay valid.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(3 * 3600);

/// Why a token was not revoked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RevokeError {
    #[error(
        "InternalTokenRecord not found: there is no join token for {name}; `microctl tokens list` shows the tokens"
    )]
    NotFound { name: Name },
    #[error("cannot revoke the join token")]
    Database(#[source] db::Error),
}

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
    pub async fn add(&self, name: Name, expire_after: Option<Duration>) -> Result<Secret, AddError> {
        let now = self.local.now();
        let expires_at = match expire_after.unwrap_or(DEFAULT_LIFETIME) {
            Duration::ZERO => Timestamp::ZERO,
            after => now.checked_add(after).ok_or(AddError::ExpiresTooLate)?,
        };
        let secret = join_token::new_secret();
        let (token_name, key) = (name.clone(), secret.clone());
        let added = self.system_db.local_transaction(move |tx| add(tx, &token_name, &key, expires_at, now)).await;
        match added {
            Ok(()) => {}
            Err(db::Error::Constraint { unique: true, .. }) => return Err(AddError::NameTaken { name }),
            Err(e) => return Err(e.downcast::<AddError>().unwrap_or_else(AddError::Database)),
        }
        Ok(self.with_secret(secret).await.map_err(AddError::Database)?.encode())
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
    pub async fn revoke(&self, name: Name) -> Result<(), RevokeError> {
        let sql = format!("DELETE FROM core_token_records WHERE name = ?1 AND {IS_UNUSED}");
        match self.system_db.execute(&sql, [name.to_string()]).await {
            Ok(0) => Err(RevokeError::NotFound { name }),
            Ok(_) => Ok(()),
            Err(e) => Err(RevokeError::Database(e)),
        }
    }

    /// The token for a secret, with the addresses of the present members. This member comes first.
    pub async fn with_secret(&self, secret: Secret) -> Result<JoinToken, db::Error> {
        let join_addresses = self.local.member_addresses().await?;
        let fingerprint = self.local.cluster_certificate.current().fingerprint();
        Ok(JoinToken { secret, fingerprint, join_addresses })
    }
}

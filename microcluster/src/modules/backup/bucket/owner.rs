//! The object `cluster.json`, which records the owner of a prefix and the key of its backups.
//!
//! | field of `cluster.json` | content |
//! |---|---|
//! | `cluster` | a random ID of the cluster; the only field in 0.1.2 |
//! | `incarnation` | the cluster's last recovery from quorum loss |
//! | `writer` | a random value that the last leader first committed to its database, so that a clone lacks it |
//! | `claim` | a random value that changes with each takeover |
//! | `key` | the key ID, in hexadecimal |
//! | `first_run` | runs with a lower number are never continued |
//!
//! The row `backup_ledger ADDRESS` of `core_cluster_settings` records the recent writers and the expected full backups.

use serde::{Deserialize, Serialize};

use super::encryption::{Encryption, ID_END};
use super::object_names::Full;
use super::{BackupBucket, BucketError};
use crate::modules::backup::cluster_identity::ClusterIdentity;
use crate::modules::backup::s3::{Object, Rejection, S3Error};

pub(super) const OWNER: &str = "cluster.json";
const OWNER_BYTES_MAX: u64 = 4 << 10;

/// The content of `cluster.json`. Version 0.1.2 writes and reads only `cluster`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::modules::backup) struct BucketOwner {
    pub cluster: String,
    pub incarnation: Option<String>,
    /// A random value that changes when the prefix is taken from another writer.
    pub claim: Option<String>,
    /// A random value of the last leader, which it committed to its database first. A clone of the cluster lacks it.
    pub writer: Option<String>,
    /// The ID of the encryption key.
    pub key: Option<String>,
    /// Runs with a lower number may have another history, and are never continued.
    pub first_run: u32,
}

impl BucketOwner {
    pub fn is(&self, identity: &ClusterIdentity) -> bool {
        self.cluster == identity.cluster && self.incarnation.as_ref().is_none_or(|own| *own == identity.incarnation)
    }

    fn bytes(&self) -> bytes::Bytes {
        // Strings and numbers always have a JSON form.
        serde_json::to_vec(self).unwrap_or_default().into()
    }
}

impl BackupBucket {
    /// Reads the owner. The fragment of an interrupted write counts as missing. Any other unreadable object yields an
    /// owner that matches no cluster.
    pub(in crate::modules::backup) async fn owner(&self) -> Result<Option<BucketOwner>, S3Error> {
        match self.s3.read(OWNER, 0..OWNER_BYTES_MAX).await {
            Ok(text) => Ok(match serde_json::from_slice(&text) {
                Err(error) if error.is_eof() && (text.len() as u64) < OWNER_BYTES_MAX => None,
                parsed => Some(parsed.unwrap_or_default()),
            }),
            Err(error) if error.is(Rejection::NoSuchKey) || error.is(Rejection::OutOfRange) => Ok(None),
            // Some servers respond so for a missing key if the policy limits listings to a prefix.
            Err(error) if error.is(Rejection::Forbidden) && matches!(self.s3.find(OWNER).await, Ok(None)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Records the owner of a prefix that has none, and returns whether no other cluster was faster.
    pub(in crate::modules::backup) async fn create_owner(&self, owner: &BucketOwner) -> Result<bool, S3Error> {
        self.s3.create(OWNER, owner.bytes()).await?;
        if self.owner().await?.is_none() {
            // A fragment has the name.
            self.replace_owner(owner).await?;
        }
        Ok(self.owner().await?.as_ref() == Some(owner))
    }

    pub(in crate::modules::backup) async fn replace_owner(&self, owner: &BucketOwner) -> Result<(), S3Error> {
        self.s3.write(OWNER, owner.bytes()).await
    }

    /// Rewrites the record of the same owner, which also resets its age for lifecycle rules. Some retention policies
    /// forbid overwriting; the old record then stays valid.
    pub(in crate::modules::backup) async fn renew_owner(&self, owner: &BucketOwner) -> Result<(), S3Error> {
        match self.replace_owner(owner).await {
            Err(error) if error.is(Rejection::Forbidden) => {
                tracing::debug!(%error, "cannot renew the owner record");
                Ok(())
            }
            renewed => renewed,
        }
    }

    /// Compares this key with that of the prefix: the key in the owner record, or else that of the newest backup.
    /// Fails if the prefix is encrypted and there is no key.
    pub(in crate::modules::backup) async fn check_encryption(
        &self,
        owner: Option<&BucketOwner>,
        newest: Option<&Full>,
    ) -> Result<Encryption, BucketError> {
        let encryption = match (owner.and_then(|owner| owner.key.as_ref()), newest) {
            (Some(key), _) if Some(key) == self.key_label().as_ref() => Encryption::ThisKey,
            (Some(_), _) => Encryption::OtherKey,
            (None, Some(full)) => self.encryption_of(&full.object).await?,
            (None, None) => Encryption::Plain,
        };
        match encryption {
            Encryption::OtherKey if self.key.is_none() => Err(BucketError::NeedsKey { address: self.to_string() }),
            encryption => Ok(encryption),
        }
    }

    /// Whether an object was written with this key, or without a key if there is none.
    pub(in crate::modules::backup) async fn has_same_key(&self, object: &Object) -> Result<bool, S3Error> {
        let expected = if self.key.is_some() { Encryption::ThisKey } else { Encryption::Plain };
        Ok(self.encryption_of(object).await? == expected)
    }

    pub(super) async fn encryption_of(&self, object: &Object) -> Result<Encryption, S3Error> {
        let header = self.s3.read(&object.name, 0..object.bytes.min(ID_END as u64)).await?;
        Ok(Encryption::of(&header, self.key.as_ref()))
    }
}

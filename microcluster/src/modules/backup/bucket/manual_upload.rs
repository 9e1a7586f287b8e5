//! Stores a manual backup, after checking that the location belongs to its cluster.

use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use microcluster_client::{BackupDescription, BackupStream};

use super::encryption::{Decrypter, Encryption};
use super::object_names::{self, Full};
use super::owner::OWNER;
use super::{BackupBucket, BucketError, Completeness, no_backup};
use crate::modules::backup::cluster_identity::ClusterIdentity;
use crate::modules::backup::offline_check::{BackupError, describe};
use crate::modules::backup::s3::{Object, S3Error};

/// The description is within this many bytes at the start of a backup.
const DESCRIPTION_WITHIN_BYTES: usize = 1 << 20;

impl BackupBucket {
    /// Whether [`BackupBucket::store`] would replace a backup.
    ///
    /// # Errors
    /// If S3 does not respond, or rejects the request.
    pub async fn is_taken(&self) -> Result<bool, BackupError> {
        let is_taken = match &self.file {
            Some(name) => self.s3.find(name).await.map(|object| object.is_some()),
            // Wrong settings should fail before a member copies its database.
            None => self.s3.visit(object_names::MANUAL, None, |_| ControlFlow::Break(())).await.map(|()| false),
        };
        Ok(is_taken.map_err(BucketError::from)?)
    }

    /// Stores a backup from [`Client::backup`](crate::client::Client::backup), and returns its address. Retention
    /// never deletes it.
    ///
    /// # Errors
    /// If the backup is incomplete, S3 fails, or the location has the backups of another cluster or key: see
    /// [`BackupBucket::forced`]. Also without [`BackupBucket::encrypted`] or [`BackupBucket::unencrypted`], unless the
    /// location already has unencrypted backups. The bucket is then unchanged.
    pub async fn store(&self, backup: BackupStream) -> Result<String, BackupError> {
        self.store_with_progress(backup, |_| {}).await
    }

    /// Like [`BackupBucket::store`], and passes each chunk of the backup to `progress`.
    ///
    /// # Errors
    /// As for [`BackupBucket::store`].
    pub async fn store_with_progress(
        &self,
        backup: BackupStream,
        mut progress: impl FnMut(&[u8]),
    ) -> Result<String, BackupError> {
        let next = |mut backup: BackupStream| async { Some((backup.next().await?.map_err(io::Error::other), backup)) };
        let mut chunks = Box::pin(stream::unfold(backup, next).inspect_ok(move |chunk| progress(chunk)).fuse());
        let mut start = Vec::new();
        while start.len() < DESCRIPTION_WITHIN_BYTES
            && let Some(chunk) = chunks.next().await
        {
            start.extend_from_slice(&chunk.map_err(BucketError::Incomplete)?);
        }
        let unreadable = |source| BucketError::Unpack { url: "the backup".to_owned(), source };
        let description = describe(start.as_slice()).map_err(unreadable)?.ok_or_else(|| unreadable(no_backup()))?;
        self.check_may_store(&description).await?;
        let name = self.file.clone().unwrap_or_else(|| object_names::manual(&description));
        let chunks = stream::iter([Ok(Bytes::from(start))]).chain(chunks);
        let uploaded = self.upload(&name, description.database_bytes, chunks).await;
        if let Err(BucketError::S3(S3Error::NotStored { .. })) = uploaded
            && let Err(error) = self.delete_fragment(&name).await
        {
            tracing::debug!(%error, "cannot delete the fragment of a failed upload");
        }
        uploaded?;
        Ok(self.s3.address.url(&name))
    }

    /// Retention never deletes a manual backup. A complete one with this name is from an earlier upload, and stays.
    async fn delete_fragment(&self, name: &str) -> Result<(), S3Error> {
        if let Some(object) = self.s3.find(name).await?
            && self.completeness(&object).await? == Completeness::Fragment
        {
            self.s3.delete(name).await?;
        }
        Ok(())
    }

    async fn check_may_store(&self, backup: &BackupDescription) -> Result<(), BucketError> {
        let address = self.to_string();
        if self.is_file() && object_names::is_generated(&address) {
            return Err(BucketError::Reserved { address });
        }
        let owner = if self.s3.find(OWNER).await?.is_some() { self.owner().await? } else { None };
        let (full, manual) = (self.fulls().await?.pop(), self.manuals().await?.pop());
        let mut encryption = self.check_encryption(owner.as_ref(), full.as_ref().or(manual.as_ref())).await?;
        let replaced = match &self.file {
            Some(name) => self.s3.find(name).await?,
            None => None,
        };
        // Without a key, the checks above and below fail unless these objects are plaintext.
        self.check_choice(owner.is_some() || full.is_some() || manual.is_some() || replaced.is_some())?;
        let identity = backup.owner.as_deref().and_then(ClusterIdentity::parse);
        let is_own = match (&self.file, owner, full) {
            // A restore from the prefix ignores a named backup, so only the object that it replaces matters.
            (Some(_), ..) => match replaced {
                Some(replaced) => {
                    let replaced_encryption = self.encryption_of(&replaced).await?;
                    if replaced_encryption == Encryption::OtherKey && self.key.is_none() {
                        return Err(BucketError::NeedsKey { address });
                    }
                    encryption = replaced_encryption;
                    self.may_replace(&replaced, encryption, backup).await?
                }
                None => return Ok(()),
            },
            // A member with version 0.1.2 does not identify its backups.
            (None, Some(owner), _) => identity.map_or(owner.incarnation.is_none(), |identity| owner.is(&identity)),
            (None, None, Some(full)) => self.may_replace(&full.object, encryption, backup).await?,
            (None, None, None) => manual.is_none_or(|manual: Full| manual.may_belong_to(backup.owner.as_deref())),
        };
        match (self.is_forced, is_own, encryption) {
            (false, false, _) => Err(BucketError::OtherOwner { address }),
            (false, true, Encryption::OtherKey) => Err(BucketError::OtherKey { address, hint: self.key_hint() }),
            _ => Ok(()),
        }
    }

    /// Whether a stored backup names no other owner than that of `backup`.
    async fn may_replace(
        &self,
        stored: &Object,
        encryption: Encryption,
        backup: &BackupDescription,
    ) -> Result<bool, BucketError> {
        let owner = self.stored_description(stored, encryption).await?.and_then(|stored| stored.owner);
        Ok(owner.is_none() || owner == backup.owner)
    }

    /// Reads the description at the start of a stored backup. `None` if it cannot be decrypted or parsed.
    pub(super) async fn stored_description(
        &self,
        stored: &Object,
        encryption: Encryption,
    ) -> Result<Option<BackupDescription>, BucketError> {
        let start = self.s3.read(&stored.name, 0..stored.bytes.min(DESCRIPTION_WITHIN_BYTES as u64)).await?;
        let key = self.key.as_ref().filter(|_| encryption != Encryption::Plain);
        let plain = Decrypter::start(key, &stored.name, &start)
            .and_then(|(mut decrypter, rest)| decrypter.push(rest, start.len() as u64 == stored.bytes));
        Ok(plain.ok().and_then(|plain| describe(plain.as_slice()).ok()?))
    }
}

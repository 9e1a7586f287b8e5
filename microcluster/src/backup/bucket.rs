//! The backups of a cluster in S3: full backups, and the log between them.

mod encryption;
mod fetch;
mod moments;
mod names;
mod transfer;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use microcluster_client::{BackupStream, Timestamp};

use super::archive::ArchiveError;
use super::check::{BackupError, describe};
use super::source::SourceError;
use crate::db::ReplayError;
use crate::s3::{AccessError, AddressError, S3, S3Address, S3Error};
use crate::tasks::TaskLost;
use encryption::{DecryptError, Decrypter, HEADER_BYTES, Key, KeyError};

pub use moments::Restorable;
pub(super) use names::{Full, Part, Run, timestamp};

/// The description of a backup is within so many bytes at its beginning.
const DESCRIPTION_WITHIN_BYTES: usize = 1 << 20;

/// A place for backups in S3, or in a server with its API: `s3://BUCKET/PREFIX`.
///
/// The server and the credentials come from the variables that the tools of AWS use: `AWS_ENDPOINT_URL` or
/// `AWS_REGION`, and `AWS_ACCESS_KEY_ID` with `AWS_SECRET_ACCESS_KEY`. The handbook's `doc/s3.md` lists all
/// of them.
///
/// ```no_run
/// use std::time::Duration;
///
/// use microcluster::{BackupBucket, BackupSchedule, Daemon};
///
/// let bucket = BackupBucket::open("s3://backups/production")?.encrypted("/etc/product/backup.key")?;
/// let daily = BackupSchedule::every(Duration::from_secs(24 * 3600)).kept(7);
/// let daemon = Daemon::builder("/var/lib/product").backups_to(bucket, daily);
/// # let _ = daemon;
/// # Ok::<(), microcluster::BackupError>(())
/// ```
#[derive(Clone, Debug)]
pub struct BackupBucket {
    pub(super) s3: Arc<S3>,
    /// The name of the one backup that the address names.
    file: Option<String>,
    key: Option<Key>,
}

/// Why a backup was not written to a bucket, or not read from it.
#[derive(Debug, thiserror::Error)]
pub(super) enum BucketError {
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    S3(#[from] S3Error),
    #[error("the backup is not complete")]
    Incomplete(#[source] io::Error),
    #[error("the backups at {address} are encrypted; name the file with their key in --backup-key")]
    NeedsKey { address: String },
    #[error("{address} has no backup; check the address")]
    Empty { address: String },
    #[error("{address} names one backup, which has no other moments; give the prefix of a cluster")]
    OneFile { address: String },
    #[error("{address} does not have the state of {at}: {nearest}; `microctl backup list {address}` shows all moments")]
    NoMoment { address: String, at: Timestamp, nearest: String },
    #[error("{address} lacks the part of the log with entry {index}; the last moment before it is --at {reached}")]
    LacksPart { address: String, index: u64, reached: Timestamp },
    #[error("cannot read {url}")]
    Decrypt { url: String, source: DecryptError },
    #[error("cannot read {url}")]
    Unpack { url: String, source: SourceError },
    #[error("cannot apply {url}")]
    Replay { url: String, source: ReplayError },
    #[error("cannot write to {}", .folder.display())]
    Folder { folder: PathBuf, source: io::Error },
    #[error(transparent)]
    Lost(#[from] TaskLost),
}

impl BackupBucket {
    /// The place at an address. An address that ends with `.tar.gz` names a single backup. Sends nothing yet.
    ///
    /// # Errors
    /// When the address is malformed, or the environment names no server or no credentials.
    pub fn open(address: &str) -> Result<BackupBucket, BackupError> {
        let mut address = address.parse::<S3Address>().map_err(BucketError::from)?;
        let file = address.split_off_file(names::ARCHIVE);
        let s3 = S3::from_environment(address).map_err(BucketError::from)?;
        Ok(BackupBucket { s3: Arc::new(s3), file, key: None })
    }

    /// The same place, where everything is encrypted with the key in a file: at least 32 random characters, such as
    /// those of `openssl rand -hex 32`. Without this key the backups cannot be restored.
    ///
    /// # Errors
    /// When the file cannot be read, or the key is too short.
    pub fn encrypted(self, key_file: impl AsRef<Path>) -> Result<BackupBucket, BackupError> {
        Ok(BackupBucket { key: Some(Key::read(key_file.as_ref()).map_err(BucketError::from)?), ..self })
    }

    /// Whether the address names a single backup instead of the place of a cluster.
    #[must_use]
    pub fn is_file(&self) -> bool {
        self.file.is_some()
    }

    /// Whether [`BackupBucket::store`] would replace a backup.
    ///
    /// # Errors
    /// When S3 does not answer, or refuses.
    pub async fn is_taken(&self) -> Result<bool, BackupError> {
        // Also without a file, so that wrong settings fail before a member copies its database.
        let object = self.s3.find(self.file.as_deref().unwrap_or(names::MANUAL)).await.map_err(BucketError::from)?;
        Ok(self.is_file() && object.is_some())
    }

    /// Stores a backup from [`Client::backup`](crate::client::Client::backup), and returns its address. The cluster
    /// never deletes it.
    ///
    /// # Errors
    /// When the backup ends early, or S3 fails. Then the bucket is as it was before.
    pub async fn store(&self, backup: BackupStream) -> Result<String, BackupError> {
        self.check_is_plain().await?;
        let next = |mut backup: BackupStream| async { Some((backup.next().await?.map_err(io::Error::other), backup)) };
        let mut pieces = Box::pin(stream::unfold(backup, next).fuse());
        let mut begin = Vec::new();
        while begin.len() < DESCRIPTION_WITHIN_BYTES
            && let Some(piece) = pieces.next().await
        {
            begin.extend_from_slice(&piece.map_err(BucketError::Incomplete)?);
        }
        let unreadable = |source| BucketError::Unpack { url: "the backup".to_owned(), source };
        let description = describe(begin.as_slice()).map_err(unreadable)?;
        let description = description.ok_or_else(|| unreadable(no_backup()))?;
        let name = self.file.clone().unwrap_or_else(|| names::manual(&description));
        self.upload(&name, stream::iter([Ok(Bytes::from(begin))]).chain(pieces)).await?;
        Ok(self.s3.address.url(&name))
    }

    /// Refuses to put a backup without a key beside the encrypted ones of a cluster.
    async fn check_is_plain(&self) -> Result<(), BucketError> {
        let newest = if self.key.is_none() { self.fulls().await?.pop() } else { None };
        let Some(Full { object, .. }) = newest else { return Ok(()) };
        match Decrypter::begin(None, &self.s3.read(&object.name, 0..object.bytes.min(HEADER_BYTES as u64)).await?) {
            Ok(_) => Ok(()),
            Err(_) => Err(BucketError::NeedsKey { address: self.s3.address.to_string() }),
        }
    }

    /// Differs between keys, and tells nothing about them.
    pub(super) fn key_id(&self) -> &[u8] {
        self.key.as_ref().map_or(&[], Key::id)
    }
}

impl fmt::Display for BackupBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.file {
            Some(file) => f.write_str(&self.s3.address.url(file)),
            None => self.s3.address.fmt(f),
        }
    }
}

impl From<BucketError> for BackupError {
    fn from(error: BucketError) -> BackupError {
        BackupError::of(&error)
    }
}

fn no_backup() -> SourceError {
    ArchiveError::Damaged { reason: "it is no backup of a cluster".to_owned() }.into()
}

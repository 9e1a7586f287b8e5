//! The backups of a cluster in S3: full backups, and the log between them.

mod clock_steps;
mod completeness;
mod detour;
mod encryption;
mod manual_upload;
mod newest_state;
mod object_names;
mod owner;
mod point_in_time_download;
mod point_in_time_selection;
mod transfer;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use data_encoding::HEXLOWER;
use microcluster_client::Timestamp;

use super::checksummed_archive::ArchiveError;
use super::offline_check::BackupError;
use super::restore_source::SourceError;
use crate::db::{LogEntries, ReplayError};
use crate::error::chain;
use crate::modules::backup::s3::{S3, S3Address, S3Error, SettingsError};
use crate::tasks::TaskLost;
use clock_steps::Ambiguous;
use encryption::{OperatorKey, Unreadable};

pub(super) use completeness::Completeness;
pub(super) use encryption::Encryption;
pub(super) use newest_state::{NewestState, Surplus};
pub(super) use object_names::{Full, Part, Run, timestamp};
pub(super) use owner::BucketOwner;
pub(super) use point_in_time_selection::Coverage;
pub use point_in_time_selection::Restorable;

/// A location for backups in S3 or an S3-compatible server: `s3://BUCKET/PREFIX`.
///
/// The server and the credentials come from the environment variables that the AWS tools use, such as
/// `AWS_ENDPOINT_URL`, `AWS_REGION`, `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. The handbook's `doc/s3.md` lists
/// all of them. Transient errors are retried for two minutes.
///
/// A backup contains all rows and the cluster's private keys, so uploads need either [`BackupBucket::encrypted`] or
/// [`BackupBucket::unencrypted`].
///
/// ```no_run
/// use std::time::Duration;
///
/// use microcluster::{BackupBucket, BackupSchedule, Daemon};
///
/// let bucket = BackupBucket::open("s3://backups/production")?.encrypted("/etc/product/backup.key")?;
/// let daily = BackupSchedule::every(Duration::from_hours(24)).kept(7);
/// let daemon = Daemon::builder("/var/lib/product").backups_to(bucket, daily);
/// # let _ = daemon;
/// # Ok::<(), microcluster::BackupError>(())
/// ```
#[derive(Clone, Debug)]
pub struct BackupBucket {
    pub(super) s3: Arc<S3>,
    /// The name of the single backup that the address refers to.
    file: Option<String>,
    key: Option<OperatorKey>,
    /// Whether the operator has chosen to upload without a key.
    allows_plaintext: bool,
    /// Whether a manual backup may be stored among those of another cluster.
    is_forced: bool,
    /// The log entries whose failing writes a fetch drops.
    skip: Vec<LogEntries>,
}

/// Why a backup cannot be written to a bucket or read from it.
#[derive(Debug, thiserror::Error)]
pub(super) enum BucketError {
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error(transparent)]
    S3(#[from] S3Error),
    #[error("the backup is incomplete")]
    Incomplete(#[source] io::Error),
    #[error("the backups at {address} are encrypted; pass their key file in --backup-key, or use another prefix")]
    NeedsKey { address: String },
    #[error("{0}")]
    NeedsChoice(String),
    #[error("the backups at {address} are encrypted with another key; pass that key, or --force to use this one{hint}")]
    OtherKey { address: String, hint: &'static str },
    #[error(
        "{address} belongs to another cluster, or to this one before it was copied or recovered; use another address, \
         or pass --force to make this backup the one that a restore finds there"
    )]
    OtherOwner { address: String },
    #[error("{address} has the form of a name that the cluster generates; choose another name")]
    Reserved { address: String },
    #[error("{address} has no backup; check the address")]
    Empty { address: String },
    #[error("{address} is a single backup, not a range of time; pass the prefix of a cluster")]
    OneFile { address: String },
    #[error("{address} does not cover {at}: {nearest}; `microctl backup list {address}` shows the recoverable ranges")]
    NotCovered { address: String, at: Timestamp, nearest: String, reached: Option<Timestamp> },
    #[error(
        "{address} cannot be restored to {at}: the cluster's clock stepped back, and was wrong during the times from \
         about {from} to {until} or has passed them twice, so they are ambiguous; choose an earlier or a later \
         time, or omit --at to get the newest state"
    )]
    Ambiguous { address: String, at: Timestamp, from: Timestamp, until: Timestamp },
    #[error(
        "{address} lacks the log segment with entry {index}; the last recoverable time before it is --at {reached}"
    )]
    LacksPart { address: String, index: u64, reached: Timestamp },
    #[error("{url} contains a backup from {made_at}, which does not match its name: the object was replaced")]
    Misnamed { url: String, made_at: Timestamp },
    #[error("cannot read {url}")]
    Decrypt { url: String, source: Unreadable },
    #[error("cannot read {url}")]
    Unpack { url: String, source: SourceError },
    #[error("{cause}; no other objects lead to the same state, and {advice}")]
    NoDetour { cause: String, advice: String },
    #[error(
        "cannot read {corrupt}: it is corrupt or truncated, and the backup before it precedes a repair or an upgrade \
         of SQLite, so it may lead to other rows; choose an earlier time with --at, or delete that object to accept \
         those rows"
    )]
    OtherBasis { corrupt: String },
    #[error("cannot apply {url}")]
    Replay { url: String, source: ReplayError },
    #[error("cannot write to {}", .folder.display())]
    Folder { folder: PathBuf, source: io::Error },
    #[error(transparent)]
    Lost(#[from] TaskLost),
}

impl BucketError {
    fn ambiguous(address: String, at_ms: i64, times: &Ambiguous) -> BucketError {
        let (last_ms, next_ms) = clock_steps::seconds_around(times);
        BucketError::Ambiguous { address, at: timestamp(at_ms), from: timestamp(last_ms), until: timestamp(next_ms) }
    }
}

impl BackupBucket {
    /// Opens the location at an address, without sending a request. An address that ends with `.tar.gz` refers to a
    /// single backup.
    ///
    /// # Errors
    /// If the address is malformed, or the environment configures no server or no credentials.
    pub fn open(address: &str) -> Result<BackupBucket, BackupError> {
        let mut address = address.parse::<S3Address>().map_err(|reason| BackupError { reason })?;
        let file = address.split_off_file(object_names::ARCHIVE);
        let s3 = S3::from_environment(address).map_err(BucketError::from)?;
        Ok(BackupBucket {
            s3: Arc::new(s3),
            file,
            key: None,
            allows_plaintext: false,
            is_forced: false,
            skip: Vec::new(),
        })
    }

    /// Encrypts and decrypts all objects with the key in a file: at least 32 random characters, for example from
    /// `openssl rand -hex 32`. The backups cannot be restored without this key.
    ///
    /// # Errors
    /// If the file cannot be read, or the key is too short.
    pub fn encrypted(self, key_file: impl AsRef<Path>) -> Result<BackupBucket, BackupError> {
        let key = OperatorKey::read(key_file.as_ref()).map_err(|reason| BackupError { reason })?;
        Ok(BackupBucket { key: Some(key), ..self })
    }

    /// Uploads without encryption, for a bucket that is protected in another way, such as server-side encryption.
    /// Anyone who can read the objects has all rows and the cluster's private keys. A prefix that is already encrypted
    /// still accepts no plaintext.
    #[must_use]
    pub fn unencrypted(self) -> BackupBucket {
        BackupBucket { key: None, allows_plaintext: true, ..self }
    }

    /// Applies the value of `--backup-key`: a key file, or `none`.
    ///
    /// # Errors
    /// As for [`BackupBucket::encrypted`].
    #[doc(hidden)]
    pub fn with_key_flag(self, value: Option<&Path>) -> Result<BackupBucket, BackupError> {
        match value {
            Some(value) if value.as_os_str() == "none" => Ok(self.unencrypted()),
            Some(key_file) => self.encrypted(key_file),
            None => Ok(self),
        }
    }

    /// Takes the key of `other`, or its choice to have none.
    #[doc(hidden)]
    #[must_use]
    pub fn with_encryption_of(self, other: BackupBucket) -> BackupBucket {
        BackupBucket { key: other.key, allows_plaintext: other.allows_plaintext, ..self }
    }

    /// Lets [`BackupBucket::store`] write where the backups belong to another cluster or have another key. It still
    /// stores no plaintext among encrypted backups.
    #[must_use]
    pub fn forced(self) -> BackupBucket {
        BackupBucket { is_forced: true, ..self }
    }

    /// Lets [`BackupBucket::fetch`] drop the writes in these log entries that this binary cannot repeat, each as a
    /// whole, although they may have been acknowledged. The description of the resulting backup lists them. Each call
    /// adds entries.
    #[must_use]
    pub fn skipping(mut self, entries: LogEntries) -> BackupBucket {
        self.skip.push(entries);
        self
    }

    /// Whether the address refers to a single backup instead of the prefix of a cluster.
    #[must_use]
    pub fn is_file(&self) -> bool {
        self.file.is_some()
    }

    /// The same location with few retries, for the leader, which reports each failure and then retries by itself.
    pub(super) fn failing_fast(self) -> BackupBucket {
        BackupBucket { s3: Arc::new(self.s3.failing_fast()), ..self }
    }

    /// The cause and the next step, if there is neither a key nor the choice to upload without one.
    pub(crate) fn missing_choice(&self) -> Option<String> {
        (self.key.is_none() && !self.allows_plaintext).then(|| {
            format!(
                "backups to {self} need a key, because they contain all rows and the cluster's private keys; create \
                 one with `openssl rand -hex 32` and pass its file in --backup-key, or pass --backup-key none to \
                 upload them unencrypted (in Rust, call `BackupBucket::encrypted` or `unencrypted`)"
            )
        })
    }

    /// Fails if an upload would put the first plaintext into a location without the operator's choice. Existing
    /// unencrypted backups continue, because a cluster without backups is worse off.
    pub(super) fn check_choice(&self, has_plaintext: bool) -> Result<(), BucketError> {
        self.missing_choice().filter(|_| !has_plaintext).map_or(Ok(()), |reason| Err(BucketError::NeedsChoice(reason)))
    }

    /// What to add to an error about another key.
    pub(super) fn key_hint(&self) -> &'static str {
        self.key.as_ref().map_or("", OperatorKey::mismatch_hint)
    }

    /// Identifies the key without revealing it. Empty without a key.
    pub(super) fn key_id(&self) -> &[u8] {
        self.key.as_ref().map_or(&[], OperatorKey::id)
    }

    /// The key ID in hexadecimal.
    pub(super) fn key_label(&self) -> Option<String> {
        self.key.as_ref().map(|key| HEXLOWER.encode(key.id()))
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
        BackupError { reason: chain(&error) }
    }
}

fn no_backup() -> SourceError {
    ArchiveError::Corrupt { reason: "it is not a backup of a cluster".to_owned() }.into()
}

//! Tells a complete object from the fragment of an interrupted upload.
//!
//! A server that writes in place keeps the first bytes under the final name if it crashes, so a listing proves nothing.
//! The end of an object does, in the buckets of all versions: the last chunk of an encrypted one is authenticated as
//! the last, and a gzip file ends with the length of its content.

use super::encryption::{Decrypter, Encryption, HEADER_BYTES_MAX, Unreadable};
use super::object_names::{Full, Part};
use super::{BackupBucket, BucketError};
use crate::modules::backup::archive_end::{self, END_BYTES};
use crate::modules::backup::s3::{Object, Rejection, S3Error};

/// The compressed description of a backup ends within this many bytes.
const START_BYTES: u64 = 256 << 10;

/// Whether all bytes of an upload have arrived. Only a download verifies those before the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::modules::backup) enum Completeness {
    Complete,
    Fragment,
    /// The object has another key, or the server does not let it be read, as in an archive storage class.
    Unknown,
}

impl BackupBucket {
    /// Reads the start and the end of a backup.
    pub(in crate::modules::backup) async fn completeness(&self, backup: &Object) -> Result<Completeness, S3Error> {
        match self.compare_ends(backup).await {
            Err(S3Error::Rejected { kind, .. }) if kind != Rejection::Transient => Ok(Completeness::Unknown),
            compared => compared,
        }
    }

    /// The last of these backups that is not a fragment.
    pub(in crate::modules::backup) async fn last_stored<'a>(
        &self,
        fulls: &'a [Full],
    ) -> Result<Option<&'a Full>, S3Error> {
        for full in fulls.iter().rev() {
            if self.completeness(&full.object).await? != Completeness::Fragment {
                return Ok(Some(full));
            }
        }
        Ok(None)
    }

    /// Reads a whole segment, because the start of an unencrypted one does not tell its length.
    pub(in crate::modules::backup) async fn is_fragment(&self, part: &Part) -> Result<bool, BucketError> {
        match self.read_segment(part).await {
            Err(error @ (BucketError::S3(_) | BucketError::Lost(_))) => Err(error),
            read => Ok(read.is_err_and(|error| error.corrupt_object().is_some())),
        }
    }

    async fn compare_ends(&self, Object { name, bytes }: &Object) -> Result<Completeness, S3Error> {
        let start = self.s3.read(name, 0..HEADER_BYTES_MAX.min(*bytes)).await?;
        let key = self.key.as_ref().filter(|_| Encryption::of(&start, None) != Encryption::Plain);
        let (decrypter, rest) = match Decrypter::start(key, name, &start) {
            Ok(started) => started,
            Err(Unreadable::Corrupt) => return Ok(Completeness::Fragment),
            Err(Unreadable::Mismatch(_)) => return Ok(Completeness::Unknown),
        };
        let is_complete = if key.is_some() {
            let header_bytes = (start.len() - rest.len()) as u64;
            let (mut decrypter, skipped) = decrypter.at_last_chunk(bytes.saturating_sub(header_bytes));
            decrypter.push(&self.s3.read(name, header_bytes + skipped..*bytes).await?, true).is_ok()
        } else {
            let start = self.s3.read(name, 0..START_BYTES.min(*bytes)).await?;
            let end = self.s3.read(name, bytes.saturating_sub(END_BYTES)..*bytes).await?;
            archive_end::is_complete(&start[..], &end)
        };
        Ok(if is_complete { Completeness::Complete } else { Completeness::Fragment })
    }
}

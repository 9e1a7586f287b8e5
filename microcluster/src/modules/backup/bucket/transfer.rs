//! Uploads and downloads objects of any size in bounded memory, and encrypts and decrypts them.
//!
//! An upload buffers one part (8 MiB, more above 70 GiB), and a download reads at most 16 MiB ahead. A restore retries
//! each request for two minutes, so an outage does not restart its download.

use std::io;
use std::pin::pin;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};

use super::encryption::{Decrypter, Encrypter};
use super::{BackupBucket, BucketError};
use crate::modules::backup::s3::{Multipart, Object};

const UPLOAD_PART_BYTES_MIN: u64 = 8 << 20;
/// S3 allows 10,000 parts. The rest is a margin for a database that compression enlarges, by at most an eighth.
const UPLOAD_PARTS_PLANNED: u64 = 8_800;
/// Space in the buffer for the chunk that completes a part.
const UPLOAD_SLACK_BYTES: usize = 512 << 10;
/// The size of one ranged read, and how many run concurrently.
const READ_BYTES: u64 = 4 << 20;
const READS_MAX: usize = 4;

impl BackupBucket {
    /// Uploads an object of at most about `expected_bytes`. After an error, the bucket may have a fragment of it.
    pub(in crate::modules::backup) async fn upload(
        &self,
        name: &str,
        expected_bytes: u64,
        chunks: impl Stream<Item = io::Result<Bytes>>,
    ) -> Result<Object, BucketError> {
        let mut multipart = None;
        let uploaded = self.send(name, part_bytes(expected_bytes), chunks, &mut multipart).await;
        if let (Err(_), Some(multipart)) = (&uploaded, &multipart)
            && let Err(error) = self.s3.abort(multipart).await
        {
            tracing::debug!(%error, "cannot delete the parts of a failed upload");
        }
        Ok(Object { name: name.to_owned(), bytes: uploaded? })
    }

    /// Returns the size of the object.
    async fn send(
        &self,
        name: &str,
        part_bytes: usize,
        chunks: impl Stream<Item = io::Result<Bytes>>,
        multipart: &mut Option<Multipart>,
    ) -> Result<u64, BucketError> {
        let (mut chunks, mut body) = (pin!(chunks), Vec::new());
        let mut encrypter = Encrypter::start(self.key.as_ref(), name, &mut body);
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(BucketError::Incomplete)?;
            if body.len() > UPLOAD_SLACK_BYTES {
                // Allocate once, because doubling would need twice the size of a part.
                body.reserve_exact((part_bytes + UPLOAD_SLACK_BYTES).saturating_sub(body.len()));
            }
            encrypter.push(&chunk, &mut body);
            self.send_whole_parts(name, part_bytes, &mut body, multipart).await?;
        }
        encrypter.finish(&mut body);
        self.send_whole_parts(name, part_bytes, &mut body, multipart).await?;
        let Some(upload) = multipart else {
            let bytes = body.len() as u64;
            self.s3.write(name, body.into()).await?;
            return Ok(bytes);
        };
        self.s3.write_part(upload, body.into()).await?;
        self.s3.complete(upload).await?;
        Ok(upload.bytes)
    }

    /// Uploads from the start of `body` until at most one part remains.
    async fn send_whole_parts(
        &self,
        name: &str,
        part_bytes: usize,
        body: &mut Vec<u8>,
        multipart: &mut Option<Multipart>,
    ) -> Result<(), BucketError> {
        while body.len() > part_bytes {
            let upload = match multipart {
                Some(upload) => upload,
                None => multipart.insert(self.s3.start_multipart(name).await?),
            };
            let rest = body.split_off(part_bytes);
            self.s3.write_part(upload, std::mem::replace(body, rest).into()).await?;
        }
        Ok(())
    }

    /// Downloads an object, and passes its plaintext to `take` in chunks. A failed range is retried on its own.
    pub(super) async fn download(
        &self,
        object: &Object,
        mut take: impl FnMut(Vec<u8>) -> Result<(), BucketError>,
    ) -> Result<(), BucketError> {
        let unreadable = |source| BucketError::Decrypt { url: self.s3.address.url(&object.name), source };
        let read = |start: u64| self.s3.read(&object.name, start..object.bytes.min(start + READ_BYTES));
        let mut ranges =
            stream::iter((0..object.bytes).step_by(READ_BYTES as usize)).map(read).buffered(READS_MAX).fuse();
        let first = ranges.next().await.transpose()?.unwrap_or_default();
        let (mut decrypter, rest) = Decrypter::start(self.key.as_ref(), &object.name, &first).map_err(unreadable)?;
        take(decrypter.push(rest, false).map_err(unreadable)?)?;
        drop(first);
        while let Some(range) = ranges.next().await {
            take(decrypter.push(&range?, false).map_err(unreadable)?)?;
        }
        take(decrypter.push(&[], true).map_err(unreadable)?)
    }
}

/// The size of all parts of an upload. R2 requires one size, and a last part that is no larger.
fn part_bytes(expected_bytes: u64) -> usize {
    let bytes = expected_bytes.div_ceil(UPLOAD_PARTS_PLANNED).max(UPLOAD_PART_BYTES_MIN);
    usize::try_from(bytes).unwrap_or(usize::MAX - UPLOAD_SLACK_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incompressible_database_fits_into_the_parts_of_one_upload() {
        assert_eq!(part_bytes(0), 8 << 20);
        for bytes in [8_u64 << 30, 80 << 30, 1 << 40] {
            assert!((bytes + bytes / 8).div_ceil(part_bytes(bytes) as u64) <= 10_000);
        }
    }
}

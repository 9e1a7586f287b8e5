//! Writes and reads whole objects of any size, with their encryption.

use std::io;
use std::mem;
use std::pin::pin;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};

use super::encryption::{Decrypter, Encrypter};
use super::{BackupBucket, BucketError};
use crate::s3::{Multipart, Object};

/// The size of one request with a piece of an object.
const REQUEST_BYTES: usize = 8 << 20;
/// After so many requests they become larger, because an upload can have 10,000: that is enough for 400 GiB.
const REQUESTS_OF_ONE_SIZE: usize = 1000;
/// How many pieces of an object are read at the same time.
const READS_MAX: usize = 4;

impl BackupBucket {
    /// Writes an object, which exists only if all of it has arrived.
    pub(in crate::backup) async fn upload(
        &self,
        name: &str,
        pieces: impl Stream<Item = io::Result<Bytes>>,
    ) -> Result<(), BucketError> {
        let mut multipart = None;
        let uploaded = self.send(name, pieces, &mut multipart).await;
        if let (Err(_), Some(multipart)) = (&uploaded, &multipart)
            && let Err(error) = self.s3.abort(multipart).await
        {
            tracing::debug!(%error, "cannot delete the parts of a failed upload");
        }
        uploaded
    }

    async fn send(
        &self,
        name: &str,
        pieces: impl Stream<Item = io::Result<Bytes>>,
        multipart: &mut Option<Multipart>,
    ) -> Result<(), BucketError> {
        let (mut pieces, mut body) = (pin!(pieces), Vec::new());
        let mut encrypter = Encrypter::begin(self.key.as_ref(), &mut body);
        while let Some(piece) = pieces.next().await {
            encrypter.push(&piece.map_err(BucketError::Incomplete)?, &mut body);
            let parts = multipart.as_ref().map_or(0, Multipart::parts);
            let request_bytes = REQUEST_BYTES * (1 + parts / REQUESTS_OF_ONE_SIZE);
            // Some servers demand the same size for all parts but the last one.
            if body.len() > request_bytes {
                let upload = match multipart {
                    Some(upload) => upload,
                    None => multipart.insert(self.s3.begin(name).await?),
                };
                let rest = body.split_off(request_bytes);
                self.s3.write_part(upload, mem::replace(&mut body, rest).into()).await?;
            }
        }
        encrypter.finish(&mut body);
        let Some(upload) = multipart else { return Ok(self.s3.write(name, body.into()).await?) };
        self.s3.write_part(upload, body.into()).await?;
        Ok(self.s3.complete(upload).await?)
    }

    /// Reads an object, and passes its plain bytes on in pieces.
    pub(super) async fn download(
        &self,
        object: &Object,
        mut take: impl FnMut(Vec<u8>) -> Result<(), BucketError>,
    ) -> Result<(), BucketError> {
        let unreadable = |source| BucketError::Decrypt { url: self.s3.address.url(&object.name), source };
        let read = |start: u64| self.s3.read(&object.name, start..object.bytes.min(start + REQUEST_BYTES as u64));
        let mut pieces = stream::iter((0..object.bytes).step_by(REQUEST_BYTES)).map(read).buffered(READS_MAX).fuse();
        let first = pieces.next().await.transpose()?.unwrap_or_default();
        let (mut decrypter, rest) = Decrypter::begin(self.key.as_ref(), &first).map_err(unreadable)?;
        take(decrypter.push(rest, false).map_err(unreadable)?)?;
        while let Some(piece) = pieces.next().await {
            take(decrypter.push(&piece?, false).map_err(unreadable)?)?;
        }
        take(decrypter.push(&[], true).map_err(unreadable)?)
    }
}

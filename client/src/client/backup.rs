//! Backup and restore calls. Both stream their data, so memory use does not depend on its size.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, USER_AGENT};
use http::{HeaderValue, Method, Request};
use http_body_util::{BodyExt, Either};
use hyper::body::{Body, Frame, Incoming};
use tokio::io::{AsyncRead, ReadBuf};

use super::certificates::Bootstrap;
use super::sql::next_chunk;
use super::{Client, ORDINARY_USER_AGENT, rejection};
use crate::{BootstrapOptions, BucketStatus, ControlRequest, Error, RestoreOptions, RestoreReport};

/// The default timeout of a restore. Distributing a large file to all members is slow.
const RESTORE_TIMEOUT: Duration = Duration::from_hours(24);
const CHUNK_BYTES: usize = 256 << 10;

/// # Backup and restore
impl Client {
    /// Streams a backup of the cluster that includes every write acknowledged before this call. The
    /// member copies its database first, so the default timeout for the first byte is
    /// [`TIMEOUT_INIT`](crate::TIMEOUT_INIT). With `local`, the member backs up its own copy, which
    /// needs no quorum and may be stale.
    ///
    /// The backup contains the cluster's private keys. Keep it secret.
    ///
    /// # Errors
    /// See [`Error`]; 503 without a quorum, 507 if the member's disk fills up during the copy.
    pub async fn backup(&self, local: bool) -> Result<BackupStream, Error> {
        let path = if local { "/core/1.0/backup?local=1" } else { "/core/1.0/backup" };
        let client = self.with_hook_timeout();
        let (head, body) = self.long_get(path).await?.into_parts();
        if head.status.is_success() {
            return Ok(BackupStream { client, body });
        }
        let body = client.within_timeout(client.read(body)).await?;
        Err(rejection(head.status, &head.headers, &body))
    }

    /// Atomically replaces the application's tables on all members with those in `file`: a backup, an
    /// SQLite database or an SQL script. Members, their certificates and their keys are not affected.
    /// With `users`, restoring a backup also restores its users and the cluster certificate that they
    /// trust. The default timeout is one day.
    ///
    /// # Errors
    /// See [`Error`]; 400 if the file cannot be restored, 409 if it is newer than the cluster or
    /// [brings back access](RestoreOptions::accepts_access). In both cases nothing is changed.
    pub async fn restore(&self, file: impl AsyncRead + Send + 'static, users: bool) -> Result<RestoreReport, Error> {
        self.restore_at(if users { "/core/1.0/restore?users=1" } else { "/core/1.0/restore" }, file).await
    }

    /// Like [`Client::restore`], with all options. If they name the schema version of an SQLite database or an SQL
    /// script, the cluster applies the later migrations.
    ///
    /// # Errors
    /// Same as [`Client::restore`]; also 400 if the file does not have the named version, or a migration fails.
    pub async fn restore_with(
        &self,
        file: impl AsyncRead + Send + 'static,
        options: &RestoreOptions,
    ) -> Result<RestoreReport, Error> {
        self.restore_at(&format!("/core/1.0/restore?{}", options.query()), file).await
    }

    /// Bootstraps a cluster and restores `file` into it, as one operation on the control socket.
    ///
    /// # Errors
    /// As [`Client::bootstrap`] and [`Client::restore_with`]. After an error response,
    /// a daemon that was uninitialised still is, and a member is unchanged.
    pub async fn bootstrap_and_restore_with(
        &self,
        request: &ControlRequest,
        options: &BootstrapOptions,
        file: impl AsyncRead + Send + 'static,
        restore: &RestoreOptions,
    ) -> Result<RestoreReport, Error> {
        let path = format!("/core/control/restore?{}", restore.query());
        let line = serde_json::to_string(&Bootstrap { request, options });
        let line = line.map_err(|e| Error::Request { path: path.clone(), source: e.into() })? + "\n";
        self.upload(&path, Upload { first: Some(line.into()), file: Box::pin(file) }).await
    }

    /// Atomically undoes the last restore. The member that handled that restore keeps the replaced
    /// tables until the next restore, or until it needs the disk space.
    ///
    /// # Errors
    /// See [`Error`]; 404 if this member has no replaced tables, 409 if they have access that was revoked after the
    /// restore.
    pub async fn restore_replaced(&self) -> Result<RestoreReport, Error> {
        self.restore_replaced_with(&RestoreOptions::default()).await
    }

    /// Like [`Client::restore_replaced`]. Of the options, only [`RestoreOptions::accepts_access`] and
    /// [`RestoreOptions::accepts_repeated_numbers`] apply.
    ///
    /// # Errors
    /// Same as [`Client::restore_replaced`].
    pub async fn restore_replaced_with(&self, options: &RestoreOptions) -> Result<RestoreReport, Error> {
        let access = if options.accepts_access { "&accept_access=1" } else { "" };
        let numbers = if options.accepts_repeated_numbers { "&accept_repeated_numbers=1" } else { "" };
        self.restore_at(&format!("/core/1.0/restore?replaced=1{access}{numbers}"), tokio::io::empty()).await
    }

    /// Uploads the remaining log to S3, and returns once the bucket can restore all writes that were acknowledged
    /// before this call. The default timeout is [`TIMEOUT_INIT`](crate::TIMEOUT_INIT).
    ///
    /// # Errors
    /// See [`Error`]; 409 if the leader has no bucket, 502 if S3 fails or the prefix belongs to another cluster.
    pub async fn flush_backups(&self) -> Result<BucketStatus, Error> {
        self.long_post("/core/1.0/backup/flush", ()).await
    }

    /// Makes this cluster the owner of its S3 prefix, and then flushes like [`Client::flush_backups`]. The previous
    /// owner stops writing there, and this cluster's retention applies to the existing backups.
    ///
    /// # Errors
    /// See [`Error`]; 409 if the leader has no bucket, 502 if S3 fails or the prefix needs an encryption key.
    pub async fn take_over_backups(&self) -> Result<BucketStatus, Error> {
        self.long_post("/core/1.0/backup/take-over", ()).await
    }

    async fn restore_at(&self, path: &str, file: impl AsyncRead + Send + 'static) -> Result<RestoreReport, Error> {
        self.upload(path, Upload { first: None, file: Box::pin(file) }).await
    }

    async fn upload(&self, path: &str, body: Upload<impl AsyncRead + Send + 'static>) -> Result<RestoreReport, Error> {
        let client = self.timeout(self.timeout.unwrap_or(RESTORE_TIMEOUT));
        let mut request = Request::builder()
            .method(Method::POST)
            .uri(client.uri(path)?)
            .header(USER_AGENT, HeaderValue::from_static(ORDINARY_USER_AGENT))
            .header(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"))
            .body(Either::Right(body.boxed_unsync()))
            .map_err(|e| Error::Request { path: path.into(), source: e.into() })?;
        client.put_headers(request.headers_mut());
        let response = async {
            let response = client.ask_current(request).await?;
            client.content(response).await
        };
        let body = client.within_timeout(response).await?;
        client.metadata(path, &body)
    }
}

/// A backup as a stream of chunks. See [`Client::backup`].
#[derive(Debug)]
pub struct BackupStream {
    client: Client,
    body: Incoming,
}

impl BackupStream {
    /// Returns the next chunk, or `None` at the end of the file. The client's timeout applies to each chunk.
    ///
    /// # Errors
    /// Fails if the connection is lost. The backup received so far is then incomplete.
    pub async fn next(&mut self) -> Option<Result<Bytes, Error>> {
        next_chunk(&self.client, &mut self.body).await
    }
}

/// A body that is read from a file while it is sent.
struct Upload<R> {
    /// Sent before the file.
    first: Option<Bytes>,
    file: Pin<Box<R>>,
}

impl<R: AsyncRead> Body for Upload<R> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(Frame::data(first))));
        }
        let mut chunk = vec![0; CHUNK_BYTES];
        let mut buffer = ReadBuf::new(&mut chunk);
        ready!(self.file.as_mut().poll_read(context, &mut buffer))?;
        let length = buffer.filled().len();
        chunk.truncate(length);
        Poll::Ready((length > 0).then(|| Ok(Frame::data(chunk.into()))))
    }
}

//! An S3 client for the objects under one prefix.
//!
//! `object_store` builds the requests, parses most responses, retries with backoff, and obtains role credentials.
//! [`signing_and_retries`] signs and sends each attempt through the daemon's own HTTP client.

mod address;
mod byte_range;
mod clock_skew;
mod credentials;
mod credentials_file;
mod endpoint_and_region;
mod error;
mod listing;
mod page;
mod retries;
mod settings;
mod signing_and_retries;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt, PutMode};

use listing::Expected;
use retries::{FAIL_FAST, RETRY_TRANSIENT};
use settings::S3Settings;
use signing_and_retries::Transport;

pub(crate) use address::S3Address;
pub(crate) use endpoint_and_region::SettingsError;
pub(crate) use error::{Rejection, S3Error};

/// A client for the objects under one address. Names are relative to that address.
#[derive(Clone, Debug)]
pub(crate) struct S3 {
    pub address: S3Address,
    /// The origin of the server, for error messages.
    server: String,
    /// One of the two stores below.
    store: AmazonS3,
    retrying: AmazonS3,
    failing_fast: AmazonS3,
    expected: Arc<Expected>,
}

/// An entry of a listing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Object {
    pub name: String,
    pub bytes: u64,
}

/// A multipart upload. The object is complete only after [`S3::complete`].
#[derive(Debug)]
pub(crate) struct Multipart {
    name: String,
    id: String,
    parts: Vec<PartId>,
    pub bytes: u64,
}

impl S3 {
    /// Creates a client with the server and the credentials that the environment names. Blocks.
    pub fn from_environment(address: S3Address) -> Result<S3, SettingsError> {
        let settings = S3Settings::read(&address, &|name| std::env::var(name).ok())?;
        let builder = AmazonS3Builder::new()
            .with_bucket_name(&address.bucket)
            // With this style, the library uses the endpoint as it is.
            .with_virtual_hosted_style_request(true)
            .with_endpoint(&settings.bucket_url)
            // The transport signs, so that each retry has current credentials.
            .with_skip_signature(true)
            .with_credentials(settings.credentials.clone())
            // Google Cloud Storage has no DeleteObjects.
            .with_disable_bulk_delete(true);
        let server = settings.server.clone();
        let builder = builder.with_http_connector(Transport::new(&address, settings));
        let retrying = builder.clone().with_retry(RETRY_TRANSIENT).build()?;
        let failing_fast = builder.with_retry(FAIL_FAST).build()?;
        Ok(S3 { address, server, store: retrying.clone(), retrying, failing_fast, expected: Arc::default() })
    }

    /// Returns a client that gives up after a few seconds, except in the middle of a multipart upload.
    pub fn failing_fast(&self) -> S3 {
        S3 { store: self.failing_fast.clone(), ..self.clone() }
    }

    /// Looks an object up by reading its first byte, which also finds one that is not listed yet.
    async fn probe(&self, name: &str) -> Result<Option<Object>, S3Error> {
        let options = GetOptions { range: Some((0..1_u64).into()), ..Default::default() };
        let bytes = match self.store.get_opts(&self.path(name)?, options).await.map_err(|error| self.error(&error)) {
            Ok(start) => start.meta.size,
            Err(error) if error.is(Rejection::OutOfRange) => 0,
            // Some servers deny access to a missing key if the policy limits listings to a prefix.
            Err(error) if error.is(Rejection::NoSuchKey) || error.is(Rejection::Forbidden) => return Ok(None),
            Err(error) => return Err(error),
        };
        Ok(Some(Object { name: name.to_owned(), bytes }))
    }

    /// Reads a byte range of an object. The result is shorter if the object ends within the range.
    pub async fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, S3Error> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        self.store.get_range(&self.path(name)?, range).await.map_err(|error| self.error(&error))
    }

    pub async fn write(&self, name: &str, body: Bytes) -> Result<(), S3Error> {
        self.store.put(&self.path(name)?, body.into()).await.map_err(|error| self.error(&error))?;
        self.expect_listed(name);
        Ok(())
    }

    /// Writes an object unless it exists. A server without conditional writes overwrites it, so the caller reads it
    /// back.
    pub async fn create(&self, name: &str, body: Bytes) -> Result<(), S3Error> {
        let created = self.store.put_opts(&self.path(name)?, body.clone().into(), PutMode::Create.into()).await;
        match created.map(drop).map_err(|error| self.error(&error)) {
            Err(error) if error.is(Rejection::Exists) => Ok(()),
            Err(error) if error.is(Rejection::Unsupported) => self.write(name, body).await,
            created => created,
        }
    }

    pub async fn delete(&self, name: &str) -> Result<(), S3Error> {
        self.expected.forget(name);
        match self.store.delete(&self.path(name)?).await.map_err(|error| self.error(&error)) {
            Err(error) if error.is(Rejection::NoSuchKey) => Ok(()),
            deleted => deleted,
        }
    }

    pub async fn start_multipart(&self, name: &str) -> Result<Multipart, S3Error> {
        let id = self.store.create_multipart(&self.path(name)?).await.map_err(|error| self.error(&error))?;
        Ok(Multipart { name: name.to_owned(), id, parts: Vec::new(), bytes: 0 })
    }

    /// Uploads the next part. All parts but the last must have the same size, at least 5 MiB.
    pub async fn write_part(&self, upload: &mut Multipart, body: Bytes) -> Result<(), S3Error> {
        upload.bytes += body.len() as u64;
        let part = self.retrying.put_part(&self.path(&upload.name)?, &upload.id, upload.parts.len(), body.into()).await;
        upload.parts.push(part.map_err(|error| self.error(&error))?);
        Ok(())
    }

    /// Completes an upload, and verifies that the object exists. S3 can fail after it has sent the status 200.
    pub async fn complete(&self, upload: &Multipart) -> Result<(), S3Error> {
        let path = self.path(&upload.name)?;
        let completed = self.retrying.complete_multipart(&path, &upload.id, upload.parts.clone()).await;
        match completed.map_err(|error| self.error(&error)) {
            Ok(_) => {}
            // An earlier attempt may have succeeded although its response was lost.
            Err(error) if error.is(Rejection::NoSuchUpload) => {}
            Err(S3Error::NotS3 { .. }) => return Err(S3Error::NotStored { url: self.address.url(&upload.name) }),
            Err(error) => return Err(error),
        }
        // A listing may still have the size of the object that the upload has replaced.
        let is_stored = |object: Option<Object>| object.is_some_and(|object| object.bytes == upload.bytes);
        if !is_stored(self.find(&upload.name).await?) && !is_stored(self.probe(&upload.name).await?) {
            return Err(S3Error::NotStored { url: self.address.url(&upload.name) });
        }
        self.expect_listed(&upload.name);
        Ok(())
    }

    /// Deletes the parts of a failed upload.
    pub async fn abort(&self, upload: &Multipart) -> Result<(), S3Error> {
        let aborted = self.failing_fast.abort_multipart(&self.path(&upload.name)?, &upload.id).await;
        aborted.map_err(|error| self.error(&error))
    }

    fn path(&self, name: &str) -> Result<Path, S3Error> {
        Path::parse(self.address.key(name)).map_err(|_| S3Error::NotS3 { server: self.server.clone() })
    }

    /// The transport reports all failed requests, so any other error is a response that the library cannot parse.
    fn error(&self, error: &object_store::Error) -> S3Error {
        S3Error::within(error).unwrap_or_else(|| {
            tracing::debug!(%error, "cannot parse a response of S3");
            S3Error::NotS3 { server: self.server.clone() }
        })
    }
}

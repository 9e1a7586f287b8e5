//! The objects below one address in S3. `rusty-s3` signs the requests and reads the answers.

mod access;
mod address;
mod error;

use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::header::{DATE, ETAG, RANGE};
use http::{Method, Request, Response, StatusCode};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use rusty_s3::actions::{CreateMultipartUpload, ListObjectsV2};
use rusty_s3::{Bucket, Credentials, S3Action};

use crate::web::{Web, WebError};
use access::Access;

pub(crate) use access::AccessError;
pub(crate) use address::{AddressError, S3Address};
pub(crate) use error::S3Error;

/// How long the signature of a request is valid.
const SIGNATURE_TIME: Duration = Duration::from_secs(15 * 60);
/// Requests are signed with the time of the server if the clock of this machine differs by more seconds.
const CLOCK_ERROR_MAX: i64 = 30;
const ATTEMPTS_MAX: u32 = 3;
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The largest answer that is no object: a page of a listing.
const ANSWER_BYTES_MAX: usize = 4 << 20;
/// The most objects in a listing.
const OBJECTS_MAX: usize = 4_000_000;

/// A client of the objects below one address. Names are relative to that address.
#[derive(Debug)]
pub(crate) struct S3 {
    pub address: S3Address,
    bucket: Bucket,
    access: Access,
    web: Web,
    /// How many seconds the clock of the server is ahead.
    clock_ahead: AtomicI64,
}

/// An object in a listing.
#[derive(Clone, Debug)]
pub(crate) struct Object {
    pub name: String,
    pub bytes: u64,
}

/// An object that is sent in parts. It exists only after [`S3::complete`].
#[derive(Debug)]
pub(crate) struct Multipart {
    name: String,
    id: String,
    etags: Vec<String>,
}

/// A request before it is signed.
struct Call<'a> {
    method: Method,
    name: &'a str,
    range: Option<Range<u64>>,
    body: Bytes,
}

impl S3 {
    /// A client with the server and the credentials of the environment. Blocks.
    pub fn from_environment(address: S3Address) -> Result<S3, AccessError> {
        let (bucket, access, web) = access::read(&address, &|name| std::env::var(name).ok())?;
        Ok(S3 { address, bucket, access, web, clock_ahead: AtomicI64::new(0) })
    }

    /// The objects whose names begin with `prefix` and follow `after`, by name. The listing ends with the page in which
    /// an object `is_last`.
    pub async fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
        is_last: impl Fn(&str) -> bool,
    ) -> Result<Vec<Object>, S3Error> {
        let (root, mut objects, mut token) = (self.address.key(""), Vec::new(), None::<String>);
        loop {
            let sign = |credentials: &Credentials, now: &Timestamp| {
                let mut action = self.bucket.list_objects_v2(Some(credentials));
                action.with_prefix(self.address.key(prefix));
                match (&token, after) {
                    (Some(token), _) => action.with_continuation_token(token.clone()),
                    (None, Some(after)) => action.with_start_after(self.address.key(after)),
                    (None, None) => {}
                }
                signed(&action, now)
            };
            let answer = self.call(Call::new(Method::GET, prefix), sign).await?;
            let page = ListObjectsV2::parse_response(&String::from_utf8_lossy(answer.body()));
            let page = page.map_err(|_| self.no_s3())?;
            let page_start = objects.len();
            objects.extend(page.contents.into_iter().filter_map(|object| {
                Some(Object { name: object.key.strip_prefix(&root)?.to_owned(), bytes: object.size? })
            }));
            let has_last = objects[page_start..].iter().any(|object| is_last(&object.name));
            match page.next_continuation_token.filter(|_| !has_last) {
                None => break,
                Some(next) if token.as_ref() == Some(&next) || objects.len() > OBJECTS_MAX => return Err(self.no_s3()),
                Some(next) => token = Some(next),
            }
        }
        objects.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(objects)
    }

    /// The object with this name, if it exists.
    pub async fn find(&self, name: &str) -> Result<Option<Object>, S3Error> {
        Ok(self.list(name, None, |_| true).await?.into_iter().find(|object| object.name == name))
    }

    /// These bytes of an object.
    pub async fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, S3Error> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let key = self.address.key(name);
        let call = Call { range: Some(range), ..Call::new(Method::GET, name) };
        let answer = self.call(call, |credentials, now| signed(&self.bucket.get_object(Some(credentials), &key), now));
        Ok(answer.await?.into_body())
    }

    pub async fn write(&self, name: &str, body: Bytes) -> Result<(), S3Error> {
        let key = self.address.key(name);
        let call = Call { body, ..Call::new(Method::PUT, name) };
        let answer = self.call(call, |credentials, now| signed(&self.bucket.put_object(Some(credentials), &key), now));
        self.etag(&answer.await?).map(drop)
    }

    pub async fn delete(&self, name: &str) -> Result<(), S3Error> {
        let key = self.address.key(name);
        let sign = |credentials: &_, now: &_| signed(&self.bucket.delete_object(Some(credentials), &key), now);
        self.call(Call::new(Method::DELETE, name), sign).await.map(drop)
    }

    pub async fn begin(&self, name: &str) -> Result<Multipart, S3Error> {
        let key = self.address.key(name);
        let sign =
            |credentials: &_, now: &_| signed(&self.bucket.create_multipart_upload(Some(credentials), &key), now);
        let answer = self.call(Call::new(Method::POST, name), sign).await?;
        let begun = CreateMultipartUpload::parse_response(&String::from_utf8_lossy(answer.body()));
        let id = begun.map_err(|_| self.no_s3())?.upload_id().to_owned();
        Ok(Multipart { name: name.to_owned(), id, etags: Vec::new() })
    }

    /// Sends the next part. All but the last one have at least 5 MiB.
    pub async fn write_part(&self, upload: &mut Multipart, body: Bytes) -> Result<(), S3Error> {
        let (key, number) = (self.address.key(&upload.name), u16::try_from(upload.parts() + 1).unwrap_or(u16::MAX));
        let sign = |credentials: &_, now: &_| {
            signed(&self.bucket.upload_part(Some(credentials), &key, number, &upload.id), now)
        };
        let answer = self.call(Call { body, ..Call::new(Method::PUT, &upload.name) }, sign).await?;
        upload.etags.push(self.etag(&answer)?);
        Ok(())
    }

    pub async fn complete(&self, upload: &Multipart) -> Result<(), S3Error> {
        let (key, etags) = (self.address.key(&upload.name), || upload.etags.iter().map(String::as_str));
        let body = self.bucket.complete_multipart_upload(None, &key, &upload.id, etags()).body().into();
        let sign = |credentials: &_, now: &_| {
            signed(&self.bucket.complete_multipart_upload(Some(credentials), &key, &upload.id, etags()), now)
        };
        self.call(Call { body, ..Call::new(Method::POST, &upload.name) }, sign).await.map(drop)
    }

    /// Deletes the parts of an upload that has failed.
    pub async fn abort(&self, upload: &Multipart) -> Result<(), S3Error> {
        let key = self.address.key(&upload.name);
        let sign = |credentials: &_, now: &_| {
            signed(&self.bucket.abort_multipart_upload(Some(credentials), &key, &upload.id), now)
        };
        self.call(Call::new(Method::DELETE, &upload.name), sign).await.map(drop)
    }

    /// Signs and sends a request. Retries after an error of the server or the connection, but not after a timeout.
    async fn call(
        &self,
        call: Call<'_>,
        sign: impl Fn(&Credentials, &Timestamp) -> String,
    ) -> Result<Response<Bytes>, S3Error> {
        let credentials = self.access.credentials().await?;
        let range_bytes = call.range.as_ref().map_or(0, |range| range.end - range.start);
        let bytes_max = ANSWER_BYTES_MAX.max(usize::try_from(range_bytes).unwrap_or(usize::MAX));
        let mut attempt = 1;
        loop {
            let signed_at = Timestamp::now().as_second() + self.clock_ahead.load(Ordering::Relaxed);
            let url = sign(&credentials, &Timestamp::from_second(signed_at).unwrap_or_default());
            let mut request = Request::builder().method(&call.method).uri(url);
            if let Some(range) = &call.range {
                request = request.header(RANGE, format!("bytes={}-{}", range.start, range.end - 1));
            }
            if call.method == Method::PUT || call.method == Method::POST {
                // Also for an empty body, which S3 refuses without its length.
                request = request.header(http::header::CONTENT_LENGTH, call.body.len());
            }
            let request = request.body(call.body.clone()).map_err(|_| self.no_s3())?;
            let (error, is_transient) = match self.web.send(request, bytes_max).await {
                Ok(answer) if is_success(&call, &answer) => return Ok(answer),
                Ok(answer) => {
                    let is_transient = self.correct_clock(&answer, signed_at) || is_transient(answer.status());
                    (S3Error::refused(&call.method, self.address.url(call.name), &answer, &credentials), is_transient)
                }
                Err(error) => {
                    let is_transient = matches!(error, WebError::Connection { .. });
                    (S3Error::NoAnswer(error), is_transient)
                }
            };
            if !is_transient || attempt == ATTEMPTS_MAX {
                return Err(error);
            }
            tokio::time::sleep(RETRY_PAUSE * attempt).await;
            attempt += 1;
        }
    }

    /// Takes the time of the server for later signatures if it differs, and returns whether it does.
    fn correct_clock(&self, answer: &Response<Bytes>, signed_at: i64) -> bool {
        let date = answer.headers().get(DATE).and_then(|date| DateTimeParser::new().parse_timestamp(date).ok());
        let Some(date) = date.filter(|date| (date.as_second() - signed_at).abs() > CLOCK_ERROR_MAX) else {
            return false;
        };
        self.clock_ahead.store(date.as_second() - Timestamp::now().as_second(), Ordering::Relaxed);
        true
    }

    /// The receipt for an object or a part. A server that is no S3 may answer 200 without storing anything.
    fn etag(&self, answer: &Response<Bytes>) -> Result<String, S3Error> {
        let etag = answer.headers().get(ETAG).and_then(|etag| etag.to_str().ok());
        etag.map(str::to_owned).ok_or_else(|| self.no_s3())
    }

    fn no_s3(&self) -> S3Error {
        S3Error::NoS3 { server: self.bucket.base_url().origin().ascii_serialization() }
    }
}

impl Multipart {
    pub fn parts(&self) -> usize {
        self.etags.len()
    }
}

impl Call<'_> {
    fn new(method: Method, name: &str) -> Call<'_> {
        Call { method, name, range: None, body: Bytes::new() }
    }
}

fn signed<'a>(action: &impl S3Action<'a>, now: &Timestamp) -> String {
    action.sign_with_time(SIGNATURE_TIME, now).into()
}

/// S3 begins its answer to the end of an upload with 200, and may put an error into the body.
fn is_success(call: &Call<'_>, answer: &Response<Bytes>) -> bool {
    answer.status().is_success() && (call.method != Method::POST || error::element(answer.body(), "Code").is_none())
}

fn is_transient(status: StatusCode) -> bool {
    status.is_server_error() || status.is_success() || status == StatusCode::TOO_MANY_REQUESTS
}

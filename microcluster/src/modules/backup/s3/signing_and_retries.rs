//! Signs and sends the S3 requests of `object_store`, and decides which failures it retries.
//!
//! The library's own transport would add a second HTTP and TLS stack. It also sends no `Content-MD5`, the checksum that
//! Object Lock accepts and that Google Cloud Storage and R2 verify too.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, RANGE};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response};
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use microcluster_client::internal::QueryString;
use object_store::ClientOptions;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpRequestBody, HttpResponse, HttpService,
};

use super::address::S3Address;
use super::clock_skew::ClockSkew;
use super::error::{Rejection, S3Error, element};
use super::page::{Marker, Page};
use super::retries::http_error;
use super::settings::S3Settings;
use super::{byte_range, credentials};
use crate::error::Chain;
use crate::support::http_client::WebError;
use crate::tasks::blocking;

/// The largest response: a page of a listing, or a range of an object.
const RESPONSE_BYTES_MAX: usize = 8 << 20;
/// The checksum of a larger body is computed on a blocking thread.
const INLINE_HASH_BYTES_MAX: usize = 256 << 10;
/// How long a server may take to assemble the parts of an upload. It reports no progress meanwhile.
const COMPLETION_TIME: Duration = Duration::from_mins(15);
/// Until the server has responded once, its address may be wrong, so only this many failures are retried.
const FIRST_CONTACT_RETRIES: u32 = 1;

#[derive(Clone, Debug)]
pub(super) struct Transport(Arc<BucketLink>);

#[derive(Debug)]
struct BucketLink {
    settings: S3Settings,
    address: S3Address,
    skew: ClockSkew,
    has_responded: AtomicBool,
    first_contact_failures: AtomicU32,
}

impl Transport {
    pub fn new(address: &S3Address, settings: S3Settings) -> Transport {
        Transport(Arc::new(BucketLink {
            settings,
            address: address.clone(),
            skew: ClockSkew::default(),
            has_responded: AtomicBool::new(false),
            first_contact_failures: AtomicU32::new(0),
        }))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        match self.0.exchange(head, body).await {
            Ok(response) => Ok(response.map(Into::into)),
            Err(error) => Err(http_error(self.0.is_retried(&error), error)),
        }
    }
}

impl BucketLink {
    async fn exchange(&self, mut head: Parts, body: Bytes) -> Result<Response<Bytes>, S3Error> {
        let credential = credentials::current(&self.settings.credentials).await?;
        if is_listing(&head) {
            let uri = format!("{}/?{}", self.settings.bucket_url, listing_query(&head));
            head.uri = uri.parse().map_err(|_| self.not_s3())?;
        }
        if head.method == Method::PUT {
            head.headers.insert("content-md5", content_md5(body.clone()).await?);
        }
        if head.method == Method::PUT || head.method == Method::POST {
            head.headers.insert(CONTENT_LENGTH, body.len().into());
        }
        let mut response = self.send(&head, &body, &credential).await?;
        if response.status().is_client_error() && self.skew.learn(&response) {
            response = self.send(&head, &body, &credential).await?;
        }
        if let Some(range) = byte_range::requested(&head.headers).filter(|_| response.status().is_success()) {
            let reason = format!("{} has sent an incomplete part of an object", self.settings.server);
            response = byte_range::normalise(range, response).ok_or(S3Error::NoResponse { reason })?;
        }
        // A multipart upload can fail after the status 200.
        let has_error = head.method == Method::POST && element(response.body(), "Code").is_some();
        if !response.status().is_success() || has_error {
            return Err(self.rejected(&head, &response, &credential));
        }
        if is_listing(&head) { self.with_page(response) } else { Ok(response) }
    }

    async fn send(&self, head: &Parts, body: &Bytes, credential: &AwsCredential) -> Result<Response<Bytes>, S3Error> {
        let (region, mut request) =
            (&self.settings.region, Request::from_parts(head.clone(), HttpRequestBody::empty()));
        // The signature covers Content-MD5, so a second hash of the payload would add nothing.
        let authorizer = AwsAuthorizer::new(credential, "s3", region).with_sign_payload(false);
        authorizer.try_authorize(&mut request, None).map_err(|_| self.not_s3())?;
        let mut request = request.map(|_| body.clone());
        self.skew.adjust(&mut request, credential, region);
        let response = self.settings.web.send_patiently(request, RESPONSE_BYTES_MAX, extra_time(head)).await;
        let response = response.map_err(|error| match error {
            WebError::TooLarge { server, .. } if head.headers.contains_key(RANGE) => S3Error::IgnoresRanges { server },
            error => S3Error::NoResponse { reason: Chain(&error).to_string() },
        })?;
        self.has_responded.store(true, Ordering::Relaxed);
        Ok(response)
    }

    fn is_retried(&self, error: &S3Error) -> bool {
        match error {
            S3Error::NoResponse { .. } | S3Error::Credentials { is_transient: true, .. } => {
                self.has_responded.load(Ordering::Relaxed)
                    || self.first_contact_failures.fetch_add(1, Ordering::Relaxed) < FIRST_CONTACT_RETRIES
            }
            error => error.is(Rejection::Transient),
        }
    }

    /// Attaches the parsed listing to the response, and leaves an empty one for the library.
    fn with_page(&self, mut response: Response<Bytes>) -> Result<Response<Bytes>, S3Error> {
        let page = Page::parse(response.body()).ok_or_else(|| self.not_s3())?;
        response.extensions_mut().insert(page);
        Ok(response.map(|_| Bytes::from_static(b"<ListBucketResult/>")))
    }

    fn rejected(&self, request: &Parts, response: &Response<Bytes>, credential: &AwsCredential) -> S3Error {
        let action = match request.method {
            Method::GET if is_listing(request) => "list",
            Method::GET => "read",
            Method::DELETE => "delete",
            _ => "write",
        };
        let uri = request.uri.to_string();
        let key = uri.strip_prefix(&self.settings.bucket_url).and_then(|rest| rest.split('?').next());
        let url = match key.filter(|_| !is_listing(request)) {
            Some(key) => format!("s3://{}{key}", self.address.bucket),
            None => self.address.to_string(),
        };
        let secrets = [Some(&credential.key_id), Some(&credential.secret_key), credential.token.as_ref()];
        let secrets: Vec<&str> = secrets.into_iter().flatten().map(String::as_str).collect();
        S3Error::rejected(action, url, response, &secrets)
    }

    fn not_s3(&self) -> S3Error {
        S3Error::NotS3 { server: self.settings.server.clone() }
    }
}

fn extra_time(request: &Parts) -> Duration {
    let names_upload = QueryString::of(&request.uri).value("uploadId").is_some();
    if request.method == Method::POST && names_upload { COMPLETION_TIME } else { Duration::ZERO }
}

fn is_listing(request: &Parts) -> bool {
    QueryString::of(&request.uri).value("list-type").as_deref() == Some("2")
}

fn listing_query(request: &Parts) -> String {
    let query = request.uri.query().unwrap_or_default();
    match query.split('&').find_map(|parameter| parameter.strip_prefix("start-after=")) {
        Some(key) if request.extensions.get::<Marker>().is_some() => format!("{query}&marker={key}"),
        _ => query.to_owned(),
    }
}

async fn content_md5(body: Bytes) -> Result<HeaderValue, S3Error> {
    let is_small = body.len() <= INLINE_HASH_BYTES_MAX;
    let hash = move || BASE64_STANDARD.encode(Md5::digest(&body));
    let failed = |reason: String| S3Error::NoResponse { reason };
    let checksum = if is_small { Ok(hash()) } else { blocking("checksum", hash).await };
    HeaderValue::try_from(checksum.map_err(|e| failed(e.to_string()))?).map_err(|e| failed(e.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::modules::backup::s3::retries::RETRY_TRANSIENT;
    use crate::support::http_client::stall_max;

    #[test]
    fn a_stalled_part_leaves_time_for_retries_and_a_completion_gets_minutes() {
        let limit = |method: Method, uri: &str, bytes: usize| {
            let request = Request::builder().method(method).uri(uri).body(()).unwrap();
            stall_max(bytes) + extra_time(&request.into_parts().0)
        };
        assert!(limit(Method::PUT, "/key?partNumber=1&uploadId=7", 64 << 20) * 3 < RETRY_TRANSIENT.retry_timeout);
        assert!(limit(Method::POST, "/key?uploads=", 0) * 3 < RETRY_TRANSIENT.retry_timeout);
        assert!(limit(Method::POST, "/key?uploadId=7", 1_000) > Duration::from_mins(10));
    }
}

//! The subset of S3 that backups use, in memory and with injectable faults.
//!
//! It checks the time and the access key of a signature, but not its value. Like a bucket with Object Lock it requires
//! a checksum, and like R2 it requires equal parts.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use md5::{Digest, Md5};
use microcluster::axum::extract::{DefaultBodyLimit, Query, State};
use microcluster::axum::http::{HeaderMap, Method, StatusCode, Uri};
use microcluster::axum::response::{IntoResponse, Response};
use microcluster::axum::{Router, serve};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;
use time::macros::format_description;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// The only access key that the server accepts.
pub const ACCESS_KEY: &str = "an-access-key";
/// The secret key that goes with it.
pub const SECRET_KEY: &str = "a-secret-key";
/// Google Cloud Storage uses this namespace instead of Amazon's.
const NAMESPACE: &str = r#"xmlns="http://doc.s3.amazonaws.com/2006-03-01""#;
/// Few, so that listings have several pages.
const PAGE_OBJECTS: usize = 7;

type Parameters = BTreeMap<String, String>;

/// Serves until it is dropped.
pub struct S3Server {
    /// The endpoint, on loopback.
    pub url: String,
    store: Arc<Mutex<Store>>,
    _serving: JoinSet<()>,
}

/// The server's content, and its faults.
#[derive(Default)]
pub struct Store {
    /// The objects of the bucket `backups`, by key.
    pub objects: BTreeMap<String, Bytes>,
    /// The parts of incomplete multipart uploads.
    pub uploads: BTreeMap<String, Vec<Bytes>>,
    /// The bucket is full after this many more writes.
    pub writes_left: Option<usize>,
    /// Requests get no response while this is set.
    pub hangs: bool,
    /// How many requests have met `hangs`.
    pub held: usize,
    /// The offset of the server's clock.
    pub clock_ahead: Duration,
    /// The statuses and codes with which the next reads of objects fail.
    pub read_errors: VecDeque<(u16, &'static str)>,
    /// A bit of the next upload flips in transit.
    pub corrupts_next_upload: bool,
    /// The response to CompleteMultipartUpload ends after its status, and no object is created.
    pub aborts_completions: bool,
    /// An upload to a key with this string fails, and leaves the first half of the object.
    pub crashes_during: Option<&'static str>,
    /// CompleteMultipartUpload stores half of the object, and responds as to a repeated request.
    pub crashes_during_completions: bool,
    /// The status and the code with which the server refuses to delete or overwrite an object.
    pub lock: Option<(u16, &'static str)>,
    /// How listings are split into pages.
    pub paging: Paging,
    /// While this is `Some`, it collects the keys of new objects, and listings omit them.
    pub unlisted: Option<BTreeSet<String>>,
    /// A read gets the whole object, with the status 200.
    pub ignores_ranges: bool,
    /// Reading a missing key is denied, as in Ceph if listings are limited to a prefix.
    pub hides_missing_keys: bool,
    /// Omits `IsTruncated`, `LastModified` and `Content-Range`.
    pub is_minimal: bool,
    /// The session token of the last request.
    pub session_token: Option<String>,
}

/// The ways in which servers split a listing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Paging {
    /// ListObjectsV2.
    #[default]
    Tokens,
    /// The same, with an empty first page.
    EmptyFirstPage,
    /// The first version of ListObjects, which has `marker` instead of tokens and `start-after`.
    Markers,
    /// Every request gets the first page, without a token.
    FirstPageOnly,
}

impl S3Server {
    /// Starts a server with the empty bucket `backups`.
    pub async fn start() -> S3Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (url, store) = (format!("http://{}", listener.local_addr().unwrap()), Arc::default());
        let app = Router::new().fallback(respond).layer(DefaultBodyLimit::disable()).with_state(Arc::clone(&store));
        let mut serving = JoinSet::new();
        serving.spawn(async { serve(listener, app).await.unwrap() });
        S3Server { url, store, _serving: serving }
    }

    /// Locks the content and the faults.
    pub fn store(&self) -> MutexGuard<'_, Store> {
        self.store.lock().unwrap()
    }

    /// The keys that contain a string.
    pub fn keys(&self, part: &str) -> Vec<String> {
        self.store().objects.keys().filter(|key| key.contains(part)).cloned().collect()
    }

    /// The variables that point a daemon or `microctl` at this server.
    pub fn environment(&self) -> [(&str, &str); 3] {
        [("AWS_ENDPOINT_URL_S3", &self.url), ("AWS_ACCESS_KEY_ID", ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)]
    }
}

async fn respond(
    State(store): State<Arc<Mutex<Store>>>,
    (method, uri, headers): (Method, Uri, HeaderMap),
    Query(query): Query<Parameters>,
    body: Bytes,
) -> Response {
    if store.lock().unwrap().hangs {
        store.lock().unwrap().held += 1;
        while store.lock().unwrap().hangs {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    let mut store = store.lock().unwrap();
    let header = |name: &str| headers.get(name).map(|value| value.to_str().unwrap());
    store.session_token = header("x-amz-security-token").map(str::to_owned);
    let now = OffsetDateTime::now_utc() + store.clock_ahead;
    let earliest = now - Duration::from_mins(15);
    let earliest = earliest.format(format_description!("[year][month][day]T[hour][minute][second]Z")).unwrap();
    let response = match uri.path().strip_prefix("/backups/") {
        _ if !header("authorization").unwrap().contains(ACCESS_KEY) => error(403, "InvalidAccessKeyId"),
        _ if header("x-amz-date").unwrap() < earliest.as_str() => error(403, "RequestTimeTooSkewed"),
        None => error(404, "NoSuchBucket"),
        Some("") => store.list(&query).into_response(),
        Some(key) if method == Method::GET => store.read(key, header("range").unwrap()),
        Some(key) if method == Method::PUT => store.put(key, &query, &headers, body),
        Some(key) => store.change(&method, key, &query),
    };
    ([("date", now.format(&Rfc2822).unwrap())], response).into_response()
}

impl Store {
    fn list(&self, query: &Parameters) -> String {
        let after = match self.paging {
            Paging::Tokens | Paging::EmptyFirstPage => query.get("continuation-token").or(query.get("start-after")),
            Paging::Markers => query.get("marker"),
            Paging::FirstPageOnly => None,
        };
        let is_listed = |key: &String| self.unlisted.as_ref().is_none_or(|unlisted| !unlisted.contains(key));
        let is_due = |key: &String| key.starts_with(&query["prefix"]) && Some(key) > after && is_listed(key);
        let is_empty = self.paging == Paging::EmptyFirstPage && !query.contains_key("continuation-token");
        let mut objects = self.objects.iter().filter(|(key, _)| is_due(key));
        let page: Vec<_> = objects.by_ref().take(if is_empty { 0 } else { PAGE_OBJECTS }).collect();
        let is_truncated = objects.next().is_some();
        let time = if self.is_minimal { "" } else { "<LastModified>2026-01-01T00:00:00.000Z</LastModified>" };
        let entry = |(key, bytes): &(&String, &Bytes)| {
            format!("<Contents><Key>{key}</Key>{time}<Size>{}</Size></Contents>", bytes.len())
        };
        let last = page.last().map(|(key, _)| *key).or(after).map_or("0", String::as_str);
        let has_token = is_truncated && matches!(self.paging, Paging::Tokens | Paging::EmptyFirstPage);
        let next = has_token.then(|| format!("<NextContinuationToken>{last}</NextContinuationToken>"));
        let flag = (!self.is_minimal).then(|| format!("<IsTruncated>{is_truncated}</IsTruncated>"));
        let entries: String = page.iter().map(entry).chain(next).chain(flag).collect();
        format!("<ListBucketResult {NAMESPACE}>{entries}</ListBucketResult>")
    }

    fn read(&mut self, key: &str, range: &str) -> Response {
        if let Some((status, code)) = self.read_errors.pop_front() {
            return error(status, code);
        }
        let Some(object) = self.objects.get(key) else {
            return if self.hides_missing_keys { error(403, "AccessDenied") } else { error(404, "NoSuchKey") };
        };
        if self.ignores_ranges {
            return object.clone().into_response();
        }
        let (first, last) = range["bytes=".len()..].split_once('-').unwrap();
        let (first, last) = (first.parse::<usize>().unwrap(), last.parse::<usize>().unwrap().min(object.len() - 1));
        let range = (!self.is_minimal).then(|| [("content-range", format!("bytes {first}-{last}/{}", object.len()))]);
        (StatusCode::PARTIAL_CONTENT, range, object.slice(first..=last)).into_response()
    }

    fn put(&mut self, key: &str, query: &Parameters, headers: &HeaderMap, mut body: Bytes) -> Response {
        if std::mem::take(&mut self.corrupts_next_upload) {
            body = [&[body[0] ^ 1], &body[1..]].concat().into();
        }
        let exists = self.objects.contains_key(key);
        match headers.get("content-md5") {
            None => return error(400, "InvalidRequest"),
            Some(checksum) if *checksum != BASE64_STANDARD.encode(Md5::digest(&body)) => {
                return error(400, "BadDigest");
            }
            _ if self.writes_left == Some(0) => return error(403, "QuotaExceeded"),
            _ if exists && headers.contains_key("if-none-match") => return error(412, "PreconditionFailed"),
            _ if exists && self.lock.is_some() => return self.locked(),
            _ => self.writes_left = self.writes_left.map(|left| left - 1),
        }
        if self.crashes_during.is_some_and(|part| key.contains(part)) {
            self.insert(key, body.slice(..body.len() / 2));
            return error(500, "InternalError");
        }
        match query.contains_key("uploadId") {
            true => self.uploads.get_mut(key).unwrap().push(body),
            false => self.insert(key, body),
        }
        [("etag", "\"1\"")].into_response()
    }

    fn insert(&mut self, key: &str, body: Bytes) {
        if let (None, Some(unlisted)) = (self.objects.insert(key.to_owned(), body), &mut self.unlisted) {
            unlisted.insert(key.to_owned());
        }
    }

    fn locked(&self) -> Response {
        let (status, code) = self.lock.unwrap();
        error(status, code)
    }

    fn change(&mut self, method: &Method, key: &str, query: &Parameters) -> Response {
        let result = |name: &str, content: &str| format!("<{name} {NAMESPACE}>{content}</{name}>").into_response();
        match (method.as_str(), query.contains_key("uploadId")) {
            ("POST", false) => {
                self.uploads.insert(key.to_owned(), Vec::new());
                return result("InitiateMultipartUploadResult", "<UploadId>1</UploadId>");
            }
            ("POST", true) if self.aborts_completions => return r#"<?xml version="1.0"?>"#.into_response(),
            ("POST", true) => {
                let parts = self.uploads.remove(key).unwrap();
                let (last, others) = parts.split_last().unwrap();
                if others.iter().any(|part| part.len() != parts[0].len() || part.len() < last.len()) {
                    return error(400, "InvalidPart");
                }
                let object = Bytes::from(parts.concat());
                if self.crashes_during_completions {
                    self.insert(key, object.slice(..object.len() / 2));
                    return error(404, "NoSuchUpload");
                }
                self.insert(key, object);
                return result("CompleteMultipartUploadResult", "<ETag>1</ETag>");
            }
            (_, true) => drop(self.uploads.remove(key)),
            _ if self.lock.is_some() => return self.locked(),
            _ => drop(self.objects.remove(key)),
        }
        StatusCode::NO_CONTENT.into_response()
    }
}

fn error(status: u16, code: &str) -> Response {
    let body = format!("<Error><Code>{code}</Code><Message>rejected for {ACCESS_KEY}</Message></Error>");
    (StatusCode::from_u16(status).unwrap(), body).into_response()
}

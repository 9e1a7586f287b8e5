//! The part of S3 that backups use, in memory and with faults. It checks the time of a signature, and not its value.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use microcluster::axum::extract::{DefaultBodyLimit, Query, State};
use microcluster::axum::http::{HeaderMap, Method, StatusCode, Uri};
use microcluster::axum::response::{IntoResponse, Response};
use microcluster::axum::{Router, serve};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;
use time::macros::format_description;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

pub const ACCESS_KEY: &str = "an-access-key";
pub const SECRET_KEY: &str = "a-secret-key";
const NAMESPACE: &str = r#"xmlns="http://s3.amazonaws.com/doc/2006-03-01/""#;
/// Few, so that listings have several pages.
const PAGE_OBJECTS: usize = 7;

type Parameters = BTreeMap<String, String>;

pub struct S3Server {
    url: String,
    store: Arc<Mutex<Store>>,
    _serving: JoinSet<()>,
}

#[derive(Default)]
pub struct Store {
    /// Those of the bucket `backups`, by key.
    pub objects: BTreeMap<String, Bytes>,
    /// The uploads in parts that are not complete.
    pub uploads: BTreeMap<String, Vec<u8>>,
    /// The bucket is full after so many more writes.
    pub writes_left: Option<usize>,
    pub hangs: bool,
    /// How many requests have met `hangs`.
    pub held: usize,
    pub clock_ahead: Duration,
}

impl S3Server {
    pub async fn start() -> S3Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (url, store) = (format!("http://{}", listener.local_addr().unwrap()), Arc::default());
        let app = Router::new().fallback(answer).layer(DefaultBodyLimit::disable()).with_state(Arc::clone(&store));
        let mut serving = JoinSet::new();
        serving.spawn(async { serve(listener, app).await.unwrap() });
        S3Server { url, store, _serving: serving }
    }

    pub fn store(&self) -> MutexGuard<'_, Store> {
        self.store.lock().unwrap()
    }

    /// The keys that contain a text.
    pub fn keys(&self, part: &str) -> Vec<String> {
        self.store().objects.keys().filter(|key| key.contains(part)).cloned().collect()
    }

    pub fn environment(&self) -> [(&str, &str); 3] {
        [("AWS_ENDPOINT_URL_S3", &self.url), ("AWS_ACCESS_KEY_ID", ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)]
    }
}

async fn answer(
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
    let now = OffsetDateTime::now_utc() + store.clock_ahead;
    let earliest = now - Duration::from_secs(900);
    let earliest = earliest.format(format_description!("[year][month][day]T[hour][minute][second]Z")).unwrap();
    let answer = match uri.path().strip_prefix("/backups/") {
        _ if !query["X-Amz-Credential"].starts_with(ACCESS_KEY) => refusal(403, "InvalidAccessKeyId"),
        _ if query["X-Amz-Date"] < earliest => refusal(403, "AccessDenied"),
        None => refusal(404, "NoSuchBucket"),
        Some("") => store.list(&query).into_response(),
        Some(key) if method == Method::GET => store.read(key, &headers),
        Some(key) => store.change(&method, key.to_owned(), &query, body),
    };
    ([("date", now.format(&Rfc2822).unwrap())], answer).into_response()
}

impl Store {
    fn list(&self, query: &Parameters) -> String {
        let after = query.get("continuation-token").or(query.get("start-after"));
        let objects = self.objects.iter().filter(|(key, _)| key.starts_with(&query["prefix"]) && Some(*key) > after);
        let page: Vec<_> = objects.take(PAGE_OBJECTS).collect();
        let entry = |(key, bytes): &(&String, &Bytes)| {
            format!("<Contents><Key>{key}</Key><Size>{}</Size></Contents>", bytes.len())
        };
        let last = page.get(PAGE_OBJECTS - 1);
        let next = last.map(|(key, _)| format!("<NextContinuationToken>{key}</NextContinuationToken>"));
        format!(
            "<ListBucketResult {NAMESPACE}>{}</ListBucketResult>",
            page.iter().map(entry).chain(next).collect::<String>()
        )
    }

    fn read(&self, key: &str, headers: &HeaderMap) -> Response {
        let Some(object) = self.objects.get(key) else { return refusal(404, "NoSuchKey") };
        let (first, last) = headers["range"].to_str().unwrap()["bytes=".len()..].split_once('-').unwrap();
        let range = first.parse::<usize>().unwrap()..=last.parse().unwrap();
        (StatusCode::PARTIAL_CONTENT, object.slice(range)).into_response()
    }

    fn change(&mut self, method: &Method, key: String, query: &Parameters, body: Bytes) -> Response {
        if *method == Method::PUT {
            if self.writes_left == Some(0) {
                return refusal(403, "QuotaExceeded");
            }
            self.writes_left = self.writes_left.map(|left| left - 1);
        }
        match (method.as_str(), query.contains_key("uploadId")) {
            ("POST", false) => {
                self.uploads.insert(key, Vec::new());
                let result = "InitiateMultipartUploadResult";
                return format!("<{result} {NAMESPACE}><UploadId>1</UploadId></{result}>").into_response();
            }
            ("PUT", true) => self.uploads.get_mut(&key).unwrap().extend(body),
            ("POST", true) => drop(self.objects.insert(key.clone(), self.uploads.remove(&key).unwrap().into())),
            ("DELETE", true) => drop(self.uploads.remove(&key)),
            ("PUT", false) => drop(self.objects.insert(key, body)),
            _ => drop(self.objects.remove(&key)),
        }
        [("etag", "\"1\"")].into_response()
    }
}

fn refusal(status: u16, code: &str) -> Response {
    let body = format!("<Error><Code>{code}</Code><Message>refused for {ACCESS_KEY}</Message></Error>");
    (StatusCode::from_u16(status).unwrap(), body).into_response()
}

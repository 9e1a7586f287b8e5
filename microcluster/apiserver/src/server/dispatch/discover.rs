//! Handles version, metrics, discovery and OpenAPI requests.

use microcluster::axum::body::Bytes;
use microcluster::axum::http::header::{ACCEPT, CACHE_CONTROL, ETAG, HOST, IF_NONE_MATCH};
use microcluster::axum::http::{HeaderMap, HeaderValue, StatusCode};
use serde_json::{Value, json};

use super::{Request, nothing};
use crate::auth::requester::Requester;
use crate::server::settings::reachable_address;
use crate::verb::kind_snapshot::{CachedDocument, Catalog};
use crate::verb::openapi::Format;
use crate::verb::{discovery, openapi, path_listing};
use crate::wire::api_error::Result;
use crate::wire::offload;
use crate::wire::request::{Encoding, Form, Path};
use crate::wire::response::{ApiResponse, Content, compressed, respond};

const JSON_TYPE: &str = "application/json";
const METRICS_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
/// About how much discovery says of a kind.
const DISCOVERY_BYTES: usize = 400;

impl Request<'_> {
    pub(super) async fn discover(&self, path: &Path) -> Result<ApiResponse> {
        match path {
            Path::Version => return Ok(ApiResponse::ok(self.service.settings.version.to_json())),
            Path::Metrics => {
                return Ok(ApiResponse::new(Content::Text(METRICS_TYPE, self.state.metrics_text().await?)));
            }
            Path::Unknown => return Ok(nothing(self.parts.uri.path())),
            _ => {}
        }
        let is_from_host = self.parts.extensions.get::<Requester>().is_some_and(Requester::is_from_host);
        let kinds = self.service.exposure.view(is_from_host, self.service.registry.all(&self.store).await?);
        let response_bytes = match path {
            Path::Root | Path::Groups | Path::OpenApiV3 => kinds.len() * DISCOVERY_BYTES,
            Path::GroupVersion(group, _) => kinds.of_group(group).len() * DISCOVERY_BYTES,
            Path::OpenApiV2 | Path::OpenApiV3Group(..) => usize::MAX,
            _ => 0,
        };
        offload::announce(response_bytes).await;
        Ok(match (path, self.accept.form) {
            (Path::Root, _) => {
                ApiResponse::ok(json!({"paths": path_listing::all(self.state, &kinds, &self.service.paths).await}))
            }
            (Path::CoreVersions | Path::Groups, Form::Groups(meta)) => {
                let build = || Some(to_gzip(&discovery::aggregated(&kinds, *path == Path::CoreVersions, meta)));
                self.cached(&kinds, path, aggregated_type(meta), build)
            }
            (Path::CoreVersions, _) => ApiResponse::ok(discovery::core_versions(&kinds, self.address())),
            (Path::OpenApiV2, _) => self.openapi_v2(&kinds),
            _ if self.accept.encoding == Encoding::Json => {
                self.cached(&kinds, path, JSON_TYPE, || document(&kinds, path).as_ref().map(to_gzip))
            }
            _ => document(&kinds, path).map_or_else(|| nothing(self.parts.uri.path()), ApiResponse::ok),
        })
    }

    /// Sends a document that depends only on the kinds, or 304 if the client has it.
    fn cached(
        &self,
        kinds: &Catalog,
        path: &Path,
        content_type: &'static str,
        build: impl FnOnce() -> Option<Bytes>,
    ) -> ApiResponse {
        let Some(CachedDocument { bytes, etag }) = kinds.document(&format!("{path:?} {content_type}"), build) else {
            return nothing(self.parts.uri.path());
        };
        let headers = &self.parts.headers;
        let (status, content) = match has_etag(headers, &etag) {
            true => (StatusCode::NOT_MODIFIED, Content::Text(content_type, String::new())),
            false => (StatusCode::OK, Content::Compressed(content_type, bytes)),
        };
        let mut response = respond(Ok(ApiResponse { status, ..ApiResponse::new(content) }), Encoding::Json, headers);
        response.headers_mut().extend(HeaderValue::try_from(etag).map(|etag| (ETAG, etag)));
        // Instead of the daemon's `no-store`, so that kubectl keeps the document and revalidates it.
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
        ApiResponse::new(Content::Response(response))
    }

    /// Where clients reach this server. Without a listener of the daemon, that is where this client has reached it.
    fn address(&self) -> Option<String> {
        let listens = || reachable_address(self.state).map(|address| address.to_string());
        let host = self.parts.headers.get(HOST).and_then(|host| host.to_str().ok());
        let requested = host.or(self.parts.uri.authority().map(|authority| authority.as_str()));
        self.service.settings.advertised_address.clone().or_else(listens).or(requested.map(Into::into))
    }

    /// Clients in Go ask for protobuf.
    fn openapi_v2(&self, kinds: &Catalog) -> ApiResponse {
        let accepted = self.parts.headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let (format, content_type) = match accepted.contains("proto-openapi") {
            true => (Format::Protobuf, "application/com.github.proto-openapi.spec.v2.v1.0+protobuf"),
            false => (Format::Json, JSON_TYPE),
        };
        self.cached(kinds, &Path::OpenApiV2, content_type, || Some(openapi::version_2(kinds, format)))
    }
}

fn document(kinds: &Catalog, path: &Path) -> Option<Value> {
    match path {
        Path::Groups => Some(discovery::groups(kinds)),
        Path::Group(group) => discovery::group(kinds, group),
        Path::GroupVersion(group, version) => discovery::resources(kinds, group, version),
        Path::OpenApiV3 => Some(openapi::index(kinds)),
        Path::OpenApiV3Group(group, version) => openapi::document(kinds, group, version),
        _ => None,
    }
}

/// Clients know aggregated discovery by its type.
fn aggregated_type(meta: &str) -> &'static str {
    match meta {
        "v2" => "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList",
        _ => "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList",
    }
}

fn to_gzip(document: &Value) -> Bytes {
    compressed(|out| out.write_all(format!("{document}\n").as_bytes()))
}

fn has_etag(headers: &HeaderMap, etag: &str) -> bool {
    let lists = headers.get_all(IF_NONE_MATCH).iter().filter_map(|value| value.to_str().ok());
    lists.flat_map(|list| list.split(',')).any(|known| ["*", etag].contains(&known.trim().trim_start_matches("W/")))
}

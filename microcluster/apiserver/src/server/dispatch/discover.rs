//! Handles version, metrics, discovery and OpenAPI requests.

use microcluster::axum::http::header::{ACCEPT, HOST};
use serde_json::{Value, json};

use super::{Request, nothing};
use crate::auth::requester::Requester;
use crate::server::settings::reachable_address;
use crate::verb::kind_snapshot::Catalog;
use crate::verb::openapi::Format;
use crate::verb::{discovery, openapi, path_listing};
use crate::wire::api_error::Result;
use crate::wire::offload;
use crate::wire::request::{Form, Path};
use crate::wire::response::{ApiResponse, Content};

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
        let answer_bytes = match path {
            Path::Root | Path::Groups | Path::OpenApiV3 => kinds.len() * DISCOVERY_BYTES,
            Path::GroupVersion(group, _) => kinds.of_group(group).len() * DISCOVERY_BYTES,
            Path::OpenApiV2 | Path::OpenApiV3Group(..) => usize::MAX,
            _ => 0,
        };
        offload::announce(answer_bytes).await;
        let document = match (path, self.accept.form) {
            (Path::Root, _) => Some(json!({"paths": path_listing::all(self.state, &kinds, &self.service.paths).await})),
            (Path::CoreVersions | Path::Groups, Form::Groups(meta)) => {
                return Ok(aggregated(discovery::aggregated(&kinds, *path == Path::CoreVersions, meta), meta));
            }
            (Path::CoreVersions, _) => Some(discovery::core_versions(&kinds, self.address())),
            (Path::Groups, _) => Some(discovery::groups(&kinds)),
            (Path::Group(group), _) => discovery::group(&kinds, group),
            (Path::GroupVersion(group, version), _) => discovery::resources(&kinds, group, version),
            (Path::OpenApiV2, _) => return Ok(self.openapi_v2(&kinds)),
            (Path::OpenApiV3, _) => Some(openapi::index(&kinds)),
            (Path::OpenApiV3Group(group, version), _) => openapi::document(&kinds, group, version),
            _ => None,
        };
        Ok(document.map_or_else(|| nothing(self.parts.uri.path()), ApiResponse::ok))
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
            false => (Format::Json, "application/json"),
        };
        ApiResponse::new(Content::Compressed(content_type, openapi::version_2(kinds, format)))
    }
}

/// Clients know this form by its type.
fn aggregated(groups: Value, meta: &str) -> ApiResponse {
    let content_type = match meta {
        "v2" => "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList",
        _ => "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList",
    };
    ApiResponse::new(Content::Text(content_type, groups.to_string()))
}

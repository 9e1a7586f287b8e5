//! Actions that appear in the OpenAPI description, which is derived from their handlers' types.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use super::extract::{Cached, Json, Path, Query, Shared};
use super::pagination::List;
use super::response::Response;
use super::websocket::WebSocketUpgrade;
use crate::api::action::Action;
use crate::api::{Describe, IntoOperation, Success, Types};

/// Creates an action that appears in `GET /core/1.0/openapi.json`, alongside the Core API. You write the summary; the
/// rest is derived from the handler's types, so it cannot go out of date.
///
/// ```
/// use microcluster::{Access, Endpoint, Json, List, Page, Resources, Result, State, operation};
/// use schemars::JsonSchema;
/// use serde::{Deserialize, Serialize};
///
/// /// A machine.
/// #[derive(Serialize, Deserialize, JsonSchema)]
/// struct Host {
///     /// Its name.
///     name: String,
/// }
///
/// async fn hosts_list(state: State, list: List) -> Result<Json<Page<Host>>> {
///     list.page(&state, "SELECT name FROM hosts", "name").await
/// }
///
/// let hosts = Endpoint::new("hosts").get(operation("List the hosts", hosts_list).access(Access::User));
/// # let _ = Resources::at("1.0").endpoint(hosts);
/// ```
///
/// The handler's name becomes the `operationId`. Types in [`Json`] and [`Query`] must derive
/// [`JsonSchema`](schemars::JsonSchema), and their doc comments become descriptions. A [`Response`] is untyped, so
/// return `Json` where clients need the type. The description covers only operations of
/// [`Server::core_api`](crate::Server::core_api), where it is served.
///
/// A handler can also use text, bytes, `()`, axum's extractors and responses, and tuples with a status or headers.
/// `impl IntoResponse` hides its type, so wrap it in [`Response::raw`].
///
/// A tuple is described by its last element, for every 2xx status. `Response`, `StatusCode` and `Redirect` stand for
/// any 2xx or 3xx status. Every other status is described as an error envelope, or has no type with `Action::errors`. A
/// generated client may fail to parse another kind of error, such as a bare `StatusCode::NOT_FOUND`.
///
/// A schema has the name of its type, with these exceptions:
///
/// - `Page<Host>` is `HostPage`.
/// - `Host` in a request is `HostInput` if that form differs from a response's, as with an optional field.
/// - A name that the Core API uses, such as `Role`, gets a prefix: `AppRole`.
/// - Two types with one name, or two instances of a generic type, are `Host` and `Host2`, and cause a warning. Such a
///   number can change when you add a route. Avoid it with `#[schemars(rename = "DiskConfig")]`, or with `"{T}List"` on
///   a generic type.
#[doc(alias = "openapi")]
pub fn operation<M>(summary: impl Into<String>, handler: impl IntoOperation<M>) -> Action {
    Action::operation(summary.into(), handler)
}

impl<T: JsonSchema> Describe for Json<T> {
    fn describe_request(Types(operation): &mut Types) {
        operation.body = Some(SchemaGenerator::subschema_for::<T>);
    }

    fn describe_response(Types(operation): &mut Types) {
        operation.success = Success::of::<T>();
    }
}

impl<T: JsonSchema> Describe for Query<T> {
    fn describe_request(Types(operation): &mut Types) {
        operation.query.push(T::json_schema);
    }
}

impl Describe for List {
    fn describe_request(Types(operation): &mut Types) {
        operation.query.push(list_query);
    }
}

/// The parameters of a [`List`].
fn list_query(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "properties": {
            "after": { "type": "string", "description": "Start the page after the item with this key." },
            "after-key": { "type": "string", "description": "An opaque cursor from `next`, in place of `after`." },
            "limit": { "type": "integer", "description": "The maximum number of items per page." },
        },
        "additionalProperties": { "type": "string", "description": "Filters items by the value of this field." },
    })
}

// The path of the route names its parts.
impl<T> Describe for Path<T> {}
impl<T> Describe for Shared<T> {}
impl<T> Describe for Cached<T> {}

impl Describe for Response {
    fn describe_response(types: &mut Types) {
        <axum::response::Response>::describe_response(types);
    }
}

impl Describe for WebSocketUpgrade {
    fn describe_request(types: &mut Types) {
        <axum::extract::WebSocketUpgrade>::describe_request(types);
    }
}

#[cfg(test)]
mod tests {
    use microcluster_client::{Change, Name};
    use serde::{Deserialize, Serialize};
    use serde_json::Value;

    use super::*;
    use crate::api::extension::{Endpoint, Page, Resources, Server, check};
    use crate::api::{Description, openapi_rules};
    use crate::modules::feeds::action::feed;
    use crate::{Error, Result, State};

    /// A machine.
    #[derive(Serialize, Deserialize, JsonSchema)]
    struct Host {
        /// Its name.
        name: Name,
        /// Clients may leave this out.
        #[serde(default)]
        labels: Vec<String>,
    }

    /// Not the type of this name in the Core API.
    #[derive(Serialize, Deserialize, JsonSchema)]
    struct Role {
        /// What it may do.
        rights: Vec<String>,
    }

    #[derive(Deserialize, JsonSchema)]
    struct Zone {
        /// Where it is.
        zone: Option<String>,
    }

    async fn hosts_list(_: State, _: List) -> Result<Json<Page<Host>>> {
        Err(Error::not_found("x"))
    }

    async fn host_put(_: State, _: Path<String>, Query(zone): Query<Zone>, Json(mut host): Json<Host>) -> Json<Host> {
        host.labels.extend(zone.zone);
        Json(host)
    }

    fn described() -> Value {
        let hosts = Endpoint::new("hosts").get(operation("List the hosts", hosts_list));
        let host = Endpoint::new("hosts/{name}").alias("machines/{*name}");
        let host = host.put(operation("Add a host", host_put).proxy_target());
        let role = Endpoint::new("role").get(operation("Show the role", async || Json(Role { rights: Vec::new() })));
        let resources = Resources::at("1.0").endpoint(hosts).endpoint(host).endpoint(role);
        let resources = resources.endpoint(Endpoint::new("watch").get(feed("hosts")));
        let server = Server::core_api().resources(resources).into();
        let routes = check(&[("fleet".to_owned(), server)], None).unwrap().core;
        serde_json::from_slice(&Description::new(&routes).text(crate::modules::route_table)).unwrap()
    }

    #[test]
    fn the_description_has_the_product_next_to_the_core_api() {
        let document = described();
        openapi_rules::check_rules(&document);
        openapi_rules::check_references(&document);
        let put = &document["paths"]["/1.0/hosts/{name}"]["put"];
        assert_eq!((&put["operationId"], &put["tags"][0]), (&"host_put".into(), &"fleet".into()));
        let parameters = put["parameters"].as_array().unwrap().iter().map(|one| one["name"].as_str().unwrap());
        assert_eq!(parameters.collect::<Vec<_>>(), ["name", "zone", "target"]);
        assert_eq!(document["paths"]["/1.0/machines/{name}"]["put"]["operationId"], "host_put2");
        assert_eq!(document["paths"]["/1.0/role"]["get"]["operationId"], "get_1_0_role");
        assert!(document["paths"]["/1.0/watch"]["get"]["responses"]["200"]["content"]["text/event-stream"].is_object());
        assert!(document["paths"]["/core/1.0/cluster"]["get"].is_object());
    }

    #[test]
    fn a_type_with_two_forms_has_two_schemas() {
        let document = described();
        let schemas = &document["components"]["schemas"];
        let required = |name: &str| schemas[name]["required"].as_array().unwrap().len();
        assert_eq!((required("Host"), required("HostInput")), (2, 1));
        let put = &document["paths"]["/1.0/hosts/{name}"]["put"];
        let body = &put["requestBody"]["content"]["application/json"]["schema"]["$ref"];
        assert_eq!(body, "#/components/schemas/HostInput");
        assert!(schemas["AppRole"]["properties"]["rights"].is_object(), "the Core API has another Role");
        assert!(schemas["AppName"].is_null(), "the same type as in the Core API");
        assert!(schemas[&*Change::schema_name()].is_object());
    }
}

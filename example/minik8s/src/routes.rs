//! The routes for each kind. The Kubernetes API that kubectl uses has a separate address.

use microcluster::axum::Router;
use microcluster::axum::extract::{DefaultBodyLimit, Request};
use microcluster::axum::http::Uri;
use microcluster::axum::routing::get;
use microcluster::{Access, Action, Resources, action, service};
use tower::ServiceExt as _;

use crate::files::BODY_MAX;
use crate::handlers::{
    create, delete, delete_job, list, no_route, node_jobs, node_pods, read, read_status, update, write_node_status,
    write_status,
};
use crate::kinds::{Dns, Function, Hpa, Job, JobFile, Node, Pod, ReplicaSet, Service, Workflow};

/// The routes below `/api` and `/apis`.
pub(crate) fn routes(access: Access) -> Resources {
    let core = Router::new().nest("/v1", nodes().merge(pods()).merge(services())).nest("/v2", pods());
    let others = Router::new().nest("/v1", jobs().merge(sets()).merge(names()).merge(functions()));
    Resources::at("").mount("api", serve(core, access.clone())).mount("apis", serve(others, access))
}

/// Handles all other paths, in the same form.
pub(crate) fn elsewhere() -> Resources {
    Resources::at("").mount("", action(no_route).access(Access::Open))
}

fn nodes() -> Router {
    Router::new()
        .route("/nodes", get(list::<Node>).post(create::<Node>))
        .route("/nodes/{name}", get(read::<Node>).put(update::<Node>).delete(delete::<Node>))
        .route("/nodes/{name}/status", get(read_status::<Node>).put(write_node_status))
        .route("/nodes/{name}/pods", get(node_pods))
        .route("/nodes/{name}/jobs", get(node_jobs))
}

fn pods() -> Router {
    let status = get(read_status::<Pod>).put(write_status::<Pod>).post(write_status::<Pod>);
    Router::new()
        .route("/pods", get(list::<Pod>))
        .route("/namespaces/{namespace}/pods", get(list::<Pod>).post(create::<Pod>))
        .route("/namespaces/{namespace}/pods/{name}", get(read::<Pod>).put(update::<Pod>).delete(delete::<Pod>))
        .route("/namespaces/{namespace}/pods/{name}/status", status)
}

fn services() -> Router {
    let service = get(read::<Service>).put(update::<Service>).delete(delete::<Service>);
    Router::new()
        .route("/namespaces/{namespace}/services", get(list::<Service>).post(create::<Service>))
        .route("/namespaces/{namespace}/services/{name}", service)
}

fn jobs() -> Router {
    Router::new()
        .route("/namespaces/{namespace}/jobs", get(list::<Job>).post(create::<Job>))
        .route("/namespaces/{namespace}/jobs/{name}", get(read::<Job>).delete(delete_job))
        .route("/namespaces/{namespace}/jobs/{name}/status", get(read_status::<Job>).put(write_status::<Job>))
        .route("/namespaces/{namespace}/jobfiles", get(list::<JobFile>).post(create::<JobFile>))
        .route("/namespaces/{namespace}/jobfiles/{name}", get(read::<JobFile>).put(update::<JobFile>))
}

fn sets() -> Router {
    let set = get(read::<ReplicaSet>).put(update::<ReplicaSet>).delete(delete::<ReplicaSet>);
    let set_status = get(read_status::<ReplicaSet>).put(write_status::<ReplicaSet>);
    Router::new()
        .route("/replicasets", get(list::<ReplicaSet>))
        .route("/namespaces/{namespace}/replicasets", get(list::<ReplicaSet>).post(create::<ReplicaSet>))
        .route("/namespaces/{namespace}/replicasets/{name}", set)
        .route("/namespaces/{namespace}/replicasets/{name}/status", set_status)
        .route("/hpa", get(list::<Hpa>))
        .route("/namespaces/{namespace}/hpa", get(list::<Hpa>).post(create::<Hpa>))
        .route("/namespaces/{namespace}/hpa/{name}", get(read::<Hpa>).put(update::<Hpa>).delete(delete::<Hpa>))
        .route("/namespaces/{namespace}/hpa/{name}/status", get(read_status::<Hpa>).put(write_status::<Hpa>))
}

fn names() -> Router {
    Router::new()
        .route("/namespaces/{namespace}/dns", get(list::<Dns>).post(create::<Dns>))
        .route("/namespaces/{namespace}/dns/{name}", get(read::<Dns>).delete(delete::<Dns>))
}

fn functions() -> Router {
    let function = get(read::<Function>).put(update::<Function>).delete(delete::<Function>);
    let workflow = get(read::<Workflow>).put(update::<Workflow>).delete(delete::<Workflow>);
    let workflow_status = get(read_status::<Workflow>).put(write_status::<Workflow>);
    let functions = Router::new()
        .route("/functions", get(list::<Function>))
        .route("/namespaces/{namespace}/functions", get(list::<Function>).post(create::<Function>))
        .route("/namespaces/{namespace}/functions/{name}", function);
    // The page of the first implementation names the singular, and its clients use the plural.
    ["workflow", "workflows"].iter().fold(functions, |router, name| {
        let all = format!("/namespaces/{{namespace}}/{name}");
        router
            .route(&format!("/{name}"), get(list::<Workflow>))
            .route(&all, get(list::<Workflow>).post(create::<Workflow>))
            .route(&format!("{all}/{{name}}"), workflow.clone())
            .route(&format!("{all}/{{name}}/status"), workflow_status.clone())
    })
}

fn serve(router: Router, access: Access) -> Action {
    // The limit of the action counts.
    let router = router.fallback(no_route).method_not_allowed_fallback(no_route).layer(DefaultBodyLimit::disable());
    service(router.map_request(with_usual_path)).access(access).body_limit(BODY_MAX)
}

/// Old clients leave the namespace of a path empty, and may end a path with a slash.
fn with_usual_path(mut request: Request) -> Request {
    let path = request.uri().path().trim_end_matches('/').replace("/namespaces//", "/namespaces/default/");
    // The shortened text of a valid path is a valid path.
    if let Ok(uri) = path.parse::<Uri>() {
        *request.uri_mut() = uri;
    }
    request
}

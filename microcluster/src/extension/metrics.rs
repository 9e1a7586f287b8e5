//! The metrics of a daemon at an address of the product.

use super::action::{Action, action};
use super::response::Response;
use crate::api::metrics_show;
use crate::state::State;

/// Answers as `/core/1.0/metrics`: the metrics of the daemon, the product and its modules, in the text format of
/// Prometheus. So monitoring can read them where the product wants, with the callers that the action allows.
///
/// ```
/// use microcluster::{Access, Daemon, Endpoint, Resources, Server, metrics};
///
/// let resources = Resources::at("").endpoint(Endpoint::new("metrics").get(metrics().access(Access::Open)));
/// let server = Server::listen("127.0.0.1:9443").dedicated_certificate().resources(resources);
/// let daemon = Daemon::builder("/var/lib/product").server("metrics.internal", server);
/// ```
pub fn metrics() -> Action {
    action(async |state: State| metrics_show(state).await.map(Response::from))
}

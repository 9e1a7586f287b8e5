//! Serves the daemon's metrics at a path that the application chooses.

use super::response::Response;
use crate::api::action::{Action, action};
use crate::api::metrics_show;
use crate::state::State;

/// Returns an action that responds like `/core/1.0/metrics`, with the metrics of the daemon, the application and its
/// modules in the Prometheus text format. Use it to expose metrics at a custom address or with a different access rule.
///
/// ```
/// use microcluster::{Access, Daemon, Endpoint, Resources, Server, metrics};
///
/// let resources = Resources::at("").endpoint(Endpoint::new("metrics").get(metrics().access(Access::Open)));
/// let server = Server::listen("127.0.0.1:9443").dedicated_certificate().resources(resources);
/// let daemon = Daemon::builder("/var/lib/myapp").server("metrics.internal", server);
/// ```
pub fn metrics() -> Action {
    action(async |state: State| metrics_show(state).await.map(Response::from))
}

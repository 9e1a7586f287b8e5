//! Serves the metrics of the daemon and the application, on the Core API or at a path that the application chooses.

use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;

use crate::api::action::{Action, action};
use crate::api::core_action::{Chapter, Route, Success, VIEWERS, get};
use crate::certificates::Validity;
use crate::error::Error;
use crate::node::metrics::measure_certificate;
use crate::state::State;
use crate::support::metrics::{self, Metrics, number};

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Daemon.routes([get("/core/1.0/metrics", "Show daemon and application metrics", metrics_show)
        .without_quorum()
        .groups(&[VIEWERS])
        .allowed_before_init()
        .proxy_target()
        .details(
            "Covers Raft, storage, requests, connections, certificates, the process and the application's own \
                 metrics.",
        )
        .returns(Success::Text("text/plain", "The metrics in the Prometheus text format."))])
}

async fn metrics_show(state: State) -> Result<Response, Error> {
    Ok(([(CONTENT_TYPE, metrics::TEXT)], state.metrics_text().await?).into_response())
}

/// # Exporting metrics
impl State {
    /// Returns the metrics of the daemon, the application and its modules in the Prometheus text format, as
    /// `/core/1.0/metrics` does. To serve them on a route of your own, [`metrics`](crate::metrics()) is simpler.
    ///
    /// # Errors
    /// Fails if a metric cannot be encoded.
    pub async fn metrics_text(&self) -> Result<String, Error> {
        // Use new registries for each response, so that obsolete series disappear. The state's own metrics keep
        // accumulating.
        let (core, application) = (Metrics::default(), Metrics::default());
        metrics::process::measure(&core);
        crate::support::memory_budget::measure(&self.budgets().memory, &core);
        core.gauge("microcluster_build_info", "Application version").with("version", self.version()).set(1.0);
        for outcome in self.components().health.outcomes(self).await {
            let checks = core.gauge("microcluster_check_ok", "1 if the /readyz check passes, otherwise 0");
            checks.with("check", outcome.name).set(number(outcome.failure.is_none().into()));
        }
        if let Some(audit) = self.audit() {
            let lost = core.counter(
                "microcluster_audit_lines_lost_total",
                "Audit log entries dropped because the disk was too slow",
            );
            lost.add(number(audit.lost()));
        }
        if let Ok(node) = self.joined_node() {
            crate::node::metrics::measure(&node, &core).await;
            crate::retries::limits::measure(self, &node, &core).await;
            for certificate in self.certificate_validities(&node).await {
                measure_certificate(&core, &certificate);
            }
        }
        self.components().measure_modules(self, &core);
        // A daemon has this certificate before it is a member.
        measure_certificate(&core, &Validity::of("server", &self.server_certificate().current().certificate, ""));
        self.components().measurements.run(self, &application).await;
        let text = Metrics::text(&[&core, self.metrics(), &application]);
        text.map_err(|_| Error::internal("cannot encode the metrics"))
    }
}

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
    action(async |state: State| metrics_show(state).await.map(super::extension::Response::from))
}

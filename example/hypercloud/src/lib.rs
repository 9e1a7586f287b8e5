//! The application behind `hypercloudd`: self-service namespaces, claims, metering and alerts for a cluster's tenants.

mod alerts;
mod body;
mod claims;
mod demo;
mod http;
mod metering;
mod namespaces;
mod page;
mod parameters;
mod person;
mod response;
mod tenancies;
mod trials;
mod usages;
mod users;
mod version;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use microcluster::axum::http::Uri;
use microcluster::{
    Access, Action, Builder, Endpoint, Hooks, InitConfig, IntoAction, IntoOperation, Resources, Result, Server, State,
    action, operation,
};
use microcluster_apiserver::ApiServer;

pub use claims::{ClaimPhase, ClaimRow, ClaimSpec, ClaimStatus, NamespaceClaim, OWNER, Rejection};
pub use demo::demo;
pub use metering::{Amount, Unit, Usage, invent_metering};
pub use trials::end_trials;

/// The group whose users may submit metering samples and alerts.
const COLLECTORS: &str = "collectors";
/// About four times the size of one minute's samples for 1,000 namespaces.
const BODY_BYTES_MAX: usize = 4 << 20;

/// A member's command-line settings.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The loopback address for the console's proxy. It has no authentication, and callers can act as any user.
    pub listen: Option<String>,
    /// The DNS names of the console. That address rejects other names, and the pages of other sites.
    pub hosts: Vec<String>,
    /// The address for `kubectl`.
    pub apiserver: Option<String>,
    /// The command that notifies owners of expiring trials. It receives the owner, the namespace and the expiry time.
    pub notify: Option<PathBuf>,
    /// The `http://` URL of a Prometheus server to poll for namespace usage.
    pub prometheus: Option<Uri>,
}

/// The schema migrations, oldest first. New releases append to the list.
#[must_use]
pub fn schema() -> [String; 4] {
    [metering::schema(), alerts::SCHEMA.to_owned(), alerts::SUBJECT.to_owned(), tenancies::SCHEMA.to_owned()]
}

/// Adds the application to a daemon builder.
pub fn product(builder: Builder, settings: Settings) -> Builder {
    let api = ApiServer::new()
        .kubernetes_kinds()
        .definition(claims::definition())
        .admit(claims::admit)
        .serve::<usages::Usage>(usages::Usages);
    let api = match &settings.apiserver {
        Some(address) => api.listen(address),
        None => api,
    };
    let for_all = routes(&Access::User, &Access::group(COLLECTORS));
    let builder = builder
        .version(env!("CARGO_PKG_VERSION"))
        .serves_sqlite_since_version(3, 54, 1)
        .schema(schema())
        .module(api)
        .hooks(Zone)
        .leader_task("roles", claims::install_roles)
        .leader_task("claims", claims::control)
        .job("trials", Duration::from_mins(1), trials::end_trials_now)
        .job("metering.collect", Duration::from_mins(1), metering::collect)
        .job("metering.expire", Duration::from_hours(1), metering::expire)
        .job("alerts.expire", Duration::from_hours(1), alerts::expire)
        .server("hypercloud", Server::core_api().serve_unix().resources(for_all).resources(operators()));
    let builder = match &settings.listen {
        // The SDK rejects an address that other machines can reach.
        Some(address) => {
            let for_console = routes(&Access::Open, &Access::Open);
            let plain = Server::listen(address).without_tls().reject_foreign_origins();
            let plain = settings.hosts.iter().fold(plain, microcluster::AdditionalServer::allowed_host);
            builder.server("console", plain.resources(for_console))
        }
        None => builder,
    };
    builder.shared(Arc::new(settings))
}

/// The console's routes, served both to authenticated callers and to the console's unauthenticated proxy.
fn routes(tenants: &Access, collectors: &Access) -> Resources {
    fn to<M>(callers: &Access, handler: impl IntoAction<M>) -> Action {
        action(handler).access(callers.clone()).body_limit(BODY_BYTES_MAX)
    }
    Resources::at("")
        .endpoint(
            Endpoint::new("namespace")
                .get(to(tenants, namespaces::namespaces_list))
                .put(to(tenants, namespaces::namespace_extend)),
        )
        .endpoint(
            Endpoint::new("namespaceClaim")
                .get(to(tenants, claims::namespace_claims_list))
                .put(to(tenants, claims::namespace_claim_check)),
        )
        .endpoint(Endpoint::new("user").post(to(tenants, users::user_add)).delete(to(tenants, users::user_remove)))
        .endpoint(
            Endpoint::new("metering")
                .get(to(tenants, metering::metering_list))
                .post(to(collectors, metering::metering_add)),
        )
        .endpoint(Endpoint::new("alert").get(to(tenants, alerts::alerts_list)).post(to(collectors, alerts::alerts_add)))
        .endpoint(Endpoint::new("version").get(to(tenants, version::versions_list)))
        .endpoint(Endpoint::new("websocket/namespace").get(to(tenants, namespaces::namespaces_watch)))
}

/// The routes for `hypercloudctl`, protected by RBAC.
fn operators() -> Resources {
    fn to<M>(summary: &str, handler: impl IntoOperation<M>) -> Action {
        operation(summary, handler).access(Access::User)
    }
    Resources::at("1.0")
        .endpoint(Endpoint::new("claims").get(to("List the claims", claims::claims_list)))
        .endpoint(Endpoint::new("claims/{name}/approval").post(to("Approve a claim", claims::claim_approve)))
        .endpoint(Endpoint::new("claims/{name}/rejection").post(to("Reject a claim", claims::claim_reject)))
}

/// Sets the time zone of metering, from `init --bootstrap --config zone=Asia/Seoul`.
struct Zone;

impl Hooks for Zone {
    async fn pre_init(&self, _state: &State, _is_bootstrap: bool, config: &InitConfig) -> Result<()> {
        config.get("zone").map_or(Ok(()), |zone| metering::parse_zone(zone).map(drop))
    }

    async fn post_bootstrap(&self, state: &State, config: &InitConfig) -> Result<()> {
        match config.get("zone") {
            Some(zone) => metering::set_zone(state, zone).await,
            None => Ok(()),
        }
    }
}

/// Cluster time, so that one member's wrong clock cannot expire a trial or drop a sample.
fn now(state: &State) -> Result<jiff::Timestamp> {
    jiff::Timestamp::try_from(state.database()?.now()).map_err(|e| microcluster::Error::internal(e.to_string()))
}

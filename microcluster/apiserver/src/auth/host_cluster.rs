//! Aggregated mode: the Kubernetes cluster behind which this server runs, and to which it delegates authentication,
//! authorization and namespaces.

mod authentication;
mod client;
mod credentials;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use microcluster::ClientCertificates;
use microcluster::axum::http::HeaderMap;
use parking_lot::RwLock;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::auth::decision_cache::{Cache, DecisionKey};
use crate::auth::requester::{MASTERS, Requester};
use crate::kind::crd::Builtin;
use crate::wire::api_error::{ApiError, Result, Subject};
use crate::wire::name_syntax::is_dns_label;
use crate::wire::object::{is_deleting, items};
use authentication::{Authentication, CONFIG_MAP};
use client::{Client, Purpose};
use credentials::{Connection, HostConfigSource};

/// How long the host's verdicts are cached by default, as in Kubernetes' own extension servers.
const CACHE_TIME: Duration = Duration::from_secs(10);
/// How long a namespace counts as active without another request. The host starts to empty a deleted namespace only
/// after five seconds.
const NAMESPACE_TIME: Duration = Duration::from_secs(1);
/// The shortest time between two reads of the host's CAs, because any unknown certificate causes one.
const REFRESH_PAUSE: Duration = Duration::from_secs(1);
/// The shortest time between two warnings about a rejected front proxy, because any client can cause one.
const WARNING_INTERVAL: Duration = Duration::from_mins(1);
/// The groups of the reviews, which have no stored kinds.
const REVIEW_GROUPS: [&str; 2] = ["authentication.k8s.io", "authorization.k8s.io"];

/// The Kubernetes cluster behind which an [aggregated](crate::ApiServer::aggregated) API server runs.
///
/// The files are read again every 5 seconds, so rotated tokens and certificates need no restart.
///
/// # Users
///
/// | client | authentication | authorization | sees |
/// |---|---|---|---|
/// | through the host | the front proxy's certificate and headers | `SubjectAccessReview` | custom groups |
/// | direct, with a token of the host | `TokenReview` | `SubjectAccessReview` | custom groups |
/// | direct, with a certificate of the host | the host's client CA | `SubjectAccessReview` | custom groups |
/// | this cluster's members and users | as without a host | this cluster's RBAC | all groups |
///
/// - A custom group is one without built-in kinds. For the host's users, discovery and OpenAPI list only these, and
///   other resources get a 404.
/// - As in Kubernetes, the host's `system:masters` needs no review. `Requester::is_from_host` identifies the host's
///   users.
/// - The application's authenticator and authorizer run first.
/// - Members read the CAs and header names from the host's ConfigMap `kube-system/extension-apiserver-authentication`,
///   every 5 s and when they see an unknown certificate. The check `apiserver.host` of `/readyz` passes after the first
///   read. A request with an `X-Remote-User` header gets a 401 if its certificate is still unknown, or is invalid.
/// - Reviews include the request's API version and selectors. After transient errors, a member tries a review up to
///   five times. Open watches are checked again every 3 s.
///
/// # Namespaces and garbage collection
///
/// A new custom object gets 404 if the host lacks its namespace, and 403 if that is terminating. This cluster's
/// `Namespace` objects only stand in for the host's, and clients cannot delete them. The `namespaceSelector` of a local
/// policy or webhook does not see the host's labels.
///
/// The built-in collector leaves custom objects and their dependents alone, even on a member that starts without a
/// host. `microctl status` reports such a member.
///
/// # Outages
///
/// While the host is down, members stay ready. A request that needs the host gets a 503 within 10 s, once its cached
/// review has expired. The message and the log name the cause, including rejected credentials and missing role
/// bindings.
#[derive(Clone, Debug)]
#[must_use]
pub struct HostCluster {
    source: HostConfigSource,
    connection: Arc<Connection>,
    cache_time: Duration,
}

/// The error returned when the configuration of a [`HostCluster`] is unusable.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct HostClusterError(String);

impl HostCluster {
    /// Uses the current context of a kubeconfig file. Its user needs a token, a token file or a client certificate;
    /// `exec` plugins are not supported. This function blocks, but does not connect to the host.
    ///
    /// # Errors
    /// Fails if the file, or a file that it names, is unreadable, invalid or uses an unsupported setting.
    pub fn kubeconfig(path: impl Into<PathBuf>) -> Result<HostCluster, HostClusterError> {
        HostCluster::open(HostConfigSource::Kubeconfig(path.into()))
    }

    /// Uses the service account of the pod in which this process runs. This function blocks, but does not connect to
    /// the host.
    ///
    /// # Errors
    /// Fails outside a pod, or if the pod has no service account token.
    pub fn in_cluster() -> Result<HostCluster, HostClusterError> {
        HostCluster::open(HostConfigSource::in_cluster().map_err(HostClusterError)?)
    }

    /// Sets how long the results of `TokenReview` and `SubjectAccessReview` are cached, and thus how long a change in
    /// the host can take to apply. Default: 10 seconds.
    pub fn cache_time(self, cache_time: Duration) -> HostCluster {
        HostCluster { cache_time, ..self }
    }

    /// The mistake in the kubeconfig that does not keep a member from starting.
    pub(crate) fn mistake(&self) -> Option<String> {
        let ambiguity = self.connection.ambiguity()?;
        Some(format!("the kubeconfig of the host cluster is ambiguous: {ambiguity}; remove one of the entries"))
    }

    fn open(source: HostConfigSource) -> Result<HostCluster, HostClusterError> {
        let connection = source.connect(None).map_err(HostClusterError)?;
        Ok(HostCluster { source, connection, cache_time: CACHE_TIME })
    }
}

/// Whether the host's users can use the kinds of this API group. The host has the built-in groups itself, so its
/// permissions for them say nothing about the objects of this server.
pub(crate) fn is_delegated(group: &str) -> bool {
    !REVIEW_GROUPS.contains(&group) && Builtin::Kubernetes.kinds().iter().all(|kind| kind.group != group)
}

/// What a member knows about the host.
#[derive(Debug)]
pub(crate) struct Host {
    client: Client,
    /// The last valid authentication settings, or why there have never been any.
    authentication: RwLock<Result<Arc<Authentication>, String>>,
    refreshed_at: tokio::sync::Mutex<Option<Instant>>,
    tokens: Cache<Option<Requester>>,
    verdicts: Cache<bool>,
    active_namespaces: Cache<()>,
    recent_warnings: Cache<()>,
}

/// The user in a `TokenReview`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct UserInfo {
    username: String,
    uid: String,
    groups: Option<Vec<String>>,
    extra: Option<BTreeMap<String, Vec<String>>>,
}

impl Host {
    pub fn new(cluster: HostCluster) -> Host {
        Host {
            client: Client::new(cluster.source, cluster.connection),
            authentication: RwLock::new(Err("the host cluster has not responded yet".to_owned())),
            refreshed_at: tokio::sync::Mutex::default(),
            tokens: Cache::new(cluster.cache_time),
            verdicts: Cache::new(cluster.cache_time),
            active_namespaces: Cache::new(NAMESPACE_TIME),
            recent_warnings: Cache::new(WARNING_INTERVAL),
        }
    }

    /// The host's address, with this member's current credentials.
    pub fn connection(&self) -> Arc<Connection> {
        self.client.connection()
    }

    /// Reads this member's credentials and the host's authentication settings again, unless that has just happened.
    /// After a failure, the former ones stay in use. Returns `None` if it has read nothing.
    pub async fn refresh(&self) -> Option<Result<(), String>> {
        let mut refreshed_at = self.refreshed_at.lock().await;
        if refreshed_at.is_some_and(|at| at.elapsed() < REFRESH_PAUSE) {
            return None;
        }
        let reloaded = self.client.reload().await;
        let read = self.client.get(Purpose::Authentication, CONFIG_MAP).await;
        let mut known = self.authentication.write();
        let updated = read.and_then(|map| Authentication::update(known.as_ref().ok(), map.as_ref()));
        let failure = updated.as_ref().err().cloned();
        if updated.is_ok() || known.is_err() {
            *known = updated;
        }
        *refreshed_at = Some(Instant::now());
        Some(failure.map_or(reloaded, Err))
    }

    /// Fails until this member can recognise the host's front proxy. An outage of the host changes nothing after that.
    pub fn readiness(&self) -> Result<(), String> {
        self.authentication.read().clone()?.front_proxy().map(drop)
    }

    /// The user that the host's front proxy names in the headers; `None` if the request is not from a proxy.
    pub async fn proxied_user(&self, chain: &ClientCertificates, headers: &HeaderMap) -> Result<Option<Requester>> {
        if !self.claims_proxy(chain, headers) {
            return Ok(None);
        }
        let user = self.authenticate(|authentication| authentication.front_proxy()?.user(chain, headers)).await?;
        // The host shows its operator only the status code.
        if let Err(reason) = &user
            && let key = DecisionKey::of(["front proxy"])
            && self.recent_warnings.find(&key).is_none()
        {
            self.recent_warnings.insert(key, ());
            tracing::warn!(reason, "rejected a front proxy; check the host's --proxy-client-cert-file");
        }
        let rejected = |reason| format!("only the host cluster's front proxy may name a user in headers: {reason}");
        user.map(Some).map_err(|reason| ApiError::unauthorized(rejected(reason)))
    }

    /// Whether a request claims to come from the front proxy. [`Host::proxied_user`] verifies that.
    pub fn claims_proxy(&self, chain: &ClientCertificates, headers: &HeaderMap) -> bool {
        let known = self.authentication.read().clone().ok();
        !chain.chain().is_empty() && authentication::names_user(known.as_deref(), headers)
    }

    /// The user in a certificate of the host's client CA.
    pub async fn certified_user(&self, chain: &ClientCertificates) -> Result<Option<Requester>> {
        Ok(self.authenticate(|authentication| authentication.certified_user(chain)).await?.ok())
    }

    /// The user of a bearer token, according to a `TokenReview`. Without audiences, the token must be for the host.
    pub async fn token_user(&self, token: &str, audiences: &[String]) -> Result<Option<Requester>> {
        let review = async {
            let status = self.client.review(Purpose::Token, json!({"token": token, "audiences": audiences})).await;
            let status = status.map_err(|_| unavailable("verify the token", SEE_LOG))?;
            // An authenticator that ignores audiences confirms none.
            let is_confirmed = |audience: &String| items(&status["audiences"]).iter().any(|other| other == audience);
            let is_meant = audiences.is_empty() || audiences.iter().any(is_confirmed);
            let is_valid = is_meant && status["authenticated"] == true;
            let user = UserInfo::deserialize(&status["user"]).ok().filter(|_| is_valid);
            Ok(user.filter(|user| !user.username.is_empty()).map(|UserInfo { username, uid, groups, extra }| {
                let (groups, extra) = (groups.unwrap_or_default(), extra.unwrap_or_default());
                Requester { name: username, uid, groups, extra, ..Requester::default() }.in_host()
            }))
        };
        self.tokens.or_fetch(DecisionKey::of([token]), review).await
    }

    /// Whether a `SubjectAccessReview` with the attributes in `spec` allows the user's request.
    pub async fn allows(&self, user: &Requester, mut spec: Value) -> Result<bool> {
        // Every Kubernetes cluster allows this group everything, before it asks any authorizer.
        if user.is_in(MASTERS) {
            return Ok(true);
        }
        (spec["user"], spec["uid"]) = (json!(user.name), json!(user.uid));
        (spec["groups"], spec["extra"]) = (json!(user.groups), json!(user.extra));
        let key = DecisionKey::of([spec.to_string()]);
        let review = async {
            let status = self.client.review(Purpose::Access, spec).await;
            Ok(status.map_err(|reason| unavailable("authorize the request", &reason))?["allowed"] == true)
        };
        self.verdicts.or_fetch(key, review).await
    }

    /// Rejects a new object if the host lacks its namespace, or is deleting it.
    pub async fn check_namespace(&self, namespace: &str, object: Subject) -> Result<()> {
        let missing =
            || ApiError::not_found(Subject { kind: "namespaces".into(), name: namespace.into(), ..Subject::default() });
        if !is_dns_label(namespace) {
            return Err(missing());
        }
        let check = async {
            let found = self.client.get(Purpose::Namespace, &format!("/api/v1/namespaces/{namespace}")).await;
            let found = found.map_err(|reason| unavailable("check the namespace", &reason))?.ok_or_else(missing)?;
            if is_deleting(&found) { Err(ApiError::terminating(object, namespace)) } else { Ok(()) }
        };
        self.active_namespaces.or_fetch(DecisionKey::of([namespace]), check).await
    }

    /// Runs a check with the host's settings. If it fails, the host may have rotated a CA, so it runs again with fresh
    /// ones. The inner error is why the check rejects the client.
    async fn authenticate(
        &self,
        check: impl Fn(&Authentication) -> Result<Requester, String>,
    ) -> Result<Result<Requester, String>> {
        let run = || self.authentication.read().clone().map(|authentication| check(&authentication));
        if let Ok(Ok(user)) = run() {
            return Ok(Ok(user));
        }
        self.refresh().await;
        run().map_err(|_| unavailable("verify the client certificate", SEE_LOG))
    }
}

/// For unauthenticated clients, which must not learn the host's address or this server's account.
const SEE_LOG: &str = "the host cluster is unreachable or rejects this server; see the daemon's log";

/// Without `Retry-After`, because kubectl would otherwise retry ten times before it shows the message.
fn unavailable(step: &str, reason: &str) -> ApiError {
    let mut failure = ApiError::unavailable(format!("cannot {step}: {reason}"));
    failure.retry_after = None;
    failure
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_in_groups_are_never_delegated() {
        for group in ["", "apps", "rbac.authorization.k8s.io", "authorization.k8s.io", "cluster.microcluster"] {
            assert!(!is_delegated(group), "{group}");
        }
        assert!(is_delegated("fleet.example") && is_delegated("metrics.k8s.io"));
    }
}

//! A Kubernetes-compatible API server on the replicated database. kubectl and other clients work with it unchanged.
//!
//! [`ApiServer`] adds the server, with the application's kinds, to a daemon. Clients can add more kinds with a
//! `CustomResourceDefinition` (CRD).
//!
//! The `kube` feature gives the application's controllers and handlers an in-process `kube::Client`. The `test-server`
//! feature adds `TestServer`, an API server for operator tests.
//!
//! # Coming from `k8s.io/apiserver`
//!
//! | field of `Config` or `RecommendedConfig` | here |
//! |---|---|
//! | `ClientConfig`, `SharedInformerFactory` | `state.host_kube()`, with kube's reflectors |
//! | `LoopbackClientConfig` | `state.kube()` |
//! | `SecureServing`: `Listener`, `Cert` | `listener`, `microctl certificates set apiserver` |
//! | `SecureServing`: `SNICerts`, `ClientCA` | `sni_certificate`, `client_ca` |
//! | `MinTLSVersion`, `HTTP2MaxStreamsPerConnection` | `min_tls_version`, `http2_streams_max` |
//! | `CipherSuites`, `CurvePreferences` | `install_crypto_provider` |
//! | `DisableHTTP2` | none: limit streams instead |
//! | `Authenticator`, `APIAudiences`, `RequestHeaderConfig` | `authenticate`, `audience`, `aggregated` |
//! | `Authorization`, `RuleResolver` | `authorize`, RBAC |
//! | `AdmissionControl` | `admit`, `admit_all` |
//! | `AuditBackend`, `AuditPolicyRuleEvaluator` | `Builder::audit_log`, `audit_policy` |
//! | `CorsAllowedOriginList` | `cors_origin` |
//! | `BuildHandlerChainFunc`, `HSTSDirectives`, `TracerProvider` | `layer` |
//! | `ExternalAddress`, `PublicAddress`, `DiscoveryAddresses` | `advertise` |
//! | `MergedResourceConfig` | `disable` |
//! | `PostStartHooks`, `DisabledPostStartHooks` | `post_start_hook`; none are built in |
//! | `ReadyzChecks`, `HealthzChecks` | `Builder::check` |
//! | `LivezChecks`, `LivezGracePeriod`, `StorageInitializationTimeout` | none: the daemon stays unready, or exits |
//! | `RequestTimeout`, `MinRequestTimeout`, `MaxRequestBodyBytes` | `limits` |
//! | `MaxRequestsInFlight`, `MaxMutatingRequestsInFlight` | `limits` |
//! | `FlowControl`, `StorageObjectCountTracker` | none: users get fair shares |
//! | `GoawayChance` | none: only unready members shed clients |
//! | `ShutdownDelayDuration` | `Builder::shutdown_delay` |
//! | `ShutdownSendRetryAfter`, `ShutdownWatchTerminationGracePeriod` | built into the shutdown |
//! | `NonLongRunningRequestWaitGroup`, `WatchRequestWaitGroup` | built into the shutdown |
//! | `EffectiveVersion` | `version` |
//! | `FeatureGate`, `EmulationForwardCompatible` | none: features activate once all members are upgraded |
//! | `RuntimeConfigEmulationForwardCompatible` | none, for the same reason |
//! | `RESTOptionsGetter` | the replicated database, or `serve` |
//! | `ResourceTransformers` | none: encrypt the disk |
//! | `StorageVersionManager`, `EquivalentResourceRegistry` | derived from `definition` and `convert` |
//! | `OpenAPIConfig`, `OpenAPIV3Config`, `AggregatedDiscoveryGroupManager` | derived in the same way |
//! | `EnableIndex`, `EnableDiscovery`, `SkipOpenAPIInstallation` | always served; `authorize` can deny them |
//! | `EnableMetrics` | `/metrics` is always served to admins, viewers, and users whose role has that URL |
//! | `EnableProfiling`, `EnableContentionProfiling`, `DebugSocketPath`, `Flagz` | `microctl debug` (CPU profiles) |
//! | `Serializer`, `RequestInfoResolver`, `LongRunningFunc` | fixed, because clients expect Kubernetes' conventions |
//! | `LegacyAPIGroupPrefixes`, `JSONPatchMaxCopyBytes` | fixed, for the same reason |
//! | `EgressSelector` | none: webhooks and the host are called directly |
//! | `APIServerID` | the member's name |

// Each module uses only the modules below it in this list: `microcluster/tests/product/layers.rs` checks that.
mod server;

mod verb;

mod store;

mod auth;

mod kind;

mod wire;

// The inputs that the tests of all parsers share.
#[cfg(test)]
#[allow(dead_code)]
#[path = "../../src/fuzz.rs"]
mod fuzz;

pub use auth::admission_rules::{Admit, Change};
pub use auth::audit::{AuditPolicy, AuditPolicyError};
pub use auth::custom_auth::{Question, SignIn, Verdict};
pub use auth::host_cluster::{HostCluster, HostClusterError};
pub use auth::object_action::Invocation;
pub use auth::requester::Requester;
pub use kind::crd::Write;
pub use kind::schema::Schema;
pub use kind::selector::LabelSelector;
pub use server::application_kinds::Kinds;
pub use server::application_routes::by_roles;
pub use server::builder::ApiServer;
#[cfg(feature = "kube")]
pub use server::host_kube_client::HostKube;
#[cfg(feature = "kube")]
pub use server::kube_client::Kube;
pub use server::route_permissions::Permissions;
pub use server::settings::ServerVersion;
#[cfg(feature = "test-server")]
pub use server::test_server::{TestServer, TestServerBuilder, TestServerError};
pub use store::application_source::Source;
pub use wire::admission_error::Refused;
pub use wire::field_error::{Cause, FieldError};
pub use wire::limits::Limits;

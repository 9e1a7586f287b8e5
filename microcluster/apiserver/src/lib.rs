//! A Kubernetes-compatible API server on the replicated database. kubectl and other clients work with it unchanged.
//!
//! [`ApiServer`] adds the server, with the application's kinds, to a daemon. Clients can add more kinds with a
//! `CustomResourceDefinition` (CRD).
//!
//! The `kube` feature gives the application's controllers and handlers an in-process `kube::Client`. The `test-server`
//! feature adds `TestServer`, an API server for operator tests.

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

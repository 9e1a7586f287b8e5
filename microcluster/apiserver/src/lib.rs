//! A Kubernetes-compatible API server on the replicated database. kubectl and other clients work with it unchanged.
//!
//! [`ApiServer`] adds the server, with the application's kinds, to a daemon. Clients can add more kinds with a
//! `CustomResourceDefinition` (CRD).
//!
//! The `kube` feature gives the application's controllers and handlers an in-process `kube::Client`. The `test-server`
//! feature adds `TestServer`, an API server for operator tests.

// Each module uses only the modules below it in this list: `microcluster/tests/layers.rs` checks that.
mod front;

mod verb;

mod store;

mod who;

mod kind;

mod wire;

// The inputs that the tests of all parsers share.
#[cfg(test)]
#[allow(dead_code)]
#[path = "../../src/fuzz.rs"]
mod fuzz;

pub use front::api_server::ApiServer;
pub use front::beside::by_roles;
#[cfg(feature = "kube")]
pub use front::kube_client::Kube;
pub use front::permissions::Permissions;
pub use front::product_kinds::Kinds;
pub use front::settings::ServerVersion;
#[cfg(feature = "test-server")]
pub use front::test_server::{TestServer, TestServerBuilder, TestServerError};
pub use kind::definition::Write;
pub use kind::label_selector::LabelSelector;
pub use kind::schema::Schema;
pub use store::source::Source;
pub use who::admission::{Admit, Change};
pub use who::audit::{AuditPolicy, AuditPolicyError};
pub use who::caller::Requester;
pub use who::host::{HostCluster, HostClusterError};
pub use who::invocation::Invocation;
pub use who::sign_in::{Question, SignIn, Verdict};
pub use wire::field_error::{Cause, FieldError};
pub use wire::limits::Limits;
pub use wire::refused::Refused;

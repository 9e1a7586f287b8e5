//! Resources in the style of Kubernetes, on the replicated database: kubectl and other clients drive them unchanged.
//!
//! [`ApiServer`] adds the server to a daemon, with the kinds of the product. Clients can add others with a
//! `CustomResourceDefinition`, and work with the objects of all.
//!
//! With the feature `kube`, controllers and handlers of the product use the same objects through `kube::Client`,
//! without a network. With the feature `test-server`, `TestServer` starts a server for the tests of an operator.

// Each room uses only rooms below it in this list: `microcluster/tests/layers.rs` checks that.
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
#[cfg(feature = "test-server")]
pub use front::test_server::{TestServer, TestServerBuilder, TestServerError};
pub use kind::definition::Write;
pub use kind::label_selector::LabelSelector;
pub use kind::schema::Schema;
pub use store::source::Source;
pub use who::admission::{Admit, Change};
pub use who::audit::{AuditPolicy, AuditPolicyError};
pub use who::caller::Requester;
pub use who::invocation::Invocation;
pub use who::sign_in::{Question, SignIn, Verdict};
pub use wire::field_error::{Cause, FieldError};
pub use wire::limits::Limits;
pub use wire::refused::Refused;

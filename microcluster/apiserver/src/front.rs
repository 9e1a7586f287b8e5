//! Entry points and background tasks: the builder, per-request checks, and the built-in controllers.

pub(crate) mod access;
pub(crate) mod api_server;
pub(crate) mod beside;
pub(crate) mod collector;
pub(crate) mod daemon_errors;
pub(crate) mod endpoint;
pub(crate) mod gate;
pub(crate) mod handler;
pub(crate) mod health;
#[cfg(feature = "kube")]
pub(crate) mod kube_client;
pub(crate) mod member_tasks;
pub(crate) mod permissions;
pub(crate) mod product_kinds;
pub(crate) mod settings;
pub(crate) mod statuses;
pub(crate) mod stored_roles;
#[cfg(feature = "test-server")]
pub(crate) mod test_server;
pub(crate) mod user_access;
pub(crate) mod websocket;

//! Entry points and background tasks: the builder, per-request checks, and the built-in controllers.

pub(crate) mod access;
pub(crate) mod application_kinds;
pub(crate) mod application_routes;
pub(crate) mod auth_filter;
pub(crate) mod builder;
pub(crate) mod daemon_errors;
pub(crate) mod endpoint;
pub(crate) mod garbage_collector;
pub(crate) mod handler;
pub(crate) mod health;
#[cfg(feature = "kube")]
pub(crate) mod kube_client;
pub(crate) mod member_tasks;
pub(crate) mod permissions;
pub(crate) mod role_controller;
pub(crate) mod settings;
pub(crate) mod status_controller;
#[cfg(feature = "test-server")]
pub(crate) mod test_server;
pub(crate) mod user_access;
pub(crate) mod websocket;

//! Entry points and background tasks: the builder, per-request checks, and the built-in controllers.

pub(crate) mod application_kinds;
pub(crate) mod application_routes;
pub(crate) mod auth_chain;
pub(crate) mod auth_filter;
pub(crate) mod builder;
pub(crate) mod daemon_errors;
pub(crate) mod dispatch;
pub(crate) mod endpoint;
pub(crate) mod garbage_collector;
pub(crate) mod health;
#[cfg(feature = "kube")]
pub(crate) mod host_kube_client;
#[cfg(feature = "kube")]
pub(crate) mod kube_client;
pub(crate) mod member_tasks;
pub(crate) mod role_controller;
pub(crate) mod route_permissions;
pub(crate) mod settings;
pub(crate) mod status_controller;
#[cfg(feature = "test-server")]
pub(crate) mod test_server;
pub(crate) mod user_removal;
pub(crate) mod websocket;

//! Entry points and background tasks: the builder, per-request checks, and the built-in controllers.
//!
//! - Every request passes `auth_filter`, including those of in-process clients.
//! - An open request is checked again when its account, Secret, roles or bindings change (`server/auth_chain`). It is
//!   revoked unless the member confirms the access within 3 s.
//! - A user of a host cluster never matches a local role or group.
//! - `verb/write/pipeline.rs` has the order of steps for every creation and update.
//! - A write is one statement, conditional on the object's version and any quotas, so it needs no lock. On a mismatch,
//!   the request restarts or returns 409. Webhooks run outside any transaction.
//! - A list reads its objects and version from one snapshot. Later pages are reconstructed from the history, so any
//!   member can continue a list.
//! - A stored object records the CRD that validated it. While that CRD is current, reads return the stored JSON without
//!   parsing it.
//! - Triggers record deleted owners and namespaces, so the garbage collector is a stateless job.
//! - Built-in kinds are data (`kind/crd/builtin`, `wire/types`), and so is their validation (`kind/validation`).
//!   Protobuf is converted to and from JSON at the edge.
//!
//! Each module of the crate uses only those after it:
//!
//! | module | responsibility |
//! |---|---|
//! | `server` | request entry (`auth_filter`, `dispatch`) and built-in controllers |
//! | `verb` | list, watch, write, apply and discovery |
//! | `store` | stored and computed objects |
//! | `auth` | authentication, RBAC, delegation to a host cluster, admission functions and auditing |
//! | `kind` | CRDs, schemas, selectors and tables |
//! | `wire` | encodings, errors, patches and their limits |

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

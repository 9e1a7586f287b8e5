//! The application's HTTP API: servers, resources, endpoints and actions.

pub(crate) mod extract;
mod operation;
mod pagination;
mod query_string;
mod resources;
mod response;
mod server;
mod server_validation;
mod version_gate;
mod websocket;

pub use extract::{Cached, Json, Path, Query, Shared};
pub use operation::operation;
pub use pagination::{List, Page};
pub use resources::{Endpoint, Resources};
pub use response::Response;
pub use server::{AdditionalServer, CoreApiServer, Server};
pub use websocket::{WebSocket, WebSocketUpgrade};

pub use crate::api::action::access::{Access, RequestHead};
pub use crate::api::action::{Action, IntoAction, action, service};
pub use crate::api::{Describe, IntoOperation};

pub(crate) use server_validation::{Additional, Described, check};

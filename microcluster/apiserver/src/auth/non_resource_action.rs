//! Runs an application action on a non-resource path.

use microcluster::axum::middleware::Next;

/// In the extensions of a request: the application responds to it, once its user may send it.
#[derive(Clone, Debug)]
pub(crate) struct NonResourceAction {
    pub next: Next,
    /// Whether the request has come to another server than the API server.
    pub is_elsewhere: bool,
}

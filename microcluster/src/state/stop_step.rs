//! The steps of a stop before which the built-in modules finish their work.

use std::sync::Arc;
use std::time::Duration;

use crate::node::Node;

/// What the daemon is about to do.
#[derive(Clone)]
pub(crate) enum StopStep {
    /// Run this hook, `pre_remove` or `on_stop`.
    Hook(&'static str),
    /// Stop the member, while the daemon continues.
    StopMember,
    /// Drain the requests for the exit. The application's background work gets this much time first.
    Drain(Duration),
    /// Transfer the vote and the leadership for the exit.
    StepDown(Arc<Node>),
    /// Close the database for the exit. The member's requests and tasks have stopped.
    CloseDatabase {
        node: Arc<Node>,
        has_led: bool,
    },
    Exit,
}

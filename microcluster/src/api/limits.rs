//! Limits the number, the size and the memory of requests.

pub(super) mod admission_control;
pub(super) mod backlog;
pub(super) mod body_limits;
mod body_pace;
pub(super) mod memory_metering;
pub(super) mod unread_body;

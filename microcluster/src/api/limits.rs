//! Limits the number, the size and the memory of requests.

pub(crate) mod admission_control;
pub(crate) mod backlog;
pub(crate) mod body_limits;
mod body_pace;
pub(crate) mod memory_metering;
pub(crate) mod unread_body;

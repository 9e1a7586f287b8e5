//! The commands that observe a cluster: status, events, log levels and bug reports.

pub(super) mod debug;
pub(super) mod declarations;
pub(super) mod events;
pub(super) mod log;
pub(super) mod status;
pub(super) mod top;

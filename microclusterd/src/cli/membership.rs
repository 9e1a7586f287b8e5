//! The commands that bootstrap a cluster, and add, change, stop and remove its members.

pub(super) mod cluster;
pub(super) mod init;
pub(super) mod lifecycle;
pub(super) mod tickets;
pub(super) mod tokens;

//! The commands for certificates, the servers that present them, and users.

pub(super) mod certificates;
pub(super) mod servers;
pub(super) mod users;

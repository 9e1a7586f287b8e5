//! The API verbs: get, list, watch, writes and discovery.

pub(crate) mod catalog;
pub(crate) mod discovery;
pub(crate) mod list;
pub(crate) mod openapi;
pub(crate) mod paths;
pub(crate) mod registry;
pub(crate) mod served_version;
pub(crate) mod server_side_apply;
pub(crate) mod visibility;
pub(crate) mod watch;
pub(crate) mod write;

//! The API verbs: get, list, watch, writes and discovery.

pub(crate) mod discovery;
pub(crate) mod kind_registry;
pub(crate) mod kind_snapshot;
pub(crate) mod kind_visibility;
pub(crate) mod list;
pub(crate) mod openapi;
pub(crate) mod path_listing;
pub(crate) mod served_version;
pub(crate) mod server_side_apply;
pub(crate) mod watch;
pub(crate) mod write;

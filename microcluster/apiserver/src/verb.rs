//! The API verbs: get, list, watch, writes and discovery.

pub(crate) mod apply;
pub(crate) mod catalog;
pub(crate) mod discovery;
pub(crate) mod exposure;
pub(crate) mod list;
pub(crate) mod openapi;
pub(crate) mod paths;
pub(crate) mod registry;
pub(crate) mod served;
pub(crate) mod watch;
pub(crate) mod write;

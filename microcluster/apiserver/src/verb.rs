//! What clients do with objects: read, follow and write them, and find out which kinds there are.

pub(crate) mod apply;
pub(crate) mod catalog;
pub(crate) mod discovery;
pub(crate) mod list;
pub(crate) mod openapi;
pub(crate) mod paths;
pub(crate) mod registry;
pub(crate) mod served;
pub(crate) mod watch;
pub(crate) mod write;

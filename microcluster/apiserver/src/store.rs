//! Object storage: database tables, application sources and built-in kinds.

pub(crate) mod application_source;
pub(crate) mod kinds;
pub(crate) mod members;
pub(crate) mod objects;
pub(crate) mod service_accounts;

//! Authentication, authorization, application admission rules and audit logging.

pub(crate) mod admission;
pub(crate) mod audit;
pub(crate) mod authority;
mod cache;
pub(crate) mod caller;
pub(crate) mod host;
#[cfg_attr(not(feature = "kube"), allow(dead_code))]
pub(crate) mod invocation;
pub(crate) mod own_action;
pub(crate) mod rights;
pub(crate) mod sign_in;
mod subject;

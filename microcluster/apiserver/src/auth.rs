//! Authentication, authorization, application admission rules and audit logging.

pub(crate) mod admission_rules;
pub(crate) mod audit;
pub(crate) mod client_ca;
pub(crate) mod custom_auth;
mod decision_cache;
pub(crate) mod host_cluster;
pub(crate) mod non_resource_action;
#[cfg_attr(not(feature = "kube"), allow(dead_code))]
pub(crate) mod object_action;
pub(crate) mod rbac;
pub(crate) mod requester;

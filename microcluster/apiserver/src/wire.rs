//! Wire formats and their limits: requests, responses, errors and patches.

pub(crate) mod answer;
pub(crate) mod depth;
#[cfg_attr(not(feature = "kube"), allow(dead_code))]
pub(crate) mod difference;
pub(crate) mod failure;
pub(crate) mod field_error;
pub(crate) mod field_path;
pub(crate) mod json_path;
pub(crate) mod limits;
pub(crate) mod metrics;
pub(crate) mod object;
pub(crate) mod patch;
pub(crate) mod protobuf;
pub(crate) mod refused;
pub(crate) mod request;
pub(crate) mod template;
pub(crate) mod types;
pub(crate) mod validation;
pub(crate) mod webhook;
pub(crate) mod worker;

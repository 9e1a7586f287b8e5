//! Wire formats and their limits: requests, responses, errors and patches.

pub(crate) mod admission_error;
pub(crate) mod api_error;
pub(crate) mod fair_queue;
pub(crate) mod field_error;
pub(crate) mod field_path;
#[cfg_attr(not(feature = "kube"), allow(dead_code))]
pub(crate) mod json_diff;
pub(crate) mod json_path;
pub(crate) mod limits;
pub(crate) mod memory;
pub(crate) mod metrics;
pub(crate) mod name_syntax;
pub(crate) mod nesting_limit;
pub(crate) mod object;
pub(crate) mod offload;
pub(crate) mod patch;
pub(crate) mod protobuf;
pub(crate) mod request;
pub(crate) mod response;
pub(crate) mod template;
pub(crate) mod types;
pub(crate) mod waiting_client;
pub(crate) mod webhook;

//! The commands for the Kubernetes API server.

pub(super) mod api_server_endpoint;
pub(super) mod apiservice;
#[cfg(feature = "apiserver")]
pub(super) mod envtest;
pub(super) mod kubeconfig;

//! Kinds: CRDs, schemas, version conversion, selectors and table output.

pub(crate) mod checks;
#[cfg_attr(not(feature = "kube"), allow(dead_code))]
pub(crate) mod conversion;
pub(crate) mod definition;
pub(crate) mod label_selector;
pub(crate) mod label_text;
pub(crate) mod metadata;
pub(crate) mod pod_warnings;
pub(crate) mod schema;
pub(crate) mod selector;
pub(crate) mod table;

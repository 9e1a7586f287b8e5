//! Kinds: CRDs, schemas, version conversion, selectors and table output.

#[cfg_attr(not(feature = "kube"), allow(dead_code))]
pub(crate) mod conversion;
pub(crate) mod crd;
pub(crate) mod metadata_validation;
pub(crate) mod schema;
pub(crate) mod selector;
pub(crate) mod selector_string;
pub(crate) mod table_output;
pub(crate) mod validation;
pub(crate) mod warnings;

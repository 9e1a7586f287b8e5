//! The versions of a member or of the cluster.

pub(crate) mod feature_level;
pub(super) mod module_versions;

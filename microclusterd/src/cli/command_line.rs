//! Parsing of the command line: shared flags, help and suggestions.

pub(super) mod argument_order;
pub(super) mod global_flags;
pub(super) mod help;
pub(super) mod member_selection;
pub(super) mod merged;
pub(super) mod output_file;
pub(super) mod suggestions;

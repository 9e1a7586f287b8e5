//! Inputs for fuzz tests of parsers.

pub(crate) use microcluster_db::internal::support::fuzz::{almost, cases};

/// A certificate for `a.example`, its key and its authority, valid for a hundred years. They are fixed, so that a seed
/// reproduces its case.
pub(crate) const PAIR: [&str; 3] =
    [include_str!("fuzz/pair.crt"), include_str!("fuzz/pair.key"), include_str!("fuzz/authority.crt")];

//! An empty crate that makes commands share their compiled dependencies, by enabling the same features in each.
//!
//! Without it, `cargo test --workspace` would recompile the SDK and most of its dependencies after `cargo test`.

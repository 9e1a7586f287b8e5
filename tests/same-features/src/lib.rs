//! An empty crate that makes commands share their compiled dependencies, by enabling the same features in each.
//!
//! As a default member of the workspace, it gives `syn` the same features in `cargo run` as in `cargo test
//! --workspace`. Without it, the tests would recompile every crate that uses a procedural macro, which is nearly all of
//! them. The feature `libraries` does the same for `cargo test -p microcluster-db`.

//! An empty crate. As a default member of the workspace, it gives `syn` the same features in `cargo run` as in `cargo
//! test --workspace`. Without it, the tests would recompile every crate that uses a procedural macro, which is nearly
//! all of them.

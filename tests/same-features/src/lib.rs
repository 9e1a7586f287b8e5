//! Has no code. As a default member of the workspace, it gives `syn` the same features in `cargo run` as in `cargo test
//! --workspace`. Otherwise the tests compile every crate again that uses a procedural macro, which is nearly each.

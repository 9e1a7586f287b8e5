//! Detects which rusqlite the application has chosen, because version 0.44 changed the signature of `ToSql::to_sql`.
//! The client crate shares this script.

use std::path::PathBuf;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(rusqlite_before_0_44)");
    // Cargo tells a build script nothing about rusqlite, but each rusqlite accepts only one minor libsqlite3-sys.
    if sys_version().is_some_and(|version| version.starts_with("0.39.") || version.starts_with("0.40.")) {
        println!("cargo::rustc-cfg=rusqlite_before_0_44");
    }
}

/// The version of libsqlite3-sys, from the manifest above its bundled headers.
fn sys_version() -> Option<String> {
    let headers = PathBuf::from(std::env::var_os("DEP_SQLITE3_INCLUDE")?);
    let manifest = std::fs::read_to_string(headers.parent()?.join("Cargo.toml")).ok()?;
    manifest.lines().find_map(|line| line.strip_prefix("version = \"")).map(str::to_owned)
}

//! Locates the binaries under test.

use std::path::{Path, PathBuf};

/// This variable names a folder with the programs to test. Without it, tests run the programs that
/// were built with them.
const PROGRAMS: &str = "MICROCLUSTER_TEST_PROGRAMS";

/// The path of a program: in the folder that `MICROCLUSTER_TEST_PROGRAMS` names, else in the build
/// directory of this test.
///
/// # Panics
/// When there is no such program.
#[must_use]
pub fn binary(name: &str) -> PathBuf {
    if let Some(programs) = std::env::var_os(PROGRAMS) {
        let path = Path::new(&programs).join(name);
        assert!(path.is_file(), "{PROGRAMS} has no {name}: {} is missing", path.display());
        return path;
    }
    let path = build_directory().join(name);
    assert!(path.is_file(), "{} is missing: run `cargo build --workspace` first", path.display());
    path
}

/// `target/PROFILE`, which has the programs and the benchmark. A test is in `build/PACKAGE/HASH/out` below it.
///
/// # Panics
/// When the path of this process is unknown.
#[must_use]
pub fn build_directory() -> PathBuf {
    let program = std::env::current_exe().expect("the path of this program");
    let is_test = program.parent().is_some_and(|directory| directory.ends_with("out"));
    program.ancestors().nth(if is_test { 5 } else { 1 }).expect("the build directory").to_owned()
}

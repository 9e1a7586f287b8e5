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
    let test = std::env::current_exe().expect("the path of this test");
    // A test is `target/PROFILE/deps/NAME-HASH`. The programs and the benchmark are in `target/PROFILE`.
    let directory = test.ancestors().skip(1).find(|path| !path.ends_with("deps")).expect("the build directory");
    let path = directory.join(name);
    assert!(path.is_file(), "{} is missing: run `cargo build --workspace` first", path.display());
    path
}

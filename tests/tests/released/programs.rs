//! The binaries of released versions.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Version 0.2.0.
pub const PREVIOUS_RELEASE: &str = "847edbf";
/// The last version below the version floor.
pub const VERSION_0_1_18: &str = "254b514";

/// The path of a released binary. It is built once, unless `MICROCLUSTER_BINARIES_<commit>` names a directory with it.
pub fn released_program(commit: &str, package: &str, program: &str) -> PathBuf {
    if let Some(directory) = env::var_os(format!("MICROCLUSTER_BINARIES_{commit}")) {
        let prebuilt = Path::new(&directory).join(program);
        assert!(prebuilt.is_file(), "{} is missing: build {package} of {commit}", prebuilt.display());
        return prebuilt;
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace");
    let source = root.join("target/released").join(commit);
    let program = source.join("target/release").join(program);
    if !program.is_file() {
        std::fs::create_dir_all(&source).unwrap();
        run(Command::new("sh")
            .args(["-c", &format!("git archive {commit} | tar -x -C '{}'", source.display())])
            .current_dir(root));
        let mut cargo = Command::new("cargo");
        cargo.args(["build", "--release", "--locked", "-p", package]).current_dir(&source);
        run(cargo.env_remove("CARGO_TARGET_DIR"));
    }
    program
}

fn run(command: &mut Command) {
    let status = command.status().unwrap_or_else(|e| panic!("{command:?}: {e}"));
    assert!(status.success(), "{command:?} ends with {status}");
}

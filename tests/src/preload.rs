//! Preloaded libraries that change what the operating system reports to a daemon.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Compiles a library for `LD_PRELOAD`. A C compiler is present, because SQLite needs it too.
pub fn library(dir: &Path, name: &str, source: &str) -> PathBuf {
    let (file, library) = (dir.join(format!("{name}.c")), dir.join(format!("{name}.so")));
    std::fs::write(&file, source).unwrap();
    let compiled = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &file]).status().unwrap();
    assert!(compiled.success());
    library
}

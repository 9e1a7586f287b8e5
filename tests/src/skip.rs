//! Reports the checks that this machine cannot run, which the test runner would show as passed.

use std::fs::File;
use std::io::{self, Write};

/// Reports that the current test omits some or all of its checks. `.ci/run` lists the file `SKIPPED_CHECKS` at its end.
pub fn report_skipped(reason: &str) {
    let line = format!("SKIPPED {}: {reason}\n", std::thread::current().name().unwrap_or("a test"));
    // The test runner would hide the output of `eprintln!`.
    io::stderr().write_all(line.as_bytes()).unwrap();
    if let Some(path) = std::env::var_os("SKIPPED_CHECKS") {
        File::options().create(true).append(true).open(path).unwrap().write_all(line.as_bytes()).unwrap();
    }
}

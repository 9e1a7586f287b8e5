//! Reports what the test runner does not show of a test that passes: skipped checks and retried requests.

use std::fs::File;
use std::io::{self, Write};

/// Reports that the current test omits some or all of its checks.
pub fn report_skipped(reason: &str) {
    let line = report("SKIPPED_CHECKS", "SKIPPED", reason);
    // The test runner would hide the output of `eprintln!`.
    io::stderr().write_all(line.as_bytes()).unwrap();
}

/// Appends a line to the file that `variable` names, if any, and returns it. `.ci/run` reads these files at its end.
pub(crate) fn report(variable: &str, kind: &str, text: &str) -> String {
    let line = format!("{kind} {}: {text}\n", std::thread::current().name().unwrap_or("a test"));
    if let Some(path) = std::env::var_os(variable) {
        File::options().create(true).append(true).open(path).unwrap().write_all(line.as_bytes()).unwrap();
    }
    line
}

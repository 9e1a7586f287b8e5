//! Breakpoints for crash tests. The daemon suspends itself between two steps of a bootstrap, join or
//! removal, so that a test can kill it at exactly that point.
//!
//! A test writes the name of a step into the file `HOLD` in a state directory. After that step, the
//! process renames the file to `HELD` and suspends itself. It resumes once the test has removed that
//! file and continued the process. Breakpoints exist only with the `test-util` feature.

use std::path::Path;

/// Names the step to stop after.
#[cfg(feature = "test-util")]
pub const HOLD: &str = "hold-at";
/// Says that the daemon has stopped there.
#[cfg(feature = "test-util")]
pub const HELD: &str = "held-at";

/// Marks the end of a step, before the next one begins.
#[cfg(feature = "test-util")]
pub fn reached(step: &str, state_dir: &Path) {
    use std::fs;
    use std::time::Duration;

    use rustix::process::{Signal, getpid, kill_process};

    let (hold, held) = (state_dir.join(HOLD), state_dir.join(HELD));
    if !fs::read_to_string(&hold).is_ok_and(|wanted| wanted == step) || fs::rename(&hold, &held).is_err() {
        return;
    }
    tracing::info!(step, "stopping at a breakpoint of a test");
    if let Err(e) = kill_process(getpid(), Signal::STOP) {
        tracing::error!(error = %e, "the process cannot be stopped");
    }
    // The signal stops the threads one after the other: this thread must not begin the next step meanwhile.
    while held.exists() {
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Marks the end of a step, before the next one begins.
#[cfg(not(feature = "test-util"))]
pub fn reached(_step: &str, _state_dir: &Path) {}

//! The sampling CPU profiler for `microctl debug --cpu-profile`.

use std::collections::BTreeMap;
use std::time::Duration;

use pprof::{Frames, ProfilerGuardBuilder};

/// Samples per second of CPU time. Not 100, which would run in step with timers.
const FREQUENCY: i32 = 99;
/// A sample is skipped inside these libraries, which may hold a lock that the unwinder needs.
const UNSAFE_TO_UNWIND: [&str; 4] = ["libc", "libgcc", "pthread", "vdso"];

/// Samples all threads for `duration`, and returns folded stacks.
pub(super) fn sample(duration: Duration) -> Result<String, String> {
    let profiler = ProfilerGuardBuilder::default().frequency(FREQUENCY).blocklist(&UNSAFE_TO_UNWIND);
    let profiler = profiler.build().map_err(|error| error.to_string())?;
    std::thread::sleep(duration);
    let report = profiler.report().build().map_err(|error| error.to_string())?;
    let mut stacks = BTreeMap::<String, isize>::new();
    for (frames, count) in &report.data {
        *stacks.entry(folded(frames)).or_default() += count;
    }
    Ok(stacks.iter().map(|(stack, count)| format!("{stack} {count}\n")).collect())
}

/// The thread and its functions, outermost first.
fn folded(frames: &Frames) -> String {
    // The name of an array type contains the separator.
    let functions = frames.frames.iter().flatten().rev().map(|symbol| symbol.name().replace(';', ","));
    [frames.thread_name_or_id()].into_iter().chain(functions).collect::<Vec<_>>().join(";")
}

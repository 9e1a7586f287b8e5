//! Lets `microclusterd` run under a low address-space limit (`ulimit -v`).

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use microcluster_db::internal::support::malloc_arenas;

/// Prevents a loop, because glibc removes its own variables from the environment of a binary with file capabilities.
const MARKER: &str = "REEXECUTED_BY_MICROCLUSTERD";

/// Executes this binary again with few allocator arenas, if they could exhaust the address space. The process keeps its
/// ID and its open files. Call this before anything that must not happen twice.
pub(super) fn limit_arenas() {
    if malloc_arenas::rejection().is_none() || env::var_os(MARKER).is_some() {
        return;
    }
    let (mut arguments, (name, value)) = (env::args_os(), malloc_arenas::LIMITED);
    let (Ok(binary), Some(program)) = (env::current_exe(), arguments.next()) else { return };
    // If this fails, the daemon reports the limit when it starts.
    drop(Command::new(binary).arg0(program).args(arguments).env(name, value).env(MARKER, "1").exec());
}

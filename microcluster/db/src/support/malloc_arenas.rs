//! Detects an address-space limit (`ulimit -v`) that glibc's allocator can exhaust by itself.
//!
//! glibc gives each thread an arena, up to eight per CPU core, and reserves 64 MiB of address space for each. Under a
//! low limit, a daemon that uses little memory then cannot allocate or start a thread. glibc reads the maximum number
//! of arenas from the environment, and only when the process starts.

use std::env;

use rustix::process::{Resource, getrlimit};

/// The environment variable and the value that keep the arenas within any limit that suffices for a daemon.
pub const LIMITED: (&str, &str) = ("MALLOC_ARENA_MAX", "2");
/// With this much address space, the arenas of 64 threads leave half of it.
const AMPLE_BYTES: u64 = 8 << 30;

/// Why the arenas may exhaust this process's address space, and how to prevent it. `None` if they cannot.
pub fn rejection() -> Option<String> {
    let has_large_arenas = cfg!(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64"));
    let limit_bytes = getrlimit(Resource::As).current.filter(|_| has_large_arenas)?;
    rejection_with(limit_bytes, |name| env::var(name).unwrap_or_default())
}

fn rejection_with(limit_bytes: u64, variable: impl Fn(&str) -> String) -> Option<String> {
    let (name, value) = LIMITED;
    let is_chosen = !variable(name).is_empty() || variable("GLIBC_TUNABLES").contains("glibc.malloc.arena_max=");
    (limit_bytes < AMPLE_BYTES && !is_chosen).then(|| {
        format!(
            "the address space is limited to {} MiB (ulimit -v, LimitAS), and glibc reserves 64 MiB of it for each \
             thread, so the daemon can crash; start it with {name}={value} in its environment, or limit its memory \
             with a cgroup instead",
            limit_bytes >> 20
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_low_limit_needs_a_maximum_number_of_arenas() {
        let with = |limit_bytes: u64, set: &str, value: &str| {
            rejection_with(limit_bytes, |name| if name == set { value.to_owned() } else { String::new() })
        };
        let message = with(1 << 30, "MALLOC_ARENA_MAX", "").unwrap();
        assert!(message.contains("1024 MiB") && message.contains("MALLOC_ARENA_MAX=2"), "{message}");
        assert!(with(1 << 30, "GLIBC_TUNABLES", "glibc.malloc.check=1").is_some());
        assert_eq!(with(1 << 30, "GLIBC_TUNABLES", "glibc.malloc.check=1:glibc.malloc.arena_max=4"), None);
        assert_eq!(with(1 << 30, "MALLOC_ARENA_MAX", "1"), None);
        assert_eq!(with(8 << 30, "MALLOC_ARENA_MAX", ""), None);
    }
}

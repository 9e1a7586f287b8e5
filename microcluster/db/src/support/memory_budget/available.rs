//! How much memory this process may use.

use std::fs;
use std::path::Path;

use rustix::process::{Resource, getrlimit};

/// The lowest of the machine's memory, the limits of the process's cgroups, and its resource limits.
pub(super) fn bytes() -> usize {
    let machine = rustix::system::sysinfo();
    let physical = (machine.totalram as u64).saturating_mul(machine.mem_unit.into());
    let rlimits = [Resource::As, Resource::Data].into_iter().filter_map(|resource| getrlimit(resource).current);
    // Without the file, the process is in no cgroup that it can see.
    let cgroups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let lowest = rlimits.chain(cgroup_limit(&cgroups, Path::new("/sys/fs/cgroup"))).fold(physical, u64::min);
    usize::try_from(lowest).unwrap_or(usize::MAX)
}

/// The lowest memory limit of the `cgroups` and their ancestors, in version 1 or 2. A container may see only its own
/// cgroup, mounted at the `root`, and then has no files at the full path.
fn cgroup_limit(cgroups: &str, root: &Path) -> Option<u64> {
    let limit_of = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (mount, file) = match controllers {
            "" => (root.to_owned(), "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => (root.join("memory"), "memory.limit_in_bytes"),
            _ => return None,
        };
        // A cgroup without a limit has no file, or the word `max`.
        let limit = |cgroup: &Path| fs::read_to_string(mount.join(cgroup).join(file)).ok()?.trim().parse::<u64>().ok();
        Path::new(path.trim_start_matches('/')).ancestors().filter_map(limit).min()
    };
    cgroups.lines().filter_map(limit_of).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_ancestors_applies() {
        let root = tempfile::tempdir().unwrap();
        for (file, limit) in [
            ("memory.max", "900\n"),
            ("slice/memory.max", "500\n"),
            ("slice/service/memory.max", "max\n"),
            ("memory/pod/memory.limit_in_bytes", "300\n"),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, limit).unwrap();
        }
        let limit = |cgroups| cgroup_limit(cgroups, root.path());
        assert_eq!(limit("0::/slice/service\n"), Some(500));
        assert_eq!(limit("0::/hidden/from/the/container\n"), Some(900));
        assert_eq!(limit("5:cpu,cpuacct:/slice\n4:memory:/pod\n"), Some(300));
        assert_eq!(limit("4:memory:/\n"), None);
    }
}

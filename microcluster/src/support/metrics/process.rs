//! Process metrics, with the standard Prometheus names.

use std::fs;
use std::sync::LazyLock;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

use super::{Metrics, number, seconds};

/// Computed once, because alerts treat every change of the start time as a restart.
static BOOT_TIME_SECONDS: LazyLock<Option<u64>> = LazyLock::new(boot_time_seconds);

/// Adds what the system tells of this process. Elsewhere than on Linux that is the CPU time alone.
pub(crate) fn measure(into: &Metrics) {
    let used = clock_gettime(ClockId::ProcessCPUTime);
    let used = std::time::Duration::new(used.tv_sec.cast_unsigned(), u32::try_from(used.tv_nsec).unwrap_or(0));
    into.counter("process_cpu_seconds_total", "CPU time used by the daemon, in seconds").add(seconds(used));
    if let Some(limit) = getrlimit(Resource::Nofile).current {
        into.gauge("process_max_fds", "Maximum number of open file descriptors").set(number(limit));
    }
    if let Ok(open) = fs::read_dir("/proc/self/fd") {
        // Without the one that reads the folder.
        let count = open.count().saturating_sub(1) as u64;
        into.gauge("process_open_fds", "Number of open file descriptors").set(number(count));
    }
    let Ok(stat) = fs::read_to_string("/proc/self/stat") else { return };
    let Some(Stat { threads, started_ticks, virtual_bytes, resident_pages }) = Stat::parse(&stat) else { return };
    into.gauge("process_threads", "Number of OS threads").set(number(threads));
    into.gauge("process_virtual_memory_bytes", "Virtual memory size in bytes").set(number(virtual_bytes));
    let resident = resident_pages * page_size() as u64;
    into.gauge("process_resident_memory_bytes", "Resident memory size (RSS) in bytes").set(number(resident));
    if let Some(since_boot) = *BOOT_TIME_SECONDS {
        let started = since_boot + started_ticks / clock_ticks_per_second().max(1);
        into.gauge("process_start_time_seconds", "Start time of the daemon, as Unix time in seconds")
            .set(number(started));
    }
}

/// The resident memory of this process, if the system tells it.
pub(crate) fn resident_bytes() -> Option<u64> {
    Some(Stat::parse(&fs::read_to_string("/proc/self/stat").ok()?)?.resident_pages * page_size() as u64)
}

/// When the machine was booted, in seconds since 1970.
fn boot_time_seconds() -> Option<u64> {
    let up = u64::try_from(clock_gettime(ClockId::Boottime).tv_sec).ok()?;
    SystemTime::now().duration_since(UNIX_EPOCH).ok()?.as_secs().checked_sub(up)
}

/// Parts of `/proc/self/stat`.
#[derive(Debug, PartialEq, Eq)]
struct Stat {
    threads: u64,
    /// Since the boot.
    started_ticks: u64,
    virtual_bytes: u64,
    resident_pages: u64,
}

impl Stat {
    fn parse(text: &str) -> Option<Stat> {
        // The name of the program, in parentheses, may have spaces and parentheses. The field after it is the third.
        let fields: Vec<&str> = text.rsplit_once(')')?.1.split_whitespace().collect();
        let field = |number: usize| fields.get(number - 3)?.parse().ok();
        Some(Stat {
            threads: field(20)?,
            started_ticks: field(22)?,
            virtual_bytes: field(23)?,
            resident_pages: field(24)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_with_an_odd_name_is_read() {
        let text = "7 (a) b) S 1 7 7 0 -1 4194560 1 0 0 0 5 6 0 0 20 0 9 0 4711 1000448 250 18446744073709551615 1";
        let expected = Stat { threads: 9, started_ticks: 4711, virtual_bytes: 1_000_448, resident_pages: 250 };
        assert_eq!(Stat::parse(text), Some(expected));
        assert_eq!(Stat::parse("7 (a) S 1"), None);
    }

    /// The samples span a second, in which the wall clock and the boot clock each pass a whole second.
    #[cfg(target_os = "linux")]
    #[test]
    fn the_start_time_is_constant() {
        let sample = |_| {
            std::thread::sleep(std::time::Duration::from_millis(20));
            let metrics = Metrics::default();
            measure(&metrics);
            let text = Metrics::text(&[&metrics]).unwrap();
            text.lines().find(|line| line.starts_with("process_start_time_seconds ")).unwrap().to_owned()
        };
        let values: std::collections::BTreeSet<String> = (0..50).map(sample).collect();
        assert_eq!(values.len(), 1, "{values:?}");
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn the_process_measures_itself() {
        let metrics = Metrics::default();
        measure(&metrics);
        let text = Metrics::text(&[&metrics]).unwrap();
        let value = |name: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            line.unwrap_or_else(|| panic!("{name} is missing in {text}")).parse::<f64>().unwrap()
        };
        assert!(value("process_resident_memory_bytes") > 1e6);
        assert!(value("process_open_fds") >= 3.0 && value("process_threads") >= 2.0);
        let age =
            SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64() - value("process_start_time_seconds");
        assert!((-2.0..3600.0).contains(&age), "the process is {age} s old");
    }
}

//! The processes of other systems, the commands that a benchmark runs, and the resources that any process uses.

use std::fs::File;
use std::io::{Read, Seek};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use cluster_tests::Daemon;

use crate::STEP_TIMEOUT;

/// Is killed when dropped. Prints the end of its log if the benchmark has failed.
pub struct Process {
    command: Command,
    child: Child,
    log: File,
}

impl Process {
    pub fn spawn(mut command: Command) -> Process {
        let log = tempfile::tempfile().unwrap();
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log.try_clone().unwrap());
        let child = command.spawn().unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
        Process { command, child, log }
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    pub fn kill(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).ok();
    }

    pub fn start_again(&mut self) {
        self.child = self.command.spawn().unwrap();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        let mut log = String::new();
        if std::thread::panicking() && self.log.rewind().and_then(|()| self.log.read_to_string(&mut log)).is_ok() {
            log.lines().skip(log.lines().count().saturating_sub(10)).for_each(|line| eprintln!("{line}"));
        }
    }
}

/// The `microctl` next to the daemon `program`, pointed at a member.
pub fn microctl_of(program: &Path, member: &Daemon) -> tokio::process::Command {
    let mut command = tokio::process::Command::new(program.with_file_name("microctl"));
    command.arg("--state-dir").arg(member.dir());
    command
}

/// Runs a command, which must succeed, and returns its output.
pub async fn run(command: &mut tokio::process::Command) -> String {
    run_in(None, command).await
}

pub async fn run_in(cgroup: Option<&Path>, command: &mut tokio::process::Command) -> String {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let process = command.spawn().unwrap_or_else(|error| panic!("cannot start {:?}: {error}", command.as_std()));
    move_to(cgroup, process.id().unwrap());
    let output =
        tokio::time::timeout(STEP_TIMEOUT, process.wait_with_output()).await.expect("a command hangs").unwrap();
    assert!(output.status.success(), "{:?}: {output:?}", command.as_std());
    String::from_utf8(output.stdout).unwrap()
}

pub fn cpu_seconds(process: u32) -> f64 {
    // The fields utime and stime.
    (number(process, "stat", 13) + number(process, "stat", 14)) / rustix::param::clock_ticks_per_second() as f64
}

/// What the device of the temporary directory has received from all processes; NaN without a block device.
/// `/proc/PID/io` would count a whole folio for each small write.
pub fn device_mib() -> f64 {
    let device = std::env::temp_dir().metadata().unwrap().dev();
    let path = format!("/sys/dev/block/{}:{}/stat", rustix::fs::major(device), rustix::fs::minor(device));
    let sectors = std::fs::read_to_string(path).ok().and_then(|text| text.split_whitespace().nth(6)?.parse().ok());
    sectors.unwrap_or(f64::NAN) * 512.0 / f64::from(1 << 20)
}

pub fn move_to(cgroup: Option<&Path>, process: u32) {
    if let Some(file) = cgroup.map(|cgroup| cgroup.join("cgroup.procs")) {
        assert!(file.exists(), "--cgroup names no cgroup: {} is missing", file.display());
        std::fs::write(file, process.to_string()).expect("cannot move a process into the cgroup");
    }
}

pub fn resident_mib(process: u32) -> f64 {
    number(process, "statm", 1) * rustix::param::page_size() as f64 / f64::from(1 << 20)
}

/// The resident memory that no file backs.
pub fn anonymous_mib(process: u32) -> f64 {
    resident_mib(process) * (1.0 - number(process, "statm", 2) / number(process, "statm", 1))
}

fn number(process: u32, file: &str, field: usize) -> f64 {
    let text = std::fs::read_to_string(format!("/proc/{process}/{file}")).unwrap();
    text.split_whitespace().nth(field).unwrap().parse().unwrap()
}

//! Child processes that exit with their parent, even if the parent is killed.
//!
//! A supervisor, `minik8s-node keep PROGRAM`, runs between the two and holds a pipe from the parent.

use std::ffi::OsString;
use std::io::{self, Read as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command as StdCommand, ExitCode, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, ChildStdin, Command};

/// The exit code when the program cannot be started, as in a shell.
const CANNOT_START: u8 = 127;

/// A process with its keeper. Dropping it kills the process, and those that it has started.
#[derive(Debug)]
pub(crate) struct Process {
    keeper: Child,
    /// The keeper waits for the end of this pipe.
    pipe: ChildStdin,
}

impl Process {
    /// Returns a supervised command. Add its arguments, and pass it to `Process::start`.
    pub fn command(node_program: &Path, program: impl Into<OsString>) -> Command {
        let mut command = Command::new(node_program);
        // Ctrl-C is for the program that started it.
        command.arg("keep").arg("--").arg(program.into()).stdin(Stdio::piped()).process_group(0);
        command
    }

    /// Starts the command.
    pub fn start(command: &mut Command) -> io::Result<Process> {
        let mut keeper = command.spawn()?;
        let pipe = keeper.stdin.take().ok_or_else(|| io::Error::other("the process has no pipe"))?;
        Ok(Process { keeper, pipe })
    }

    /// The process ID of the supervisor.
    pub fn id(&self) -> Option<u32> {
        self.keeper.id()
    }

    /// The exit status, or `None` while the process is running.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.keeper.try_wait().ok().flatten()
    }

    /// Waits for the process to exit.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.keeper.wait().await
    }

    /// Asks the process to terminate, and kills it after `patience`.
    pub async fn stop(mut self, patience: Duration) {
        // The write fails only if the process has just ended.
        let _ = self.pipe.write_all(b"\n").await;
        let _ = tokio::time::timeout(patience, self.keeper.wait()).await;
    }

    /// Kills the process, and waits for it to exit.
    pub async fn kill(self) {
        let Process { mut keeper, pipe } = self;
        drop(pipe);
        let _ = keeper.wait().await;
    }
}

/// The supervisor: runs a command, asks it to terminate when a byte arrives on standard input, and kills it when
/// standard input closes.
pub fn keep(command: &[OsString]) -> ExitCode {
    let [program, arguments @ ..] = command else { return ExitCode::from(CANNOT_START) };
    let started = StdCommand::new(program).args(arguments).stdin(Stdio::null()).process_group(0).spawn();
    let mut child = match started {
        Ok(child) => child,
        Err(error) => {
            eprintln!("cannot start {}: {error}", program.display());
            return ExitCode::from(CANNOT_START);
        }
    };
    let group = Pid::from_child(&child);
    // No owner joins this thread, because it ends with the process.
    std::thread::spawn(move || {
        let mut stdin = io::stdin().lock();
        while let Ok(1) = stdin.read(&mut [0]) {
            let _ = kill_process_group(group, Signal::TERM);
        }
        let _ = kill_process_group(group, Signal::KILL);
    });
    let ended = child.wait();
    // Kills the processes that the program has started and left.
    let _ = kill_process_group(group, Signal::KILL);
    let code = ended.ok().and_then(|status| status.code());
    ExitCode::from(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(128 + 9))
}

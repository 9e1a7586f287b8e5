//! Runs `microctl` as an operator would.

use std::process::Stdio;

use microcluster::diagnosis::{self, Survey};
use microcluster_client::{Client, Timestamp};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

use crate::binaries::binary;
use crate::{DEADLINE, Daemon, eventually};

/// The result of a program that has ended.
#[derive(Debug)]
pub struct Finished {
    /// The exit code; `None` when a signal ended the program.
    pub code: Option<i32>,
    /// Its standard output.
    pub stdout: String,
    /// Its standard error.
    pub stderr: String,
}

impl Finished {
    /// The standard output of a program that succeeded.
    ///
    /// # Panics
    /// When the program failed.
    #[allow(clippy::must_use_candidate)]
    pub fn done(self) -> String {
        assert_eq!(self.code, Some(0), "{self:?}");
        self.stdout
    }

    /// The one line on standard error of a command that failed.
    ///
    /// # Panics
    /// Unless the program ended with code 1, printed one line on standard error, and nothing on standard output.
    #[must_use]
    pub fn failed(self) -> String {
        assert_eq!(self.code, Some(1), "{self:?}");
        assert_eq!(self.stdout, "", "{self:?}");
        let line = self.stderr.strip_prefix("Error: ").unwrap_or_else(|| panic!("{self:?}"));
        assert_eq!(line.lines().count(), 1, "{line}");
        line.trim_end().to_owned()
    }

    /// The warnings and the error of a command that failed.
    ///
    /// # Panics
    /// Unless the program ended with code 1, and printed nothing on standard output.
    #[must_use]
    pub fn failed_after_warnings(self) -> String {
        assert_eq!((self.code, self.stdout.as_str()), (Some(1), ""), "{self:?}");
        self.stderr
    }
}

/// The command `microctl` without a daemon to talk to.
#[must_use]
pub fn microctl_command() -> Command {
    let mut command = Command::new(binary("microctl"));
    command.env_remove("MICROCLUSTER_STATE_DIR").stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// Runs `microctl` for a daemon and waits until it has ended.
pub async fn microctl(daemon: &Daemon, arguments: &[&str]) -> Finished {
    microctl_with(daemon, arguments, "").await
}

/// Waits until `microctl status` prints this text, and returns its whole output.
pub async fn status_says(daemon: &Daemon, text: &str) -> String {
    eventually(&format!("the status of {} says: {text}", daemon.name()), async || {
        let status = microctl(daemon, &["status"]).await;
        if status.stdout.contains(text) { Ok(status.stdout) } else { Err(format!("{status:?}")) }
    })
    .await
}

/// Waits until the diagnosis that `status` prints has a problem of this [kind](diagnosis::Problem::kind).
pub async fn status_finds(client: &Client, kind: &str) {
    eventually(&format!("the status has a problem of the kind {kind}"), async || {
        let report = client.daemon_status().await.map_err(|error| error.to_string())?;
        let problems = diagnosis::of(&Survey::take(client, report).await, Timestamp::now());
        if problems.iter().any(|problem| problem.kind() == kind) { Ok(()) } else { Err(format!("{problems:?}")) }
    })
    .await;
}

/// Like [`microctl`], with this text on its standard input.
pub async fn microctl_with(daemon: &Daemon, arguments: &[&str], input: &str) -> Finished {
    let mut command = microctl_command();
    command.arg("--state-dir").arg(daemon.dir()).args(arguments);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut process = command.spawn().expect("microctl");
    let mut stdin = process.stdin.take().expect("standard input is a pipe");
    // Fails when the program ends without reading its input.
    stdin.write_all(input.as_bytes()).await.ok();
    drop(stdin);
    ended(process, &command).await
}

/// Runs a command of [`microctl_command`] and waits until it has ended.
pub async fn finished(command: &mut Command) -> Finished {
    ended(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("microctl"), command).await
}

/// Runs a line of bash on a terminal with 80 columns, where `microctl` manages this daemon, and answers with yes.
/// `stdout` has everything that the terminal shows.
pub async fn on_terminal(daemon: &Daemon, line: &str) -> Finished {
    on_terminal_answering(daemon, line, "y").await
}

/// Like [`on_terminal`], with this answer to each question.
pub async fn on_terminal_answering(daemon: &Daemon, line: &str, answer: &str) -> Finished {
    // `script`, from util-linux, runs a command on a pseudo-terminal.
    let mut command = Command::new("script");
    let line = format!(r#"stty cols 80 rows 24; set -o pipefail; microctl() {{ "$MICROCTL" "$@"; }}; {line}"#);
    command.args(["-qec", &line, "/dev/null"]).env("SHELL", "/bin/bash").env("NO_COLOR", "1");
    command.env("MICROCTL", binary("microctl")).env("MICROCLUSTER_STATE_DIR", daemon.dir());
    let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().expect("script");
    let (mut keyboard, mut screen) = process.stdin.take().zip(process.stdout.take()).expect("pipes");
    let mut shown = Vec::new();
    let read = tokio::time::timeout(DEADLINE, async {
        while screen.read_buf(&mut shown).await.expect("the terminal's output") > 0 {
            if shown.ends_with(b"[y/N] ") {
                keyboard.write_all(format!("{answer}\n").as_bytes()).await.expect("the terminal's input");
            }
        }
    })
    .await;
    let stdout = String::from_utf8_lossy(&shown).replace("\r\n", "\n");
    assert!(read.is_ok(), "{line} does not end:\n{stdout}");
    Finished { stdout, ..ended(process, &command).await }
}

async fn ended(process: Child, command: &Command) -> Finished {
    let output = tokio::time::timeout(DEADLINE, process.wait_with_output()).await;
    let output = output.unwrap_or_else(|_| panic!("{command:?} does not end")).expect("microctl");
    Finished {
        code: output.status.code(),
        stdout: String::from_utf8(output.stdout).expect("text"),
        stderr: String::from_utf8(output.stderr).expect("text"),
    }
}

//! `microctl envtest`: a Kubernetes API server for operator tests.
//!
//! Without a command, it creates a directory with the user's `kubectl`, and with `kube-apiserver` and `etcd` wrappers
//! that call `microctl`. The servers exit with the test, even if it panics, and their state is discarded. Unsupported
//! flags produce a warning. The wrapper can switch off the built-in admission plugins, except `ServiceAccount`, which
//! runs only with the controllers.

mod assets;
mod etcd;
mod flags;
mod kube_apiserver;

use std::ffi::OsString;
use std::fs;
use std::os::unix::process::{ExitStatusExt as _, parent_id};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, ValueEnum};
use microcluster_apiserver::TestServer;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

use crate::cli::block_on;
use crate::cli::terminal::output::print;
use flags::Flags;

/// How often a server looks whether the test that started it still runs.
const PARENT_INTERVAL: Duration = Duration::from_millis(500);

/// The command `envtest`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Directory for the `kube-apiserver` and `etcd` wrapper scripts [default: under ~/.cache/microcluster]
    #[arg(long, value_name = "DIR", conflicts_with = "command")]
    dir: Option<PathBuf>,
    /// Also run garbage collection, finish namespace deletion and create default service accounts, as a full cluster
    /// does
    #[arg(long)]
    controllers: bool,
    /// Emulate this binary, with the flags after `--`
    #[arg(long, value_name = "PROGRAM", hide = true)]
    serve: Option<Program>,
    /// Command to run with KUBECONFIG pointing to a new server, which stops when the command exits
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Program {
    KubeApiserver,
    Etcd,
}

impl Arguments {
    pub fn main(self) -> ExitCode {
        let mut code = 0;
        let run = async {
            match (self.serve, self.command.split_first()) {
                (Some(_), _) if self.command.iter().any(|flag| flag == "--help") => print(flags::HELP),
                (Some(Program::Etcd), _) => etcd::serve(Flags::parse(&self.command)).await,
                (Some(Program::KubeApiserver), _) => {
                    kube_apiserver::serve(Flags::parse(&self.command), self.controllers).await
                }
                (None, Some((program, arguments))) => {
                    code = run_command(program, arguments, self.controllers).await?;
                    Ok(())
                }
                (None, None) => print(&format!("{}\n", assets::write(self.dir.clone(), self.controllers)?.display())),
            }
        };
        // The server computes on other threads than the one that waits here.
        let threads = || tokio::runtime::Builder::new_multi_thread().enable_all().build();
        let result =
            threads().context("cannot start the asynchronous runtime").and_then(|runtime| runtime.block_on(run));
        match result {
            Ok(()) => ExitCode::from(code),
            Err(error) => block_on(async { Err(error) }),
        }
    }
}

/// Runs a command next to a new server, and returns its exit code.
async fn run_command(program: &OsString, arguments: &[OsString], has_controllers: bool) -> anyhow::Result<u8> {
    let (mut terminated, _interrupted) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let server = TestServer::builder().controllers(has_controllers).start().await?;
    let kubeconfig = server.state().state_dir().join("kubeconfig");
    fs::write(&kubeconfig, server.kubeconfig()).with_context(|| format!("cannot write {}", kubeconfig.display()))?;
    let mut command = Command::new(program);
    // Clients prefer the cluster that they run in to a kubeconfig, and a test must not reach that one.
    command.args(arguments).env("KUBECONFIG", &kubeconfig).env_remove("KUBERNETES_SERVICE_HOST");
    let status = async {
        let mut child = command.spawn()?;
        loop {
            // The terminal sends an interrupt to the command itself.
            tokio::select! {
                status = child.wait() => return status,
                _ = terminated.recv() => {}
            }
            if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id as i32)) {
                kill_process(pid, Signal::TERM)?;
            }
        }
    };
    let status = status.await;
    server.stop().await;
    let status = status.with_context(|| format!("cannot run {}", program.display()))?;
    Ok(status.code().or(status.signal().map(|signal| 128 + signal)).unwrap_or(1) as u8)
}

/// Waits for a signal, or for the end of the test: a test that panics or times out does not stop its servers.
fn ended() -> anyhow::Result<impl Future<Output = ()>> {
    let (mut terminated, mut interrupted) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let parent = parent_id();
    Ok(async move {
        while parent_id() == parent {
            tokio::select! {
                _ = terminated.recv() => return,
                _ = interrupted.recv() => return,
                () = tokio::time::sleep(PARENT_INTERVAL) => {}
            }
        }
    })
}

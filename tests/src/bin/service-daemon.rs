//! A test application whose work outlasts a stop signal: a request that runs a program, and a blocking closure.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use microcluster::{Builder, Daemon, Endpoint, Error, Hooks, Resources, Response, Result, Server, State};
use microclusterd::daemon::{Options, parse};

/// Both kinds of work wait until the test creates this file in the state directory.
const RELEASE: &str = "release";

/// An application for tests of service managers
#[derive(Debug, Parser)]
struct ServiceDaemon {
    /// Directory for this member's state
    #[arg(long)]
    state_dir: PathBuf,
    /// Keep a main loop of its own, and ignore the other options
    #[arg(long)]
    embedded: bool,
    /// With --embedded, do not ask the daemon to notify systemd
    #[arg(long)]
    no_notifications: bool,
    /// Do not finish the start, and create the files `started` and `flushed` in the state directory
    #[arg(long)]
    stall_start: bool,
    #[command(flatten)]
    options: Options,
}

fn main() -> ExitCode {
    let ServiceDaemon { state_dir, embedded, no_notifications, stall_start, options } = parse();
    if stall_start {
        return options.run(state_dir, |builder| builder.hooks(Flush).hooks(Stall));
    }
    if !embedded {
        return options.run(state_dir, application);
    }
    let serve = async {
        let builder = application(Daemon::builder(state_dir)).shutdown_delay(Duration::from_millis(100));
        let builder = if no_notifications { builder } else { builder.notify_systemd() };
        let daemon = builder.start_ready().await.ok()?;
        daemon.wait().await.ok()
    };
    let served = tokio::runtime::Runtime::new().ok().and_then(|runtime| runtime.block_on(serve));
    served.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn application(builder: Builder) -> Builder {
    let routes = Resources::at("1.0")
        .endpoint(Endpoint::new("program").post(program_run))
        .endpoint(Endpoint::new("closure").post(closure_start));
    builder.drain_timeout(Duration::from_mins(1)).server("service", Server::core_api().serve_unix().resources(routes))
}

struct Flush;

impl Hooks for Flush {
    async fn post_stop(&self, state: &State) -> Result<()> {
        tokio::time::sleep(Duration::from_millis(100)).await;
        Ok(std::fs::write(state.state_dir().join("flushed"), "")?)
    }
}

struct Stall;

impl Hooks for Stall {
    async fn pre_start(&self, state: &State) -> Result<()> {
        std::fs::write(state.state_dir().join("started"), "")?;
        std::future::pending().await
    }
}

async fn program_run(state: State) -> Result<Response> {
    let mut program = tokio::process::Command::new("sh");
    program.args(["-c", r#"until [ -e "$0" ]; do sleep 0.1; done"#]).arg(state.state_dir().join(RELEASE));
    match program.kill_on_drop(true).status().await {
        Ok(status) if status.success() => Ok(Response::empty()),
        failed => Err(Error::internal(format!("the program has failed: {failed:?}"))),
    }
}

async fn closure_start(state: State) -> Result<Response> {
    let (release, (started, has_started)) = (state.state_dir().join(RELEASE), tokio::sync::oneshot::channel::<()>());
    tokio::task::spawn_blocking(move || {
        drop(started);
        while std::fs::remove_file(&release).is_err() {
            std::thread::sleep(Duration::from_millis(20));
        }
    });
    has_started.await.ok();
    Ok(Response::empty())
}

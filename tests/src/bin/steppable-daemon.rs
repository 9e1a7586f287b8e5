//! `microclusterd` with extra options for tests. It is built with the `test-util` feature, so that tests can suspend it
//! at a named step.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use microcluster::{Access, Endpoint, Error, Resources, Response, Server, action};
use microclusterd::daemon::Options;

/// `microclusterd` for tests
#[derive(Debug, Parser)]
struct SteppableDaemon {
    /// Directory that holds everything of this member
    #[arg(long)]
    state_dir: PathBuf,
    /// Time that a joiner has after its admission to ask for confirmation, in milliseconds
    #[arg(long)]
    pending_timeout_ms: Option<u64>,
    /// Lengthens the time after which an unresponsive member counts as down, in milliseconds
    #[arg(long, default_value_t = 0)]
    extra_response_time_ms: u64,
    /// Adds the server metrics.internal, which listens on this address
    #[arg(long, value_name = "IP:PORT")]
    metrics_listen: Option<String>,
    /// Reports this SQLite version to the cluster, as SQLite numbers them
    #[arg(long, value_name = "NUMBER")]
    sqlite_version: Option<u64>,
    /// The product's statements store the same rows with each SQLite since this one
    #[arg(long, value_name = "NUMBER")]
    serves_sqlite_since: Option<u64>,
    /// Is this release of a product for notes
    #[arg(long, value_name = "NUMBER")]
    release: Option<usize>,
    /// Adds a health check that fails while the state directory has a file named `failing`
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    options: Options,
}

fn main() -> ExitCode {
    let SteppableDaemon {
        state_dir,
        pending_timeout_ms,
        extra_response_time_ms,
        metrics_listen,
        sqlite_version,
        serves_sqlite_since,
        release,
        check,
        options,
    } = SteppableDaemon::parse();
    options.run(state_dir, |mut builder| {
        if let Some(timeout) = pending_timeout_ms {
            builder = builder.pending_timeout(Duration::from_millis(timeout));
        }
        if let Some(number) = sqlite_version {
            builder = builder.sqlite_version(number);
        }
        if let Some(number) = serves_sqlite_since {
            let part = |unit: u64| u8::try_from(number / unit % 1_000).unwrap_or(u8::MAX);
            builder = builder.serves_sqlite_since_version(part(1_000_000), part(1_000), part(1));
        }
        if let Some(release) = release {
            builder = cluster_tests::notes::describe(builder, release);
        }
        if check {
            builder = builder.check("file", async |state| match state.state_dir().join("failing").exists() {
                true => Err(Error::unavailable("the file `failing` exists")),
                false => Ok(()),
            });
        }
        if let Some(address) = metrics_listen {
            let metrics = Endpoint::new("metrics").get(action(metrics_show).access(Access::Open));
            let server = Server::listen(address).resources(Resources::at("").endpoint(metrics));
            builder = builder.server("metrics.internal", server);
        }
        builder.extra_response_time(Duration::from_millis(extra_response_time_ms))
    })
}

async fn metrics_show() -> Response {
    Response::raw("up 1\n")
}

//! A test application that records in its tables what its job and its handler for absent agents do.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use microcluster::{Endpoint, Path, Resources, Response, Result, Server, State};
use microclusterd::daemon::Options;

const SCHEMA: [&str; 1] = ["CREATE TABLE steps (run INTEGER NOT NULL, step INTEGER NOT NULL) STRICT;
                            CREATE TABLE absences (agent TEXT NOT NULL) STRICT"];
/// The pause between two steps of the job.
const PAUSE: Duration = Duration::from_millis(50);

/// A product for tests of jobs and presence
#[derive(Debug, Parser)]
struct WitnessDaemon {
    /// Directory that holds everything of this member
    #[arg(long)]
    state_dir: PathBuf,
    #[command(flatten)]
    options: Options,
}

fn main() -> ExitCode {
    let WitnessDaemon { state_dir, options } = WitnessDaemon::parse();
    let beats = Resources::at("1.0").endpoint(Endpoint::new("agents/{agent}/{period_ms}").post(agent_beat));
    options.run(state_dir, |builder| {
        builder
            .schema(SCHEMA)
            .leader_task("count", count)
            .on_absent("agents", agent_absent)
            .server("witness", Server::core_api().serve_unix().resources(beats))
    })
}

/// Writes numbered steps. Ignores its cancellation and all errors, so that only the cluster can stop its writes.
async fn count(state: State) -> Result<()> {
    let (database, run) = (state.database()?, rand::random::<u32>());
    for step in 0..u32::MAX {
        let _ = database.execute("INSERT INTO steps VALUES (?1, ?2)", (run, step)).await;
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

async fn agent_beat(state: State, Path((agent, period_ms)): Path<(String, u64)>) -> Result<Response> {
    state.presence("agents").beat(&agent, Duration::from_millis(period_ms)).await?;
    Ok(Response::empty())
}

async fn agent_absent(state: State, agent: String) -> Result<()> {
    state.database()?.execute("INSERT INTO absences VALUES (?1)", (agent,)).await?;
    Ok(())
}

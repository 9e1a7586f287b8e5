//! `notesd STATE_DIR`: runs the daemon until it receives a termination signal.

use anyhow::Context;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    microcluster::log_to_stderr();
    let state_dir = std::env::args_os().nth(1).filter(|word| !word.as_encoded_bytes().starts_with(b"-"));
    let state_dir = state_dir.context("usage: notesd STATE_DIR")?;
    Ok(notes::daemon(state_dir.into()).run().await?)
}

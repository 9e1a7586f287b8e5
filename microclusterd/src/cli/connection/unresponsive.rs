//! Warns the user when a command is blocked because the daemon does not respond on its control socket.

use std::pin::pin;
use std::time::Duration;

use microcluster::App;

use crate::cli::Context;
use crate::cli::terminal::output::note;

/// How long a command waits without a word.
const QUIET_TIME: Duration = Duration::from_secs(5);
/// How long a daemon that works takes for its status, even on a busy machine.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs a command, and tells its user if the daemon on this machine is unresponsive meanwhile.
pub(crate) async fn noted<T>(context: &Context, command: impl Future<Output = T>) -> T {
    let mut command = pin!(command);
    tokio::select! {
        biased;
        done = &mut command => return done,
        () = warn_if_unresponsive(context) => {}
    }
    command.await
}

async fn warn_if_unresponsive(context: &Context) {
    let Some(dir) = context.local_dir() else { return };
    tokio::time::sleep(QUIET_TIME).await;
    if tokio::time::timeout(RESPONSE_TIMEOUT, App::new(dir).local_client().status()).await.is_err() {
        note(
            "The daemon is running but not responding on its control socket. Check its log: it may have run out of \
             file descriptors (LimitNOFILE). Still waiting …",
        );
    }
}

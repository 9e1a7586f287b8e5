//! Keeps a child process running, also without a quorum. Replace `sh service.sh` with your program.
//!
//! After a crash, the child restarts immediately. One that exits within a second restarts once per second.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use microcluster::db::Consistency;
use microcluster::{Builder, Error, Hooks, Result, State};
use tokio::fs;
use tokio::process::Command;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

const CONFIG: &str = "service.conf";
/// A child that has run for this long counts as working.
const WARM_UP: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
struct Service {
    /// The content of the configuration file. Without one, no child runs.
    wanted: watch::Sender<Option<String>>,
    /// The configuration of the child, once it works.
    working: watch::Sender<Option<String>>,
}

impl Hooks for Service {
    async fn pre_start(&self, state: &State) -> Result<()> {
        self.wanted.send_replace(if_present(fs::read_to_string(state.state_dir().join(CONFIG)).await)?);
        let supervisor = self.clone().supervise(state.state_dir().to_owned());
        tokio::spawn(state.cancellation().run_until_cancelled_owned(supervisor));
        Ok(())
    }

    async fn post_remove(&self, state: &State, _force: bool) -> Result<()> {
        // Only the member that has left has no name.
        if state.name().is_none() {
            self.wanted.send_replace(None);
            if_present(fs::remove_file(state.state_dir().join(CONFIG)).await)?;
        }
        Ok(())
    }
}

impl Service {
    /// Stores the configuration, and fails unless the child works with it.
    async fn configure(self, state: State) -> Result<()> {
        let sql = "SELECT name FROM hosts ORDER BY name";
        let text = state.database()?.query_as::<String>(Consistency::Local, sql, ()).await?.join("\n");
        if self.wanted.borrow().as_ref() != Some(&text) {
            let draft = state.state_dir().join("service.conf.new");
            fs::write(&draft, &text).await?;
            fs::File::open(&draft).await?.sync_all().await?;
            fs::rename(draft, state.state_dir().join(CONFIG)).await?;
            self.wanted.send_replace(Some(text.clone()));
        }
        let mut working = self.working.subscribe();
        let works = async { working.wait_for(|config| config.as_ref() == Some(&text)).await.is_ok() };
        match state.cancellation().run_until_cancelled(timeout(5 * WARM_UP, works)).await {
            Some(Ok(true)) => Ok(()),
            _ => Err(Error::unavailable("the service does not start; see the daemon's log")),
        }
    }

    async fn supervise(self, dir: PathBuf) {
        loop {
            let earliest_restart = Instant::now() + WARM_UP;
            let result = self.run_child(&dir).await;
            self.working.send_replace(None);
            if let Err(error) = result {
                tracing::warn!(%error, "the service has failed");
                sleep_until(earliest_restart).await;
            }
        }
    }

    /// Returns when the child exits, or the configuration changes.
    async fn run_child(&self, dir: &Path) -> io::Result<()> {
        let mut wanted = self.wanted.subscribe();
        let config = wanted.borrow_and_update().clone();
        if config.is_none() {
            return wanted.changed().await.map_err(io::Error::other);
        }
        let mut child = Command::new("sh").arg("service.sh").current_dir(dir).kill_on_drop(true).spawn()?;
        let warm_up = async {
            sleep(WARM_UP).await;
            self.working.send_replace(config);
            std::future::pending().await
        };
        tokio::select! {
            status = child.wait() => Err(io::Error::other(status?.to_string())),
            _ = wanted.changed() => child.kill().await,
            never = warm_up => never,
        }
    }
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    result.map(Some).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(None) } else { Err(error) })
}

/// The application's schema has a table `hosts`.
pub fn application(builder: Builder) -> Builder {
    let service = Service::default();
    let builder = builder.hooks(service.clone());
    builder.member_job("service", ["hosts"], Duration::from_secs(10), move |state| service.clone().configure(state))
}

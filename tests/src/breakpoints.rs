//! Suspends a daemon right after a step of a bootstrap, join or removal, so that a test can kill it at that point.

use std::fs;
use std::io;
use std::pin::pin;
use std::time::Duration;

use crate::{Daemon, eventually};

/// The test writes the name of a step into the first file. The daemon renames it to the second when
/// it has done the step.
const HOLD: &str = "hold-at";
const HELD: &str = "held-at";
/// How long a daemon may take to reach the step after the work has ended.
const HELD_DELAY_MAX: Duration = Duration::from_secs(5);

/// These work for daemons from [`Daemon::steppable`].
impl Daemon {
    /// Suspends the daemon the next time it has done this step.
    pub fn hold_at(&self, step: &str) {
        self.outages.begin_lasting_faults();
        // The rename is atomic, so the daemon never reads half a name.
        let new = self.dir().join("hold-at.new");
        fs::write(&new, step).and_then(|()| fs::rename(&new, self.dir().join(HOLD))).expect("the step");
    }

    /// Whether the daemon is suspended at its step, with its whole process.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.is_running() && self.dir().join(HELD).exists() && self.is_stopped()
    }

    /// Resumes a daemon that is suspended at a step, and removes the hold of any other. A killed
    /// daemon loses its hold too.
    pub fn release(&self) {
        for file in [HOLD, HELD] {
            match fs::remove_file(self.dir().join(file)) {
                Err(e) if e.kind() != io::ErrorKind::NotFound => panic!("{file}: {e}"),
                _ => {}
            }
        }
        if self.is_running() && self.is_stopped() {
            self.resume();
        }
    }

    /// Whether the process is suspended.
    fn is_stopped(&self) -> bool {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.process_id())).unwrap_or_default();
        // The state follows the name, which is in parentheses and may be anything.
        stat.rsplit_once(')').is_some_and(|(_, rest)| rest.trim_start().starts_with('T'))
    }
}

/// Runs `work` until one of the daemons is suspended at the step. Returns its index, and the result
/// of `work` if that has ended first; `None` when `work` ended and no daemon did the step. The
/// other daemons keep their holds: see [`Daemon::release`].
///
/// # Panics
/// When neither happens before the deadline.
pub async fn until_held<T>(
    daemons: &[&Daemon],
    step: &str,
    work: impl Future<Output = T>,
) -> Option<(usize, Option<T>)> {
    daemons.iter().for_each(|daemon| daemon.hold_at(step));
    let what = format!("a daemon is suspended at the step {step:?}");
    let held = eventually(&what, async || daemons.iter().position(|daemon| daemon.is_held()).ok_or("no daemon is"));
    let (mut held, mut work) = (pin!(held), pin!(work));
    tokio::select! {
        index = &mut held => Some((index, None)),
        done = &mut work => {
            let index = tokio::time::timeout(HELD_DELAY_MAX, held).await.ok()?;
            Some((index, Some(done)))
        }
    }
}

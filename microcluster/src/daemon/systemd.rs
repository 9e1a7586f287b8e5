//! Notifies systemd when the daemon is ready and when it is stopping, and feeds its watchdog. See `sd_notify(3)`.
//! Does nothing without systemd.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use std::{env, io};

use crate::state::{Need, State};

/// How many notifications are sent within the watchdog's timeout, so that some may be late or lost.
const NOTIFICATIONS_PER_TIMEOUT: u32 = 4;

/// Turns the watchdog off when the daemon's threads stop, because the process may still have work of its own.
struct Armed;

/// Reports the readiness, after the first attempt of an unattended bootstrap if there is one.
pub(super) fn ready(state: &State) {
    if let Some(timeout) = watchdog_timeout() {
        // The runtime owns this task, and cancels it when it shuts down.
        state.runtimes().control.spawn(feed_watchdog(state.clone(), timeout, Armed));
    }
    if state.check(Need::BootstrapAttempt).is_ok() {
        return tell("READY=1");
    }
    let (state, app) = (state.clone(), state.runtimes().app);
    // The daemon's stop cancels this task.
    app.spawn(state.stopping().clone().run_until_cancelled_owned(async move {
        state.wait_for(Need::BootstrapAttempt).await;
        tell("READY=1");
    }));
}

pub(super) fn stopping() {
    tell("STOPPING=1");
}

/// The unit's `WatchdogSec=`, unless this process has only inherited the variable.
fn watchdog_timeout() -> Option<Duration> {
    let is_watched = env::var("WATCHDOG_PID").map_or(true, |id| id.parse() == Ok(std::process::id()));
    let timeout = Duration::from_micros(env::var("WATCHDOG_USEC").ok()?.parse().ok()?);
    (is_watched && !timeout.is_zero()).then_some(timeout)
}

/// Judges the process as `/livez` does. A restart would not bring back a quorum or a disk.
async fn feed_watchdog(state: State, timeout: Duration, _armed: Armed) {
    loop {
        if state.check_liveness().await.is_ok() {
            // This must not block the thread that it vouches for, so it neither waits for systemd nor logs.
            notify("WATCHDOG=1", false).ok();
        }
        tokio::time::sleep(timeout / NOTIFICATIONS_PER_TIMEOUT).await;
    }
}

impl Drop for Armed {
    fn drop(&mut self) {
        tell("WATCHDOG_USEC=0");
    }
}

fn tell(what: &str) {
    if let Err(e) = notify(what, true) {
        tracing::warn!(error = %e, what, "cannot notify systemd");
    }
}

/// Sends one datagram to a path, or to an abstract name that begins with `@`.
fn notify(what: &str, may_block: bool) -> io::Result<()> {
    let Ok(path) = env::var("NOTIFY_SOCKET") else { return Ok(()) };
    let address = match path.strip_prefix('@') {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(&path)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(!may_block)?;
    socket.send_to_addr(what.as_bytes(), &address).map(|_| ())
}

//! Signal handling. The application's stop signals start a graceful shutdown, and a second one exits
//! the process immediately. SIGHUP reloads the certificates.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::task::{Context, Poll};

use signal_hook::{SigId, flag, low_level};
use tokio::signal::unix::{self, SignalKind, signal};

/// The power failure signal. Init systems and containers send it at shutdown, possibly together with other signals.
const POWER: SignalKind = SignalKind::from_raw(rustix::process::Signal::POWER.as_raw());

/// What a signal asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Signal {
    /// Stop the daemon. Holds the signal's name.
    End(&'static str),
    Reload,
}

pub(super) struct Signals {
    ends: Vec<(SignalKind, unix::Signal)>,
    /// `None` if HUP stops the daemon, or if the application handles signals itself.
    hup: Option<unix::Signal>,
}

/// While this value exists, a second stop signal exits the process with code 1, even if the runtime hangs. That is
/// safe, because even a crash loses nothing.
pub(super) struct SecondSignal(Vec<SigId>);

/// The signals that stop the daemon unless the application chooses others.
pub(super) fn default_stop_signals() -> Vec<SignalKind> {
    vec![SignalKind::terminate(), SignalKind::interrupt(), SignalKind::quit(), POWER]
}

impl SecondSignal {
    /// `ends` have passed [`Signals::new`], which rejects signals that cannot be handled.
    pub fn new(ends: &[SignalKind]) -> io::Result<SecondSignal> {
        let is_second = Arc::new(AtomicBool::new(false));
        let mut handlers = SecondSignal(Vec::new());
        for signal in ends.iter().filter(|signal| **signal != POWER).map(SignalKind::as_raw_value) {
            // Register them in this order, so that the first signal finds the flag unset.
            handlers.0.push(flag::register_conditional_shutdown(signal, 1, Arc::clone(&is_second))?);
            handlers.0.push(flag::register(signal, Arc::clone(&is_second))?);
        }
        Ok(handlers)
    }
}

impl Drop for SecondSignal {
    fn drop(&mut self) {
        for id in self.0.drain(..) {
            low_level::unregister(id);
        }
    }
}

impl Signals {
    /// From now on these signals and HUP no longer terminate the process directly. Without `ends`, no signal is
    /// handled.
    pub fn new(ends: &[SignalKind]) -> io::Result<Signals> {
        let reloads = !ends.is_empty() && !ends.contains(&SignalKind::hangup());
        let hup = reloads.then(|| signal(SignalKind::hangup())).transpose()?;
        let ends = ends.iter().map(|kind| Ok((*kind, signal(*kind)?))).collect::<io::Result<_>>()?;
        Ok(Signals { ends, hup })
    }

    /// The next signal.
    pub async fn next(&mut self) -> Signal {
        std::future::poll_fn(|context| self.poll(context)).await
    }

    /// Waits for the next stop signal. Ignores HUP, because a starting daemon has nothing to reload.
    pub async fn next_end(&mut self) -> &'static str {
        loop {
            if let Signal::End(name) = self.next().await {
                return name;
            }
        }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Signal> {
        for (kind, signal) in &mut self.ends {
            if signal.poll_recv(context).is_ready() {
                return Poll::Ready(Signal::End(name(*kind)));
            }
        }
        match &mut self.hup {
            Some(hup) => hup.poll_recv(context).map(|_| Signal::Reload),
            None => Poll::Pending,
        }
    }
}

/// The name of a signal, for the log.
fn name(kind: SignalKind) -> &'static str {
    let names = [
        (SignalKind::terminate(), "TERM"),
        (SignalKind::interrupt(), "INT"),
        (SignalKind::quit(), "QUIT"),
        (POWER, "PWR"),
        (SignalKind::hangup(), "HUP"),
        (SignalKind::user_defined1(), "USR1"),
        (SignalKind::user_defined2(), "USR2"),
    ];
    names.into_iter().find(|(known, _)| *known == kind).map_or("another", |(_, name)| name)
}

//! Sleeps for less than a millisecond. tokio's own timers round such a time up to between 1 and 2 ms.

use std::io;
use std::time::Duration;

/// A timer of the kernel, which is created for the first sleep. It needs a runtime with I/O.
#[derive(Debug, Default)]
pub struct PreciseTimer(#[cfg(target_os = "linux")] Option<tokio::net::unix::pipe::Receiver>);

impl PreciseTimer {
    /// Without a timer of the kernel, for example for lack of file descriptors, the sleep is only less precise.
    pub async fn sleep(&mut self, time: Duration) {
        #[cfg(test)]
        if crate::tests::virtual_time::started().is_some() {
            return tokio::time::sleep(time).await;
        }
        if !time.is_zero() && self.sleep_precisely(time).await.is_err() {
            tokio::time::sleep(time).await;
        }
    }

    #[cfg(target_os = "linux")]
    async fn sleep_precisely(&mut self, time: Duration) -> io::Result<()> {
        use rustix::time::{
            Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
        };
        use tokio::io::AsyncReadExt;
        use tokio::net::unix::pipe::Receiver;

        let timer = match &mut self.0 {
            Some(timer) => timer,
            absent => {
                let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)?;
                // A timer is read like a pipe, and `AsyncFd` would need unsafe code.
                absent.insert(Receiver::from_owned_fd_unchecked(timer)?)
            }
        };
        let once =
            Itimerspec { it_interval: Timespec::default(), it_value: time.try_into().map_err(io::Error::other)? };
        // This also discards the expiry of a cancelled sleep.
        timerfd_settime(&*timer, TimerfdTimerFlags::empty(), &once)?;
        timer.read_u64().await.map(drop)
    }

    #[cfg(not(target_os = "linux"))]
    async fn sleep_precisely(&mut self, _: Duration) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_cancelled_sleep_does_not_shorten_the_next() {
        let (mut timer, time) = (PreciseTimer::default(), Duration::from_micros(500));
        timer.sleep(time).now_or_never();
        tokio::time::sleep(time * 4).await;
        let started = std::time::Instant::now();
        timer.sleep_precisely(time).await.unwrap();
        assert!(started.elapsed() >= time);
    }
}

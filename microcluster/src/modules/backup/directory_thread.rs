//! Runs all access to the backup directory on a thread that the process can leave behind.
//!
//! A network share can block a call indefinitely, and a runtime waits for its blocking threads when it is dropped. Work
//! without progress is reported but not cancelled, because the share may return. Only a stop of the member cancels it.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

/// How long work may make no progress until it is reported. The final sync of a large file counts as one step.
const STALL_MAX: Duration = Duration::from_mins(3);
/// How long a shutdown waits for cancelled work to remove its temporary file, and how often it checks.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
const STOP_INTERVAL: Duration = Duration::from_millis(10);

/// Knows the latest work for as long as it runs.
#[derive(Debug, Default)]
pub(super) struct DirectoryThread(Mutex<Weak<Work>>);

/// One access to the directory.
#[derive(Debug)]
pub(super) struct Work {
    /// Such as "writing a backup to".
    action: &'static str,
    dir: PathBuf,
    advanced_at: Mutex<Instant>,
    is_cancelled: AtomicBool,
}

/// Counts each write as progress, and fails once the work is cancelled.
pub(super) struct Watched<'a, W>(pub W, pub &'a Work);

struct CancelOnDrop(Arc<Work>);

impl DirectoryThread {
    /// Runs `access` on a new thread. Dropping the call cancels it at its next [`Watched`] write.
    pub async fn run<T: Send + 'static>(
        &self,
        action: &'static str,
        dir: &Path,
        access: impl FnOnce(&Work) -> T + Send + 'static,
    ) -> io::Result<T> {
        let (advanced_at, is_cancelled) = (Mutex::new(Instant::now()), AtomicBool::new(false));
        let work = Arc::new(Work { action, dir: dir.to_owned(), advanced_at, is_cancelled });
        *self.0.lock() = Arc::downgrade(&work);
        let _cancel = CancelOnDrop(work.clone());
        let ((done, result), runtime) = (oneshot::channel(), Handle::current());
        std::thread::Builder::new().name("backup".to_owned()).spawn(move || {
            let _entered = runtime.enter();
            done.send(access(&work)).ok();
        })?;
        result.await.map_err(|_| io::Error::other("the thread has panicked"))
    }

    /// Describes work that has made no progress for too long.
    pub fn stall(&self) -> Option<String> {
        let work = self.0.lock().upgrade()?;
        let (action, dir, stalled) = (work.action, work.dir.display(), work.advanced_at.lock().elapsed());
        let minutes = stalled.as_secs() / 60;
        (stalled >= STALL_MAX)
            .then(|| format!("{action} {dir} has made no progress for {minutes} minutes; check that disk or share"))
    }

    /// Waits briefly for cancelled work, and names it if it does not return.
    pub async fn stop(&self) {
        let (deadline, work) = (Instant::now() + STOP_TIMEOUT, self.0.lock().clone());
        while work.strong_count() > 0 && Instant::now() < deadline {
            sleep(STOP_INTERVAL).await;
        }
        if let Some(work) = work.upgrade() {
            let dir = work.dir.display();
            tracing::warn!("{} {dir} does not return; the shutdown continues without it", work.action);
        }
    }
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.is_cancelled.store(true, Ordering::Relaxed);
    }
}

impl<W: Write> Write for Watched<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.1.is_cancelled.load(Ordering::Relaxed) {
            return Err(io::Error::other("the member is stopping"));
        }
        let written = self.0.write(bytes)?;
        *self.1.advanced_at.lock() = Instant::now();
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn work_without_progress_is_reported_and_continues_until_it_is_dropped() {
        let thread = DirectoryThread::default();
        let ((ask, asked), (respond, response)) = (mpsc::channel::<()>(), mpsc::channel());
        let mut run = Box::pin(thread.run("writing a backup to", Path::new("/share"), move |work| {
            asked.iter().for_each(|()| respond.send(Watched(io::sink(), work).write(b"x").is_ok()).unwrap());
        }));
        assert!(run.as_mut().now_or_never().is_none());
        let writes = || ask.send(()).map(|()| response.recv().unwrap()).unwrap();
        for _ in 0..3 {
            sleep(STALL_MAX - Duration::from_secs(1)).await;
            assert_eq!(thread.stall(), None, "slow work is not stalled");
            assert!(writes());
        }
        sleep(Duration::from_hours(24)).await;
        let stall = thread.stall().unwrap();
        assert!(stall.starts_with("writing a backup to /share has made no progress for 1440 minutes"), "{stall}");
        assert!(writes());
        assert_eq!(thread.stall(), None);

        drop(run);
        assert!(!writes());
        let stopped_at = Instant::now();
        thread.stop().await;
        assert_eq!(stopped_at.elapsed().as_secs(), STOP_TIMEOUT.as_secs());
    }
}

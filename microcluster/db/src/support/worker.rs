//! Dedicated threads that run the jobs of a queue in order. Tests on virtual time run the same jobs as tasks.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc::Receiver;

use super::pace::{Pace, thread_clock};

/// What a worker's thread owns.
pub(crate) trait Serve: Send + 'static {
    type Job: Send + 'static;
    /// The name of the thread.
    const NAME: &'static str;

    /// Runs a job, and any `waiting` ones that it can share its work with. `None` ends the thread.
    fn serve(self: Box<Self>, job: Self::Job, waiting: &mut Receiver<Self::Job>) -> Option<Box<Self>>;

    /// Responds to a job that came after the end.
    fn reject(_job: Self::Job) {}

    /// Where the jobs are timed.
    fn pace(&self) -> Arc<Pace> {
        Arc::default()
    }
}

/// The handle of a worker. Dropping it joins the thread, which ends once all senders of its queue are dropped.
pub(crate) struct Worker(Option<Box<dyn FnOnce() + Send + Sync>>);

impl Worker {
    pub fn spawn<S: Serve>(server: S, mut jobs: Receiver<S::Job>) -> io::Result<Worker> {
        #[cfg(test)]
        if crate::tests::virtual_time::started().is_some() {
            return Ok(Worker(Some(crate::tests::virtual_time::spawn_worker(server, jobs))));
        }
        let (pace, mut server) = (server.pace(), Some(Box::new(server)));
        let thread = std::thread::Builder::new().name(S::NAME.to_owned()).spawn(move || {
            pace.set_clock(thread_clock());
            while let Some(job) = jobs.blocking_recv() {
                pace.start_job();
                step(&mut server, job, &mut jobs);
                pace.finish_job();
            }
        })?;
        Ok(Worker(Some(Box::new(move || {
            if thread.join().is_err() {
                tracing::error!(thread = S::NAME, "a thread of the database panicked");
            }
        }))))
    }

    /// Waits until the thread has ended.
    pub fn join(&mut self) {
        if let Some(join) = self.0.take() {
            join();
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.join();
    }
}

/// Runs one job, and closes the queue if the server has ended.
pub(crate) fn step<S: Serve>(server: &mut Option<Box<S>>, job: S::Job, jobs: &mut Receiver<S::Job>) {
    match server.take() {
        Some(serving) => *server = serving.serve(job, jobs),
        None => S::reject(job),
    }
    if server.is_none() {
        jobs.close();
    }
}

/// Sleeps within a job. Returns `false` immediately on virtual time, where nothing else runs until the job ends.
pub(crate) fn wait_for_other_threads(time: Duration) -> bool {
    #[cfg(test)]
    if crate::tests::virtual_time::started().is_some() {
        return false;
    }
    std::thread::sleep(time);
    true
}

/// Runs `work` on a new thread that nobody joins.
pub(crate) fn detach(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    #[cfg(test)]
    if crate::tests::virtual_time::started().is_some() {
        crate::tests::virtual_time::spawn_blocking(Box::new(work));
        return Ok(());
    }
    std::thread::Builder::new().name(name.to_owned()).spawn(work).map(drop)
}

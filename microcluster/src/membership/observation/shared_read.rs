//! Lets concurrent requests share a read that any client can cause, so that only one runs at a time.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Mutex;

/// One kind of read.
#[derive(Debug, Default)]
pub(crate) struct SharedRead {
    /// How many reads have started.
    started: AtomicU64,
    /// The number of the last read that has succeeded. Locked while one runs.
    succeeded: Mutex<u64>,
}

impl SharedRead {
    /// Runs `read`, unless another one that started after this call succeeds first.
    pub async fn run<E>(&self, read: impl Future<Output = Result<(), E>>) -> Result<(), E> {
        let earlier = self.started.load(Ordering::SeqCst);
        let mut succeeded = self.succeeded.lock().await;
        if *succeeded <= earlier {
            let number = self.started.fetch_add(1, Ordering::SeqCst) + 1;
            read.await?;
            *succeeded = number;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn callers_share_only_a_read_that_starts_later_and_succeeds() {
        for (failing, expected_reads) in [(0, 2), (2, 3)] {
            let shared = SharedRead::default();
            let reads = AtomicU64::new(0);
            let read = async || {
                let number = reads.fetch_add(1, Ordering::SeqCst) + 1;
                tokio::time::sleep(Duration::from_secs(1)).await;
                if number == failing { Err(()) } else { Ok(()) }
            };
            let results = join_all((0..20).map(|_| shared.run(read()))).await;
            assert_eq!(reads.into_inner(), expected_reads);
            assert_eq!(results.iter().filter(|result| result.is_err()).count(), usize::from(failing != 0));
        }
    }
}

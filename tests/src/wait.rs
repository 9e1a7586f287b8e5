//! Short delays. To wait for a condition, use [`eventually`](crate::eventually) from the SDK's test kit.

use std::time::Duration;

/// The limit for any single wait in a test. Far above what is usual, because a machine under load is slow.
pub const DEADLINE: Duration = Duration::from_mins(1);
/// The pause between two checks for a short moment.
const MOMENT_INTERVAL: Duration = Duration::from_micros(500);

/// Runs `work` until it has ended or `has_come` is true. Returns the result of `work` if that has ended first.
///
/// # Panics
/// When neither happens before [`DEADLINE`].
pub async fn until<T, F: AsyncFnMut() -> bool>(work: impl Future<Output = T>, mut has_come: F) -> Option<T> {
    let moment = async {
        while !has_come().await {
            tokio::time::sleep(MOMENT_INTERVAL).await;
        }
    };
    let ended = async {
        tokio::select! {
            biased;
            () = moment => None,
            done = work => Some(done),
        }
    };
    tokio::time::timeout(DEADLINE, ended).await.expect("neither did the work end nor the moment come")
}

//! Polls the record of a tracked request while the client waits for its response.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use http::Method;

use super::target::REQUIRE_TARGET;
use super::timeouts::note_progress;
use super::{Call, Client, RawResponse};
use crate::key_headers::{KEY, REQUIRE_KEY};
use crate::{OperationList, OperationRecord, OperationState, path_segment};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLL_TIMEOUT: Duration = Duration::from_secs(10);

/// Receives the record of a running request.
pub(super) struct OnProgress(pub Box<dyn FnMut(&OperationRecord) + Send + Sync>);

impl Client {
    /// Like [`Client::query_raw`], for a client with an idempotency key. New progress restarts the idle timeout.
    #[doc(hidden)]
    pub fn query_raw_with_progress<'a>(
        &'a self,
        method: Method,
        path: &'a str,
        body: Bytes,
        show: Box<dyn FnMut(&OperationRecord) + Send + Sync>,
    ) -> Call<'a, RawResponse> {
        Box::pin(self.within_timeout(self.with_progress(OnProgress(show), self.send(method, path, body))))
    }

    /// Waits for `call`, which sends this client's key.
    pub(super) async fn with_progress<T>(&self, on_progress: OnProgress, call: impl Future<Output = T>) -> T {
        let mut call = std::pin::pin!(call);
        tokio::select! {
            biased;
            done = &mut call => done,
            () = self.poll_record(on_progress) => call.await,
        }
    }

    /// Returns if this client cannot read the record. The request itself reports all errors.
    async fn poll_record(&self, OnProgress(mut show): OnProgress) {
        let mut reader = Client { target: None, ..self.with_own_cursor().timeout(POLL_TIMEOUT) };
        let [key, ..] = [KEY, REQUIRE_KEY, REQUIRE_TARGET].map(|name| reader.headers.remove(name));
        let Some(key) = key.as_ref().and_then(|key| key.to_str().ok()) else { return };
        let key = key.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(key);
        // Without `own`, an admin would also get the records of other callers with this key.
        let (path, mut last) = (format!("/core/1.0/operations?own=1&key={}", path_segment(key)), None);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let records = match reader.query::<OperationList>(Method::GET, &path, ()).await {
                Ok(list) => list.operations,
                Err(error) if matches!(error.code(), Some(400..=404)) => return,
                Err(_) => continue,
            };
            if let Some(record) = records.into_iter().find(|record| record.state == OperationState::Running) {
                show(&record);
                if record.progress != last {
                    note_progress();
                }
                last = record.progress;
            }
        }
    }
}

impl fmt::Debug for OnProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OnProgress").finish_non_exhaustive()
    }
}

//! Runs the application's metrics collectors on each scrape.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::State;
use crate::error::{Chain, Result};
use crate::support::metrics::Metrics;
use crate::tasks::{join_all, panic_message};

/// How long the measurements may take. Less than the 10 s that Prometheus waits for a response.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Measures something, and adds it to metrics that are made for one response.
#[derive(Clone)]
pub(crate) struct Measurement(Arc<dyn Fn(State, Metrics) -> BoxFuture<'static, Result<()>> + Send + Sync>);

/// The measurements of an application and its modules.
#[derive(Debug, Default)]
pub(crate) struct Measurements(pub Vec<Measurement>);

impl Measurement {
    pub fn new<F, R>(measure: F) -> Measurement
    where
        F: Fn(State, Metrics) -> R + Send + Sync + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        Measurement(Arc::new(move |state, into| Box::pin(measure(state, into))))
    }
}

impl Measurements {
    /// Runs all measurements at the same time. The log has the errors, and the response what was measured.
    pub async fn run(&self, state: &State, into: &Metrics) {
        let each = self.0.iter().map(|measurement| {
            // A panic does not cost the other metrics.
            let measured = AssertUnwindSafe((measurement.0)(state.clone(), into.clone())).catch_unwind();
            async move {
                match tokio::time::timeout(TIMEOUT, measured).await {
                    Ok(Ok(Ok(()))) => {}
                    Ok(Ok(Err(error))) => tracing::warn!(error = %Chain(&error), "metrics collector failed"),
                    Ok(Err(panic)) => tracing::warn!(panic = panic_message(&*panic), "metrics collector panicked"),
                    Err(_) => tracing::warn!("metrics collector timed out after {TIMEOUT:?}"),
                }
            }
        });
        join_all(each).await;
    }
}

impl fmt::Debug for Measurement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Measurement")
    }
}

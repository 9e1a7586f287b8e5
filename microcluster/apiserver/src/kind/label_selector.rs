//! Label selectors for application data that is not stored as objects.

use microcluster::{Error, Result};
use serde_json::Value;

use crate::kind::selector::Selector;

/// A Kubernetes label selector, such as `tier=gold,!old`.
#[derive(Clone, Debug, Default)]
pub struct LabelSelector(Selector);

impl LabelSelector {
    /// Parses a selector. An empty selector matches everything.
    ///
    /// # Errors
    /// Returns a 400 error if `text` is not a valid selector.
    pub fn parse(text: &str) -> Result<LabelSelector> {
        let selector = Selector::parse(text, "", &[]);
        selector.map(LabelSelector).map_err(|failure| Error::bad_request(failure.to_string()))
    }

    /// Returns whether the selector matches `labels`, a JSON object of strings.
    #[doc(alias = "matches")]
    #[must_use]
    pub fn accepts(&self, labels: &Value) -> bool {
        self.0.accepts_labels(labels)
    }
}

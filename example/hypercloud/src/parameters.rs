//! Query parameters, which can be repeated.

use microcluster::Query;
use microcluster::axum::extract::FromRequestParts;
use microcluster::axum::http::request::Parts;

use crate::response::{ErrorResponse, Result};

/// The parameters of a request. An empty one counts as left out.
pub(crate) struct Parameters(Vec<(String, String)>);

impl Parameters {
    /// The first value of a parameter.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    /// All values of a parameter.
    pub fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        let pairs = self.0.iter().filter(move |(key, value)| key == name && !value.is_empty());
        pairs.map(|(_, value)| value.as_str())
    }

    /// Parses a parameter that is a count or a timestamp.
    pub fn number(&self, name: &str) -> Result<Option<i64>> {
        let Some(text) = self.text(name) else { return Ok(None) };
        let number = text.parse().ok().filter(|number| *number >= 0);
        number
            .map(Some)
            .ok_or_else(|| ErrorResponse::bad_request(format!("{name}={text} is not a non-negative integer")))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Parameters {
    type Rejection = ErrorResponse;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Parameters> {
        let Query(pairs) = Query::from_request_parts(parts, state).await?;
        Ok(Parameters(pairs))
    }
}

//! Converts objects between the versions of a kind, using application functions or a webhook.

mod attribute_cache;
mod webhook;

use std::fmt;
use std::sync::Arc;

use serde_json::Value;

use crate::wire::api_error::{ApiError, Result};
use crate::wire::json_diff::without_nulls;
use crate::wire::object::{copy, map};

pub(crate) use webhook::ConversionWebhook;

/// The metadata that a conversion can change. All other fields belong to the server or to the clients.
const CHANGEABLE: [&str; 2] = ["labels", "annotations"];

type Work = dyn Fn(Value) -> Result<Value, serde_json::Error> + Send + Sync;

/// A function that makes an object of one version from one of another version.
#[derive(Clone)]
struct Conversion {
    from: String,
    to: String,
    work: Arc<Work>,
}

/// All conversions of a kind.
#[derive(Clone, Debug, Default)]
pub(crate) struct Conversions(Vec<Conversion>);

impl fmt::Debug for Conversion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.from, self.to)
    }
}

impl Conversions {
    pub fn add(
        &mut self,
        from: &str,
        to: &str,
        work: impl Fn(Value) -> serde_json::Result<Value> + Send + Sync + 'static,
    ) {
        self.0.push(Conversion { from: from.into(), to: to.into(), work: Arc::new(work) });
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The object in another version, on the shortest way. `None` if no functions lead there.
    pub fn convert(&self, object: &Value, from: &str, to: &str) -> Option<Result<Value>> {
        let way = self.way(from, to)?;
        let converted = way.iter().try_fold(object.clone(), |before, conversion| {
            let mut after = without_nulls(&(conversion.work)(before.clone())?);
            keep_metadata(before, &mut after);
            Ok(after)
        });
        Some(converted.map_err(|error: serde_json::Error| {
            let name = crate::wire::object::name(object);
            tracing::error!(name, from, to, %error, "the application failed to convert an object");
            ApiError::internal(format!("{name:?} cannot be converted from {from} to {to}: {error}"))
        }))
    }

    fn way(&self, from: &str, to: &str) -> Option<Vec<&Conversion>> {
        let mut ways: Vec<(&str, Vec<&Conversion>)> = vec![(from, Vec::new())];
        let mut next = 0;
        while let Some((version, way)) = ways.get(next).cloned() {
            if version == to {
                return Some(way);
            }
            for conversion in self.0.iter().filter(|conversion| conversion.from == version) {
                if !ways.iter().any(|(known, _)| *known == conversion.to) {
                    ways.push((&conversion.to, way.iter().copied().chain([conversion]).collect()));
                }
            }
            next += 1;
        }
        None
    }
}

fn keep_metadata(mut before: Value, after: &mut Value) {
    map(after, "metadata");
    for field in CHANGEABLE {
        copy(field, &after["metadata"], &mut before["metadata"]);
    }
    after["metadata"] = before["metadata"].take();
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Adds the version to the list of those that the object went through.
    fn step(to: &str, mut object: Value) -> Value {
        object["way"] = format!("{}{to}", object["way"].as_str().unwrap_or_default()).into();
        object["metadata"] = json!({"uid": "other", "labels": {"to": to}});
        object
    }

    #[test]
    fn an_object_takes_the_shortest_way() {
        let mut all = Conversions::default();
        for (from, to) in [("a", "b"), ("b", "a"), ("b", "c"), ("c", "d"), ("b", "d")] {
            all.add(from, to, move |object| Ok(step(to, object)));
        }
        let object = json!({"metadata": {"name": "h", "uid": "u"}});
        let converted = all.convert(&object, "a", "d").unwrap().unwrap();
        assert_eq!(converted, json!({"metadata": {"name": "h", "uid": "u", "labels": {"to": "d"}}, "way": "bd"}));
        assert_eq!(all.convert(&object, "a", "a").unwrap().unwrap(), object);
        assert!(all.convert(&object, "d", "a").is_none());
    }
}

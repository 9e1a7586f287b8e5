//! URL functions.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Row;
use crate::EvaluationError;
use crate::cost::Cost::*;
use crate::value::url::Url;
use crate::value::{Key, Map, Text, Value};

pub(super) const URLS: &[Row] = &[
    ("isURL(string) -> bool", Scan, |a| Ok(Value::Bool(Url::parse(a.text(0)?).is_some()))),
    ("url(string) -> url", Read, |a| {
        let invalid = || EvaluationError::invalid(format!("'{:.40}' is no URL", a.text(0).unwrap_or_default()));
        Url::parse(a.text(0)?).map(|url| Value::Url(Arc::new(url))).ok_or_else(invalid)
    }),
    ("(url).getScheme() -> string", Fixed, |a| Ok(Value::text(a.url(0)?.scheme.as_str()))),
    ("(url).getHost() -> string", Fixed, |a| Ok(Value::text(a.url(0)?.host.as_str()))),
    ("(url).getHostname() -> string", Fixed, |a| Ok(Value::text(a.url(0)?.hostname()))),
    ("(url).getPort() -> string", Fixed, |a| Ok(Value::text(a.url(0)?.port()))),
    ("(url).getEscapedPath() -> string", Fixed, |a| Ok(Value::text(a.url(0)?.path.as_str()))),
    ("(url).getQuery() -> map<string, list<string>>", Fixed, |a| {
        let mut query = BTreeMap::<_, Vec<_>>::new();
        for (name, value) in a.url(0)?.query() {
            query.entry(Key::Text(Text::from(name))).or_default().push(Value::text(value));
        }
        let query = query.into_iter().map(|(name, values)| (name, Value::list(values)));
        Ok(Value::Map(Map::Values(Arc::new(query.collect()))))
    }),
];

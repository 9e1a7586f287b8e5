//! Finds the daemon's own headers, which every request is checked for and few have.

use http::{HeaderMap, HeaderName, HeaderValue};

/// Like [`HeaderMap::get`]. Comparing a request's few names is several times faster than hashing a non-standard one.
pub(crate) fn find<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a HeaderValue> {
    headers.keys().find(|present| *present == name).and_then(|name| headers.get(name))
}

pub(crate) fn contains(headers: &HeaderMap, name: &HeaderName) -> bool {
    headers.keys().any(|present| present == name)
}

pub(crate) fn remove(headers: &mut HeaderMap, name: &HeaderName) -> Option<HeaderValue> {
    if contains(headers, name) { headers.remove(name) } else { None }
}

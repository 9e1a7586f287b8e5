//! Where a request goes: its member, and the segments of its path.

use std::fmt::Display;

use http::{HeaderName, HeaderValue};

use super::Client;
use crate::query_string::QueryString;
use crate::{Error, Name};

/// With this header, a request fails instead of running on another member than its target, even where the handler
/// could read the parameter itself.
pub const REQUIRE_TARGET: HeaderName = HeaderName::from_static("microcluster-require-target");

/// Percent-encodes a value as one segment of a path, or as the value of a query parameter.
///
/// ```
/// use microcluster_client::path_segment;
///
/// assert_eq!(format!("/1.0/disks/{}", path_segment("/dev/sdb #1+")), "/1.0/disks/%2Fdev%2Fsdb%20%231%2B");
/// ```
#[doc(alias = "urlencode")]
pub fn path_segment(value: impl Display) -> String {
    form_urlencoded::byte_serialize(value.to_string().as_bytes()).collect::<String>().replace('+', "%20")
}

impl Client {
    /// Runs this client's requests on the member `name`. The daemon forwards them, or rejects them with 400 if their
    /// route cannot be forwarded. A path with a `#` or with another target fails too: see [`path_segment`].
    #[must_use]
    pub fn on_member(&self, name: Name) -> Self {
        Client { target: Some(name), ..self.header(REQUIRE_TARGET, HeaderValue::from_static("1")) }
    }

    /// The address of a path, with the target member in the query.
    pub(super) fn uri(&self, path: &str) -> Result<String, Error> {
        let origin = &self.current().origin;
        let Some(target) = &self.target else { return Ok(format!("{origin}{path}")) };
        let query = path.split_once('?').map(|(_, query)| query);
        let invalid = |reason: String| Err(Error::Request { path: path.into(), source: reason.into() });
        if path.contains('#') {
            return invalid("a `#` would cut off the path and its target; encode it with `path_segment`".into());
        }
        match QueryString(query.unwrap_or_default()).values("target").next() {
            Some(named) if named == target.as_str() => Ok(format!("{origin}{path}")),
            Some(_) => invalid(format!("the path has another target than {target}; remove it")),
            None => Ok(format!("{origin}{path}{}target={target}", if query.is_some() { '&' } else { '?' })),
        }
    }
}

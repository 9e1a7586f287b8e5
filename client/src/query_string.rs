//! Reads the query string of a URL, so that routing, handlers and the audit log all see the same parameters.

use std::borrow::Cow;

use http::Uri;

/// A query string, without its `?`. Names and values are decoded as those of a form.
#[derive(Clone, Copy, Debug)]
pub struct QueryString<'a>(pub &'a str);

impl<'a> QueryString<'a> {
    /// The query of `uri`, which may be empty.
    pub fn of(uri: &'a Uri) -> Self {
        QueryString(uri.query().unwrap_or_default())
    }

    /// All parameters, in order. One without a `=` has an empty value.
    pub fn pairs(self) -> impl Iterator<Item = (Cow<'a, str>, Cow<'a, str>)> {
        form_urlencoded::parse(self.0.as_bytes())
    }

    /// The values that follow `name=`.
    pub fn values(self, name: &str) -> impl Iterator<Item = Cow<'a, str>> {
        let assignments = self.0.split('&').filter(|pair| pair.contains('='));
        let pairs = assignments.flat_map(|pair| QueryString(pair).pairs());
        pairs.filter(move |(key, _)| key == name).map(|(_, value)| value)
    }

    /// The first value of `name` that is not empty.
    pub fn value(self, name: &str) -> Option<Cow<'a, str>> {
        self.values(name).find(|value| !value.is_empty())
    }

    /// Whether `name` is `1`, or `true` in any case.
    pub fn flag(self, name: &str) -> bool {
        self.values(name).any(|value| value == "1" || value.eq_ignore_ascii_case("true"))
    }

    /// The parameters whose decoded name passes `keep`, each as it was sent.
    pub fn select(self, keep: impl Fn(&str) -> bool) -> Vec<&'a str> {
        self.0.split('&').filter(|pair| QueryString(pair).pairs().any(|(name, _)| keep(&name))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_views_agree_on_encoded_and_repeated_parameters() {
        let query = QueryString("%66orce=True&&target&target=&target=m%2D1&text=a+b%26c&off=0");
        assert!(query.flag("force") && !query.flag("off") && !query.flag("target"));
        assert_eq!(query.values("target").collect::<Vec<_>>(), ["", "m-1"]);
        assert_eq!(query.value("target").as_deref(), Some("m-1"));
        assert_eq!(query.value("text").as_deref(), Some("a b&c"));
        assert_eq!(query.select(|name| name != "target"), ["%66orce=True", "text=a+b%26c", "off=0"]);
        assert_eq!(query.select(|name| name == "force"), ["%66orce=True"]);
    }
}

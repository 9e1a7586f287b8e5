//! One page of a listing, and where the next one starts.
//!
//! `object_store` has its own parser, but that ignores `IsTruncated`, and fails on any key that is not a valid path.

use serde::Deserialize;

/// A response to ListObjectsV2, or to ListObjects from a server that has only the first version.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Page {
    /// Sorted by key.
    #[serde(default)]
    pub contents: Vec<Entry>,
    is_truncated: Option<bool>,
    next_continuation_token: Option<String>,
    next_marker: Option<String>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Entry {
    pub key: String,
    pub size: u64,
}

/// The position in a listing.
#[derive(Debug, Default)]
pub(super) struct Cursor {
    pub token: Option<String>,
    /// Without a token, the next page starts after this key.
    pub after: Option<String>,
    /// Whether the server has left a page open without a token, so that it may not know `start-after`.
    pub needs_marker: bool,
    /// The last key of the pages so far.
    last: Option<String>,
}

/// Marks a request whose `start-after` is also sent as `marker`, its name in the first version of ListObjects.
#[derive(Clone, Copy, Debug)]
pub(super) struct Marker;

impl Page {
    /// `None` unless the body is a complete listing.
    pub fn parse(body: &[u8]) -> Option<Page> {
        #[derive(Deserialize)]
        enum Root {
            ListBucketResult(Page),
        }
        let Root::ListBucketResult(mut page) = quick_xml::de::from_reader(body).ok()?;
        page.contents.sort_by(|one, other| one.key.cmp(&other.key));
        Some(page)
    }
}

impl Cursor {
    pub fn after(key: Option<String>) -> Cursor {
        Cursor { after: key, ..Cursor::default() }
    }

    /// Moves past a page, and returns whether another may follow. The error says why the rest cannot be listed.
    pub fn advance(&mut self, page: &Page) -> Result<bool, &'static str> {
        if let Some((first, last)) = page.contents.first().zip(page.contents.last()) {
            if self.last.as_ref().is_some_and(|previous| first.key < *previous) {
                return Err("a page repeats keys, or is out of order");
            }
            self.last = Some(last.key.clone());
        }
        let token = page.next_continuation_token.clone().filter(|token| !token.is_empty());
        if token.is_some() && token != self.token {
            self.token = token;
            return Ok(true);
        }
        // Without the flag, only an empty page shows the end.
        if !page.is_truncated.unwrap_or(!page.contents.is_empty()) {
            return Ok(false);
        }
        let marker = page.next_marker.clone().filter(|marker| !marker.is_empty());
        let after = self.last.clone().max(self.after.clone()).max(marker.filter(|_| page.contents.is_empty()));
        if after.is_none() || (self.needs_marker && after == self.after) {
            return Err("a page is truncated, and the server does not continue it");
        }
        (self.token, self.after, self.needs_marker) = (None, after, true);
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRUNCATED: &str = "<IsTruncated>true</IsTruncated>";

    fn xml(fields: &str, keys: &[&str]) -> String {
        let entries: Vec<_> =
            keys.iter().map(|key| format!("<Contents><Key>{key}</Key><Size>1</Size></Contents>")).collect();
        format!("<?xml version=\"1.0\"?>\n<ListBucketResult>{fields}{}</ListBucketResult>", entries.concat())
    }

    fn page(fields: &str, keys: &[&str]) -> Page {
        Page::parse(xml(fields, keys).as_bytes()).unwrap()
    }

    #[test]
    fn only_a_complete_listing_is_a_page() {
        let listing = xml("", &["a//b", "a&amp;b"]);
        assert_eq!(Page::parse(listing.as_bytes()).unwrap().contents[0].key, "a&b");
        assert!(Page::parse(listing.trim_end_matches("</ListBucketResult>").as_bytes()).is_none());
        assert!(Page::parse(b"<html><p>ListBucketResult</p></html>").is_none());
    }

    #[test]
    fn a_listing_ends_only_where_the_server_says_so() {
        let mut cursor = Cursor::default();
        assert_eq!(cursor.advance(&page(TRUNCATED, &["a", "b"])), Ok(true));
        assert_eq!((cursor.after.as_deref(), cursor.needs_marker), (Some("b"), true));
        assert_eq!(cursor.advance(&page("", &["c"])), Ok(true));
        assert_eq!(cursor.advance(&page("", &[])), Ok(false));
        assert_eq!(Cursor::default().advance(&page("<IsTruncated>false</IsTruncated>", &["a"])), Ok(false));
    }

    #[test]
    fn a_listing_that_makes_no_progress_fails() {
        assert!(Cursor::default().advance(&page(TRUNCATED, &[])).is_err());
        for keys in [&["a"][..], &["a", "b"]] {
            let mut cursor = Cursor::default();
            assert_eq!(cursor.advance(&page(TRUNCATED, keys)), Ok(true));
            assert!(cursor.advance(&page(TRUNCATED, keys)).is_err());
        }
    }
}

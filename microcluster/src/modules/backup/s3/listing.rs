//! Lists objects completely: a listing ends only where the server says so, and includes the recent uploads that an
//! eventually consistent server does not list yet.

use std::collections::{BTreeSet, VecDeque};
use std::ops::ControlFlow;

use object_store::list::{PaginatedListOptions, PaginatedListStore};
use parking_lot::Mutex;

use super::page::{Cursor, Marker, Page};
use super::{Object, S3, S3Error};

/// The most pages in one listing, in case a server never sends the last one.
const PAGES_MAX: usize = 100_000;
/// Enough for 20 minutes of log segments at the default interval.
const EXPECTED_MAX: usize = 256;

/// The names of the objects that were uploaded last, oldest first.
#[derive(Debug, Default)]
pub(super) struct Expected(Mutex<VecDeque<String>>);

impl Expected {
    pub fn forget(&self, name: &str) {
        self.0.lock().retain(|other| other != name);
    }

    fn matching(&self, matches: impl Fn(&str) -> bool) -> BTreeSet<String> {
        self.0.lock().iter().filter(|name| matches(name)).cloned().collect()
    }
}

impl S3 {
    /// Records a recent upload. A listing that omits this object reads it, and includes it if it exists.
    pub fn expect_listed(&self, name: &str) {
        self.expected.forget(name);
        let mut names = self.expected.0.lock();
        if names.len() >= EXPECTED_MAX {
            names.pop_front();
        }
        names.push_back(name.to_owned());
    }

    /// Visits the objects whose names start with `prefix` and sort after `after`, in the order of their names. Only one
    /// page of the listing is in memory at a time.
    pub async fn visit(
        &self,
        prefix: &str,
        after: Option<&str>,
        mut visit: impl FnMut(Object) -> ControlFlow<()>,
    ) -> Result<(), S3Error> {
        let incomplete = |reason| S3Error::IncompleteListing { address: self.address.to_string(), reason };
        let (root, mut visited) = (self.address.key(""), after.unwrap_or_default().to_owned());
        let mut cursor = Cursor::after(after.map(|after| self.address.key(after)));
        for _ in 0..PAGES_MAX {
            let page = self.page(prefix, &cursor).await?;
            let has_more = cursor.advance(&page).map_err(incomplete)?;
            // Some servers ignore where a listing should start.
            let is_due = |name: &str| name.starts_with(prefix) && name > visited.as_str();
            let objects = page.contents.into_iter().filter_map(|entry| {
                let name = entry.key.strip_prefix(&root).filter(|name| is_due(name))?;
                Some(Object { name: name.to_owned(), bytes: entry.size })
            });
            let mut objects: Vec<Object> = objects.collect();
            let is_on_page = |name: &str| !has_more || objects.last().is_some_and(|last| name < last.name.as_str());
            let is_listed = |name: &str| objects.binary_search_by(|object| object.name.as_str().cmp(name)).is_ok();
            let unlisted = self.expected.matching(|name| is_due(name) && is_on_page(name) && !is_listed(name));
            for name in unlisted {
                match self.probe(&name).await? {
                    Some(object) => objects.insert(objects.partition_point(|other| other.name < name), object),
                    None => self.expected.forget(&name),
                }
            }
            if let Some(last) = objects.last() {
                visited.clone_from(&last.name);
            }
            if objects.into_iter().try_for_each(&mut visit).is_break() || !has_more {
                return Ok(());
            }
        }
        Err(incomplete("the pages do not end"))
    }

    /// Returns the object with this name, if it exists.
    pub async fn find(&self, name: &str) -> Result<Option<Object>, S3Error> {
        // A name sorts before all others that start with it.
        let mut first = None;
        let keep = |object| {
            first = Some(object);
            ControlFlow::Break(())
        };
        self.visit(name, None, keep).await?;
        match first.filter(|object| object.name == name) {
            Some(object) => Ok(Some(object)),
            None => self.probe(name).await,
        }
    }

    /// The library sends and retries the request, and the transport attaches the parsed response.
    async fn page(&self, prefix: &str, cursor: &Cursor) -> Result<Page, S3Error> {
        let mut options = PaginatedListOptions { page_token: cursor.token.clone(), ..Default::default() };
        if cursor.token.is_none() {
            options.offset.clone_from(&cursor.after);
            if cursor.needs_marker {
                options.extensions.insert(Marker);
            }
        }
        let listed = self.store.list_paginated(Some(&self.address.key(prefix)), options).await;
        let page = listed.map_err(|error| self.error(&error))?.result.extensions.remove::<Page>();
        page.ok_or_else(|| S3Error::NotS3 { server: self.server.clone() })
    }
}

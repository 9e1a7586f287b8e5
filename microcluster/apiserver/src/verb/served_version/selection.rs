//! Selects objects as the client sees them: converted to the requested version, and with the current defaults.

use super::Served;
use crate::kind::selector::{Attributes, Selector};
use crate::store::objects::{Freshness, PAGE_BYTES_MAX, Page, Query, Store, Stored};
use crate::wire::api_error::Result;

impl Served {
    /// A page of the objects that the query's selector accepts. A webhook has converted them already.
    pub async fn list(&self, store: &Store, freshness: Freshness, query: Query) -> Result<Page> {
        if self.needs_shown_object(&query.selector) {
            return Box::pin(self.list_shown(store, freshness, query)).await;
        }
        let mut page = store.list(freshness, query).await?;
        self.convert_stored(&mut page.objects).await?;
        Ok(page)
    }

    /// What selectors test of an object. [`Served::convert_stored`] comes first.
    pub fn attributes(&self, stored: &Stored) -> Result<Attributes> {
        // The selectable fields of a built-in kind point into the stored form.
        let object = match self.kind.is_builtin() {
            true => serde_json::from_str(&stored.body).unwrap_or_default(),
            false => self.show(stored)?,
        };
        Ok(Attributes::of(&object, &self.version().selectable))
    }

    /// The attributes from an earlier conversion of the object with this resource version.
    pub fn recall(&self, version: u64) -> Option<Attributes> {
        self.kind.webhook.as_ref()?.attributes.get((self.index, version))
    }

    /// Keeps the attributes of a converted object for later lists and watches.
    pub fn remember(&self, version: u64, attributes: &Attributes) {
        if let Some(webhook) = &self.kind.webhook {
            webhook.attributes.insert((self.index, version), attributes.clone());
        }
    }

    /// Whether the stored text may differ from the shown object in something that the selector tests.
    fn needs_shown_object(&self, selector: &Selector) -> bool {
        let has_converted_labels = selector.has_labels() && self.kind.is_converted();
        !self.kind.is_builtin() && (selector.has_declared_fields() || has_converted_labels)
    }

    /// Reads at one resource version until the page is full, or no object is left.
    async fn list_shown(&self, store: &Store, mut freshness: Freshness, query: Query) -> Result<Page> {
        let Query { resource, namespace, selector, mut after, mut version, limit } = query;
        let (on_key, limit, mut page) = (selector.on_key(), limit.unwrap_or(usize::MAX), Page::default());
        loop {
            let query = Query { after, version, ..Query::new(&resource, namespace.clone(), &on_key) };
            let part = store.list(freshness, query).await?;
            (freshness, version, after) = (Freshness::Any, Some(part.version), part.objects.last().map(Stored::key));
            page.version = part.version;
            page.objects.extend(self.select(part.objects, &selector).await?);
            page.has_more = part.has_more || page.objects.len() > limit;
            if !part.has_more || page.objects.len() > limit || page.bytes() > PAGE_BYTES_MAX {
                page.objects.truncate(limit);
                return Ok(page);
            }
        }
    }

    async fn select(&self, mut objects: Vec<Stored>, selector: &Selector) -> Result<Vec<Stored>> {
        let cache = self.kind.webhook.as_ref().map(|webhook| &webhook.attributes);
        let mut _claim = None;
        if let Some(cache) = cache {
            let keys: Vec<_> = objects.iter().map(|stored| (self.index, stored.version)).collect();
            _claim = cache.claim(&keys).await;
            objects.retain(|stored| !cache.rules_out((self.index, stored.version), selector));
        }
        self.convert_stored(&mut objects).await?;
        let mut selected = Vec::new();
        for stored in objects {
            let (key, attributes) = ((self.index, stored.version), self.attributes(&stored)?);
            if selector.accepts_attributes(&attributes) {
                selected.push(stored);
            }
            if let Some(cache) = cache {
                cache.insert(key, attributes);
            }
        }
        Ok(selected)
    }
}

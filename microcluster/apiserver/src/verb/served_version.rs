//! A kind in the requested API version: converts objects from and to the storage version.

mod webhook;

use std::sync::Arc;

use serde_json::{Value, json};

use crate::kind::crd::{Kind, KindVersion, priority};
use crate::kind::selector::{Attributes, Selector};
use crate::store::kinds::services;
use crate::store::objects::{Freshness, PAGE_BYTES_MAX, Page, Query, Store, Stored};
use crate::wire::api_error::Result;
use crate::wire::json_diff::{transfer, without_nulls};
use crate::wire::object::{api_version, as_map, map, text, use_integers};

/// Space for the text of an object at first.
const BODY_BYTES: usize = 2 << 10;

/// A kind in one of its served versions. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Served {
    pub kind: Arc<Kind>,
    index: usize,
}

impl Served {
    /// `None` if the kind does not serve the version.
    pub fn new(kind: Arc<Kind>, version: &str) -> Option<Served> {
        let index = kind.versions.iter().position(|candidate| candidate.name == version && candidate.is_served)?;
        Some(Served { kind, index })
    }

    /// The kind in the version of its stored objects, also if clients cannot use that one.
    pub fn stored(kind: Arc<Kind>) -> Option<Served> {
        let index = kind.versions.iter().position(|candidate| candidate.name == kind.storage)?;
        Some(Served { kind, index })
    }

    /// The same kind in another version, served or not.
    pub fn sibling(&self, version: &str) -> Option<Served> {
        let index = self.kind.versions.iter().position(|candidate| candidate.name == version)?;
        Some(Served { kind: self.kind.clone(), index })
    }

    pub fn version(&self) -> &KindVersion {
        &self.kind.versions[self.index]
    }

    /// The group and the version, as objects have it.
    pub fn api_version(&self) -> String {
        api_version(&self.kind.group, &self.version().name)
    }

    /// A stored object in this version, as text.
    pub fn text(&self, stored: &Stored) -> Result<Vec<u8>> {
        if let Some(text) = self.stored_text(&stored.body, stored.version) {
            return Ok(text);
        }
        let mut object = self.show(stored)?;
        services::hide_unused(&self.kind, &mut object);
        Ok(object.to_string().into_bytes())
    }

    /// The stored text with the number of its version, if the object fits the schema as it is.
    pub fn stored_text(&self, body: &str, version: u64) -> Option<Vec<u8>> {
        if !self.is_stored() {
            return None;
        }
        let beginning = self.beginning();
        let rest = checked(body, &beginning, self.kind.defined_at)?;
        // Releases before 0.1.9 have stored `3.0` as it was sent.
        if rest.contains(".0") && [".0,", ".0}", ".0]"].iter().any(|end| rest.contains(end)) {
            return None;
        }
        // With space for the end of the line.
        let mut text = Vec::with_capacity(body.len() + 24);
        [&beginning, &version.to_string(), rest]
            .into_iter()
            .for_each(|part: &str| text.extend_from_slice(part.as_bytes()));
        Some(text)
    }

    /// A stored object in this version. If a webhook converts the kind, the object keeps the version that it has:
    /// [`Served::convert_stored`] comes first, unless only the metadata counts.
    pub fn show(&self, stored: &Stored) -> Result<Value> {
        let mut object = self.decode(stored)?;
        self.normalize_numbers(&mut object);
        Ok(object)
    }

    /// Gives equal numbers of a custom object one form. The type table does so for built-in kinds.
    pub fn normalize_numbers(&self, object: &mut Value) {
        if !self.kind.is_builtin() {
            use_integers(object);
        }
    }

    fn decode(&self, stored: &Stored) -> Result<Value> {
        let mut object: Value = serde_json::from_str(&stored.body).unwrap_or_else(|error| {
            let Stored { namespace, name, .. } = stored;
            tracing::error!(resource = self.kind.resource, namespace, name, %error, "a stored object is invalid JSON");
            // Its name is enough to find it in a list, and to delete it.
            let metadata = json!({"name": name, "namespace": Some(namespace).filter(|namespace| !namespace.is_empty())});
            json!({"apiVersion": self.api_version(), "kind": self.kind.names.kind, "metadata": without_nulls(&metadata)})
        });
        if !self.kind.conversions.is_empty() {
            return self.show_converted(object, stored.version);
        }
        if let Some(own) = self.of_unconverted(&object) {
            map(&mut object, "metadata").insert("resourceVersion".into(), stored.version.to_string().into());
            own.fit(&mut object);
            return Ok(object);
        }
        object["apiVersion"] = self.api_version().into();
        for (stored, shown) in self.kind.renamed {
            rename(&mut object, stored, shown);
        }
        map(&mut object, "metadata").insert("resourceVersion".into(), stored.version.to_string().into());
        let is_checked = checked(&stored.body, &self.beginning(), self.kind.defined_at).is_some();
        // The schema has changed since the object was stored.
        if let Some(stored) = self.kind.version(&self.kind.storage).filter(|_| !is_checked) {
            stored.schema.prune(&mut object);
            stored.schema.apply_defaults(&mut object);
        }
        if !self.is_stored() {
            self.version().schema.prune(&mut object);
        }
        Ok(object)
    }

    /// The fields of a stored object that this version does not know. A write through it removes them.
    pub fn unknown_fields(&self, stored: &Stored) -> Vec<String> {
        let storage = self.kind.version(&self.kind.storage).filter(|_| !self.is_stored());
        let Some(storage) = storage.filter(|_| !self.kind.is_converted()) else { return Vec::new() };
        let mut object: Value = serde_json::from_str(&stored.body).unwrap_or_default();
        storage.schema.prune(&mut object);
        let mut written = object.clone();
        let unknown = self.version().schema.prune(&mut written);
        // A default comes back by itself.
        storage.schema.apply_defaults(&mut written);
        if written == object { Vec::new() } else { unknown }
    }

    /// Shows an object of a kind that the application converts. It can have an older version than that of new objects.
    fn show_converted(&self, stored: Value, version: u64) -> Result<Value> {
        let from = text(&stored, "/apiVersion").rsplit('/').next().unwrap_or_default().to_owned();
        let mut object = self.in_version(&stored, &from, &self.version().name)?;
        map(&mut object, "metadata").insert("resourceVersion".into(), version.to_string().into());
        self.fit(&mut object);
        Ok(object)
    }

    /// Drops the fields that this version does not know, and sets its defaults.
    fn fit(&self, object: &mut Value) {
        self.version().schema.prune(object);
        self.version().schema.apply_defaults(object);
    }

    /// The object in another version, as far as the application converts it.
    pub fn in_version(&self, object: &Value, from: &str, to: &str) -> Result<Value> {
        let mut converted = self.kind.conversions.convert(object, from, to).unwrap_or_else(|| Ok(object.clone()))?;
        converted["apiVersion"] = api_version(&self.kind.group, to).into();
        converted["kind"] = self.kind.names.kind.as_str().into();
        Ok(converted)
    }

    /// If the request names another version than stored objects have, drops the fields that these lack, and sets their
    /// defaults.
    pub fn fit_to_storage(&self, object: &mut Value) {
        let stored = self.kind.version(&self.kind.storage).filter(|stored| stored.name != self.version().name);
        // The conversion decides what becomes of the fields.
        if let Some(stored) = stored.filter(|_| !self.kind.is_converted()) {
            stored.schema.prune(object);
            stored.schema.apply_defaults(object);
            self.version().schema.prune(object);
        }
    }

    /// The object as it is stored. In place of its own resourceVersion, which the write decides, it has that of the
    /// definition with whose schema it was checked. `replaced` is the stored object that it takes the place of.
    pub fn to_body(&self, object: &Value, replaced: Option<&Stored>) -> Result<String> {
        match Served::stored(self.kind.clone()) {
            Some(storage) if !self.kind.conversions.is_empty() && !self.is_stored() => {
                Ok(storage.body(&self.converted(&storage, object, replaced)?))
            }
            _ => Ok(self.of_unconverted(object).as_ref().unwrap_or(self).body(object)),
        }
    }

    /// The object in the version of stored objects. What this version does not show stays as it was.
    fn converted(&self, storage: &Served, object: &Value, replaced: Option<&Stored>) -> Result<Value> {
        let (served_name, stored) = (&self.version().name, &storage.version().name);
        let mut new = self.in_version(object, served_name, stored)?;
        if let Some(replaced) = replaced {
            let before = self.in_version(&self.show(replaced)?, served_name, stored)?;
            let mut whole = storage.show(replaced)?;
            transfer(&before, &new, &mut whole);
            new = whole;
        }
        storage.fit(&mut new);
        Ok(new)
    }

    fn body(&self, object: &Value) -> String {
        let mut renamed = Value::Null;
        if !self.kind.renamed.is_empty() {
            renamed = object.clone();
            self.kind.renamed.iter().for_each(|(stored, shown)| rename(&mut renamed, shown, stored));
        }
        let object = if renamed.is_null() { object } else { &renamed };
        // Through another version, the defaults of the stored one are missing.
        let checked_with = if self.is_stored() { self.kind.defined_at } else { 0 };
        // Most objects fit, and others grow anyway.
        let mut body = Vec::with_capacity(BODY_BYTES);
        body.extend_from_slice(self.beginning().as_bytes());
        body.extend_from_slice(checked_with.to_string().as_bytes());
        body.push(b'"');
        add_fields(&mut body, &object["metadata"], &["resourceVersion"]);
        body.push(b'}');
        add_fields(&mut body, object, &["apiVersion", "kind", "metadata"]);
        body.push(b'}');
        // JSON is always UTF-8.
        String::from_utf8(body).unwrap_or_default()
    }

    /// Whether this is the version of the stored objects.
    pub fn is_stored(&self) -> bool {
        self.version().name == self.kind.storage
    }

    /// How the text of a stored object begins, up to the number of the resourceVersion.
    fn beginning(&self) -> String {
        let Kind { group, storage, names, webhook, .. } = &*self.kind;
        let storage = if webhook.is_some() { &self.version().name } else { storage };
        let slash = if group.is_empty() { "" } else { "/" };
        let end = r#"","metadata":{"resourceVersion":""#;
        [r#"{"apiVersion":""#, group, slash, storage, r#"","kind":""#, &names.kind, end].concat()
    }

    /// The warning for the users of a deprecated version.
    pub fn deprecation(&self) -> Option<String> {
        let deprecation = self.version().deprecation.as_ref()?;
        if !deprecation.is_empty() {
            return Some(deprecation.clone());
        }
        let (kind, level) = (&self.kind.names.kind, priority(&self.version().name).0);
        // The newest one comes first.
        let better =
            self.kind.versions.iter().find(|version| {
                version.is_served && version.deprecation.is_none() && priority(&version.name).0 >= level
            });
        let advice = better.map(|better| format!("; use {} {kind}", api_version(&self.kind.group, &better.name)));
        Some(format!("{} {kind} is deprecated{}", self.api_version(), advice.unwrap_or_default()))
    }

    /// The response to the deletion of a collection, without its objects.
    pub fn all_deleted(&self) -> Value {
        let details = json!({"group": self.kind.group, "kind": self.kind.names.plural});
        json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "details": details})
    }

    /// The response to a deletion that is done.
    pub fn deleted(&self, name: &str, uid: &str) -> Value {
        let mut details = self.kind.subject(name).to_details();
        details.insert("uid".into(), uid.into());
        json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "details": details})
    }
}

fn rename(object: &mut Value, from: &str, to: &str) {
    if let Some(value) = as_map(object).remove(from) {
        as_map(object).insert(to.into(), value);
    }
}

/// What follows the resourceVersion in a stored text, if the object was checked with this definition. Objects of kinds
/// without a definition count as not checked, because another release can bring another schema.
fn checked<'a>(body: &'a str, beginning: &str, defined_at: u64) -> Option<&'a str> {
    let rest = body.strip_prefix(beginning)?;
    let end = rest.find('"')?;
    (defined_at > 0 && rest[..end].parse() == Ok(defined_at)).then(|| &rest[end..])
}

/// Adds the fields of an object to a text in JSON, behind another field.
fn add_fields(text: &mut Vec<u8>, object: &Value, without: &[&str]) {
    let fields = object.as_object().into_iter().flatten();
    for (field, value) in fields.filter(|(field, _)| !without.contains(&field.as_str())) {
        text.push(b',');
        // Writes to memory do not fail.
        let written = serde_json::to_writer(&mut *text, field).and_then(|()| {
            text.push(b':');
            serde_json::to_writer(&mut *text, value)
        });
        written.unwrap_or_default();
    }
}

/// Selects objects as the client sees them: converted to the requested version, and with the current defaults.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_text_says_which_definition_has_checked_it() {
        let beginning = r#"{"metadata":{"resourceVersion":""#;
        let body = r#"{"metadata":{"resourceVersion":"7","name":"a"}}"#;
        assert_eq!(checked(body, beginning, 7), Some(r#"","name":"a"}}"#));
        assert_eq!((checked(body, beginning, 8), checked(body, "{}", 7)), (None, None));
        assert_eq!(checked(r#"{"metadata":{"resourceVersion":"0"}}"#, beginning, 0), None);
    }
}

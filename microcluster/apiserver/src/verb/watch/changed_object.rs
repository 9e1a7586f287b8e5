//! The object before or after a change, as a watch sees it. All watches of an API version share the work.

use std::sync::Arc;

use crate::kind::selector::Selector;
use crate::store::objects::{ObjectEvent, ObjectView, Stored};
use crate::verb::served_version::Served;
use crate::wire::api_error::Result;

pub(super) struct ChangedObject<'a> {
    pub change: &'a ObjectEvent,
    /// `None` before a creation and after a deletion.
    pub body: Option<&'a str>,
    pub view: &'a ObjectView,
}

impl ChangedObject<'_> {
    /// Whether the object exists, and has the labels and the declared fields that the selector asks for.
    pub async fn is_selected(&self, served: &Served, selector: &Selector) -> Result<bool> {
        if self.body.is_none() || !(selector.has_labels() || selector.has_declared_fields()) {
            return Ok(self.body.is_some());
        }
        if let Some(attributes) = self.view.attributes.get() {
            return Ok(selector.accepts_attributes(attributes));
        }
        let stored = self.converted(served).await?;
        // Another watch may have waited for the same conversion.
        let attributes = match self.view.attributes.get() {
            Some(attributes) => attributes,
            None => {
                let attributes = served.attributes(&stored)?;
                self.view.attributes.get_or_init(|| attributes)
            }
        };
        Ok(selector.accepts_attributes(attributes))
    }

    /// The object with the resource version of the change, converted if a webhook has to do that.
    pub async fn converted(&self, served: &Served) -> Result<Arc<Stored>> {
        if let Some(converted) = self.view.converted.get() {
            return Ok(converted.clone());
        }
        let (ObjectEvent { version, namespace, name, .. }, body) = (self.change, self.body.unwrap_or_default());
        let stored =
            || Stored { version: *version, namespace: namespace.clone(), name: name.clone(), body: body.to_owned() };
        if !served.needs_webhook(body) {
            return Ok(Arc::new(stored()));
        }
        let conversion = self.view.convert(|| {
            let (served, mut stored) = (served.clone(), stored());
            Box::pin(async move {
                served.convert_stored(std::slice::from_mut(&mut stored)).await?;
                Ok(Arc::new(stored))
            })
        });
        conversion.await
    }
}

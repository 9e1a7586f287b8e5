//! The object before or after a change, as a watch sees it. All watches of an API version share the work.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use microcluster::axum::http::StatusCode;
use tokio::time::{Instant, sleep};

use crate::kind::selector::{Attributes, Selector};
use crate::store::objects::{EventView, ObjectEvent, ObjectView, Stored};
use crate::verb::served_version::Served;
use crate::wire::api_error::Result;

const BUSY_WAIT_MAX: Duration = Duration::from_secs(30);
const BUSY_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct ChangedObject<'a> {
    pub change: &'a ObjectEvent,
    /// `None` before a creation and after a deletion.
    pub body: Option<&'a str>,
    pub view: &'a ObjectView,
    /// The resource version that the object had.
    version: Option<u64>,
}

impl<'a> ChangedObject<'a> {
    /// The object before the change, and the one after it.
    pub fn of(change: &'a ObjectEvent, view: &'a EventView) -> [ChangedObject<'a>; 2] {
        let sides = [
            (&change.previous, &view.previous, change.previous_version),
            (&change.body, &view.current, Some(change.version)),
        ];
        sides.map(|(body, view, version)| ChangedObject { change, body: body.as_deref(), view, version })
    }

    /// What selectors test, if another watch or an earlier conversion has computed it.
    pub fn known_attributes(&self, served: &Served) -> Option<&Attributes> {
        self.view.attributes.get().or_else(|| {
            let recalled = served.recall(self.version?)?;
            Some(self.view.attributes.get_or_init(|| recalled))
        })
    }

    /// Whether the object exists, and has the labels and the declared fields that the selector asks for.
    pub async fn is_selected(&self, served: &Served, selector: &Selector) -> Result<bool> {
        if self.body.is_none() || !(selector.has_labels() || selector.has_declared_fields()) {
            return Ok(self.body.is_some());
        }
        if let Some(attributes) = self.known_attributes(served) {
            return Ok(selector.accepts_attributes(attributes));
        }
        let stored = self.converted(served).await?;
        // Another watch may have waited for the same conversion.
        let attributes = match self.view.attributes.get() {
            Some(attributes) => attributes,
            None => {
                let attributes = served.attributes(&stored)?;
                if let Some(version) = self.version {
                    served.remember(version, &attributes);
                }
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
        if !served.needs_webhook(self.body.unwrap_or_default()) {
            return Ok(Arc::new(self.stored()));
        }
        self.view.convert(|| Box::pin(convert_alone(served.clone(), self.stored()))).await
    }

    fn stored(&self) -> Stored {
        let (ObjectEvent { version, namespace, name, .. }, body) = (self.change, self.body.unwrap_or_default());
        Stored { version: *version, namespace: namespace.clone(), name: name.clone(), body: body.to_owned() }
    }
}

/// Lets the conversions of these objects share one call of the webhook, as long as the result is kept. Each call wakes
/// all watches, and with a call for each object they could not catch up with a burst.
pub(super) fn convert_together(served: &Served, mut objects: Vec<ChangedObject<'_>>) -> Vec<impl Send + use<>> {
    let Some(webhook) = served.kind.webhook.as_ref().filter(|_| objects.len() > 1) else { return Vec::new() };
    let _batching = webhook.batching.lock();
    objects
        .retain(|object| !object.view.has_conversion() && object.body.is_some_and(|body| served.needs_webhook(body)));
    if objects.len() < 2 {
        return Vec::new();
    }
    let (converter, mut all): (_, Vec<Stored>) = (served.clone(), objects.iter().map(ChangedObject::stored).collect());
    let call = async move {
        converter.convert_stored(&mut all).await.ok()?;
        Some(all.into_iter().map(Arc::new).collect::<Arc<[_]>>())
    };
    let call = call.boxed().shared();
    let join = |(index, object): (usize, &ChangedObject<'_>)| {
        let (call, alone) = (call.clone(), convert_alone(served.clone(), object.stored()));
        object.view.join(|| {
            Box::pin(async move {
                match call.await {
                    Some(all) => Ok(all[index].clone()),
                    // An object that the webhook rejects must not end the watches of other objects.
                    None => alone.await,
                }
            })
        })
    };
    objects.iter().enumerate().map(join).collect()
}

/// Waits for a busy webhook, because an error would end all watches, and their clients would add to the load.
async fn convert_alone(served: Served, mut stored: Stored) -> Result<Arc<Stored>> {
    let deadline = Instant::now() + BUSY_WAIT_MAX;
    loop {
        match served.convert_stored(std::slice::from_mut(&mut stored)).await {
            Err(error) if error.code == StatusCode::TOO_MANY_REQUESTS && Instant::now() < deadline => {
                sleep(BUSY_PAUSE).await
            }
            converted => return converted.map(|()| Arc::new(stored)),
        }
    }
}

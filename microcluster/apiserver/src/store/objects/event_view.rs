//! What the watches of one API version share of a change: the converted objects, what selectors test of them, and the
//! encoded events. The first watch that needs a part computes it.

use std::sync::{Arc, OnceLock};

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared, WeakShared};
use microcluster::axum::body::Bytes;
use parking_lot::Mutex;

use super::Stored;
use crate::kind::selector::Attributes;
use crate::wire::api_error::Result;
use crate::wire::request::Form;

/// The most views that a change keeps. Usually, all watches need the same one.
const VIEWS_MAX: usize = 4;
/// The most encoded events that a view keeps of each object.
const TEXTS_MAX: usize = 3;

type Conversion = BoxFuture<'static, Result<Arc<Stored>>>;

/// The views of one change.
#[derive(Debug, Default)]
pub(super) struct Views(Mutex<Vec<(ViewKey, Arc<EventView>)>>);

/// An API version of a kind, as one revision of its CRD defines it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ViewKey {
    pub api_version: String,
    pub defined_at: u64,
}

/// A change in one API version.
#[derive(Debug, Default)]
pub(crate) struct EventView {
    pub previous: ObjectView,
    pub current: ObjectView,
}

/// The object before or after a change, in one API version.
#[derive(Debug, Default)]
pub(crate) struct ObjectView {
    pub attributes: OnceLock<Attributes>,
    /// The result of the conversion webhook.
    pub converted: OnceLock<Arc<Stored>>,
    /// Weak, so that a call is cancelled with its last watch.
    converting: Mutex<Option<WeakShared<Conversion>>>,
    texts: Mutex<Vec<(TextKey, Bytes)>>,
}

/// The type of an event, and how it is encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TextKey {
    pub event: &'static str,
    pub form: Form,
    pub is_protobuf: bool,
}

impl Views {
    pub fn of(&self, key: &ViewKey) -> Arc<EventView> {
        let mut views = self.0.lock();
        if let Some((_, view)) = views.iter().find(|(known, _)| known == key) {
            return view.clone();
        }
        let view = Arc::<EventView>::default();
        if views.len() < VIEWS_MAX {
            views.push((key.clone(), view.clone()));
        }
        view
    }
}

impl ObjectView {
    /// Whether the object is converted, or about to be.
    pub fn has_conversion(&self) -> bool {
        self.converted.get().is_some() || self.converting.lock().as_ref().and_then(WeakShared::upgrade).is_some()
    }

    /// Joins the running conversion, or starts one. Any waiting watch drives it, so a stalled client delays no other.
    /// A failure is not kept.
    pub fn join(&self, start: impl FnOnce() -> Conversion) -> Shared<Conversion> {
        let mut converting = self.converting.lock();
        if let Some(converted) = self.converted.get() {
            return std::future::ready(Ok(converted.clone())).boxed().shared();
        }
        let running = converting.as_ref().and_then(WeakShared::upgrade);
        let running = running.filter(|running| !matches!(running.peek(), Some(Err(_))));
        let conversion = running.unwrap_or_else(|| start().shared());
        *converting = conversion.downgrade();
        conversion
    }

    /// Waits for the conversion that [`ObjectView::join`] gives.
    pub async fn convert(&self, start: impl FnOnce() -> Conversion) -> Result<Arc<Stored>> {
        let conversion = self.join(start);
        // The original keeps the result available until it is stored.
        let converted = conversion.clone().await?;
        Ok(self.converted.get_or_init(|| converted).clone())
    }

    pub fn known_text(&self, key: TextKey) -> Option<Bytes> {
        self.texts.lock().iter().find(|(known, _)| *known == key).map(|(_, text)| text.clone())
    }

    /// The encoded event. Other watches wait while `encode` runs.
    pub fn text(&self, key: TextKey, encode: impl FnOnce() -> Result<Bytes>) -> Result<Bytes> {
        let mut texts = self.texts.lock();
        if let Some((_, text)) = texts.iter().find(|(known, _)| *known == key) {
            return Ok(text.clone());
        }
        let text = encode()?;
        if texts.len() < TEXTS_MAX {
            texts.push((key, text.clone()));
        }
        Ok(text)
    }
}

//! The event source of a watch: the history of stored objects, or the application's lists.

use std::sync::Arc;

use super::Store;
use super::computed::ComputedChanges;
use super::watch_history::{ObjectEvent, ObjectHistory, StoredChanges};
use crate::kind::crd::Kind;
use crate::wire::api_error::Result;

/// The changes of one kind.
pub(crate) enum Changes {
    Stored(Box<StoredChanges>),
    Computed(ComputedChanges),
}

impl Changes {
    /// The changes after a version: of the whole kind, or only those in a namespace or of one object in it. Other
    /// changes can be among them. Fails if some of the changes are lost.
    pub async fn after(
        store: Store,
        history: ObjectHistory,
        kind: Arc<Kind>,
        place: (Option<&str>, Option<&str>),
        version: u64,
    ) -> Result<Changes> {
        if let Some((objects, state)) = store.computed {
            return Ok(Changes::Computed(ComputedChanges::after(objects, state, version)?));
        }
        let changes = StoredChanges::after(store, history, kind, place, version).await?;
        Ok(Changes::Stored(Box::new(changes)))
    }

    /// The next change. `None` if the client has to watch again from its last version. Dropping the future loses
    /// nothing.
    pub async fn next(&mut self) -> Option<Result<Arc<ObjectEvent>>> {
        match self {
            Changes::Stored(changes) => changes.next().await,
            Changes::Computed(changes) => changes.next().await,
        }
    }

    /// The version up to which the caller has all changes.
    pub fn version(&self) -> u64 {
        match self {
            Changes::Stored(changes) => changes.version(),
            Changes::Computed(changes) => changes.version(),
        }
    }
}

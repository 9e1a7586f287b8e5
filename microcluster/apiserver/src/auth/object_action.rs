//! Application-defined actions on objects, such as `POST …/hosts/h1/reboot`.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use microcluster::State;
use serde_json::Value;

use crate::auth::requester::Requester;
use crate::wire::admission_error::Refused;

/// A client's call to an action. See `Kinds::action`, in the feature `kube`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Invocation<K> {
    /// The current object.
    pub object: K,
    /// The request body, or `null` if it is empty.
    pub body: Value,
    /// The user who made the request.
    pub user: Requester,
    /// Whether the request is a dry run.
    pub is_dry_run: bool,
    /// The daemon's state.
    pub state: State,
}

type Work = dyn Fn(Invocation<Value>) -> BoxFuture<'static, Result<Value, Refused>> + Send + Sync;

/// An action on the objects of one kind.
#[derive(Clone)]
pub(crate) struct ObjectAction {
    /// The plural name of the kind with its group.
    pub resource: String,
    pub name: String,
    work: Arc<Work>,
}

impl fmt::Debug for ObjectAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.resource, self.name)
    }
}

impl ObjectAction {
    #[cfg(feature = "kube")]
    pub fn new<K, R>(
        resource: String,
        name: impl Into<String>,
        work: impl Fn(Invocation<K>) -> R + Send + Sync + 'static,
    ) -> ObjectAction
    where
        K: serde::de::DeserializeOwned + Send + 'static,
        R: Future<Output = Result<Value, Refused>> + Send + 'static,
    {
        let work = Arc::new(work);
        let typed = move |invocation: Invocation<Value>| {
            let work = work.clone();
            async move {
                let Invocation { object, body, user, is_dry_run, state } = invocation;
                let object = K::deserialize(object).map_err(Refused::unreadable)?;
                work(Invocation { object, body, user, is_dry_run, state }).await
            }
        };
        ObjectAction { resource, name: name.into(), work: Arc::new(move |invocation| Box::pin(typed(invocation))) }
    }

    pub async fn run(&self, invocation: Invocation<Value>) -> Result<Value, Refused> {
        (self.work)(invocation).await
    }
}

//! The trait through which an application provides the objects of a kind.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use microcluster::{Error, State};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::auth::admission_rules::Change;
use crate::kind::crd::Write;
use crate::wire::admission_error::Refused;

type Result<T, E = Error> = std::result::Result<T, E>;

/// How often watches compare the objects of a source that does not report its changes.
const INTERVAL: Duration = Duration::from_secs(1);

/// Provides the objects of a kind that the server does not store. See `Kinds::serve`, in the feature `kube`.
///
/// Any async function that takes a [`State`] and returns the objects is a source. The server implements get, selectors,
/// pagination and watches by listing the objects and comparing the results. While a watch is open, it lists every
/// second, or whenever [`Source::changed`] returns:
///
#[cfg_attr(feature = "kube", doc = "```")]
#[cfg_attr(not(feature = "kube"), doc = "```ignore")]
/// use kube::CustomResource;
/// use microcluster::db::Consistency;
/// use microcluster::{Result, State};
/// use microcluster_apiserver::{Kinds, Source};
/// use schemars::JsonSchema;
/// use serde::{Deserialize, Serialize};
///
/// /// How many hosts a zone has.
/// #[derive(CustomResource, Clone, Debug, Serialize, Deserialize, JsonSchema)]
/// #[kube(group = "fleet.example", version = "v1", kind = "Zone")]
/// struct ZoneSpec {
///     hosts: i64,
/// }
///
/// /// The zones, counted in an application table.
/// struct Zones;
///
/// impl Source<Zone> for Zones {
///     async fn list(&self, state: &State) -> Result<Vec<Zone>> {
///         let sql = "SELECT zone, count(*) FROM hosts GROUP BY zone";
///         let rows: Vec<(String, i64)> = state.database()?.query_as(Consistency::Linearizable, sql, ()).await?;
///         Ok(rows.into_iter().map(|(name, hosts)| Zone::new(&name, ZoneSpec { hosts })).collect())
///     }
///
///     async fn changed(&self, state: &State) -> Result<()> {
///         state.database()?.watch_rows(["hosts"]).changed().await?;
///         Ok(())
///     }
/// }
///
/// let kinds = Kinds::new().serve::<Zone>(Zones);
/// # let _ = kinds;
/// ```
pub trait Source<K>: Send + Sync + 'static {
    /// The operations that [`Source::write`] supports. Empty by default, so that all writes fail with 405.
    const WRITES: &'static [Write] = &[];

    /// Returns all current objects. Each needs a name, and may have other metadata such as labels and a creation
    /// timestamp.
    ///
    /// # Errors
    /// An error fails the request. Watches stay open and retry after a delay.
    fn list(&self, state: &State) -> impl Future<Output = Result<Vec<K>>> + Send;

    /// Waits until the objects may have changed. The default waits one second. The server calls this before each
    /// [`Source::list`], so that no change is missed in between.
    ///
    /// # Errors
    /// After an error, watches list the objects again after a delay.
    fn changed(&self, _state: &State) -> impl Future<Output = Result<()>> + Send {
        async {
            tokio::time::sleep(INTERVAL).await;
            Ok(())
        }
    }

    /// Applies a client's write, after schema validation and admission. [`Change::old`] is `None` on create, and
    /// [`Change::new`] is `None` on delete. [`Source::list`] must reflect the result.
    ///
    /// # Errors
    /// The error is returned to the client.
    fn write(&self, _change: Change<K>) -> impl Future<Output = Result<(), Refused>> + Send {
        async { Err(Refused::forbidden("the application does not accept writes to these objects")) }
    }
}

impl<K, F, R> Source<K> for F
where
    F: Fn(State) -> R + Send + Sync + 'static,
    R: Future<Output = Result<Vec<K>>> + Send + 'static,
{
    fn list(&self, state: &State) -> impl Future<Output = Result<Vec<K>>> + Send {
        self(state.clone())
    }
}

type Work<Q, T, E = Error> = Arc<dyn Fn(Q) -> BoxFuture<'static, Result<T, E>> + Send + Sync>;

/// The source of a kind, with its objects as JSON.
#[derive(Clone)]
pub(crate) struct AnySource {
    /// The plural name of the kind with its group.
    pub resource: String,
    pub is_namespaced: bool,
    list: Work<State, Vec<Value>>,
    changed: Work<State, ()>,
    pub writes: &'static [Write],
    write: Work<Change<Value>, (), Refused>,
}

impl fmt::Debug for AnySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AnySource").field(&self.resource).finish()
    }
}

impl AnySource {
    pub fn new<K, S>(resource: impl Into<String>, is_namespaced: bool, source: S) -> AnySource
    where
        K: Serialize + DeserializeOwned + Send + 'static,
        S: Source<K>,
    {
        let (source, resource) = (Arc::new(source), resource.into());
        let (lister, name) = (source.clone(), resource.clone());
        let list = move |state: State| -> BoxFuture<'static, _> {
            let (source, name) = (lister.clone(), name.clone());
            Box::pin(async move {
                let objects = source.list(&state).await?;
                let objects: serde_json::Result<_> = objects.iter().map(serde_json::to_value).collect();
                objects.map_err(|error| Error::internal(format!("cannot serialize an object of {name}: {error}")))
            })
        };
        let waiter = source.clone();
        let changed = move |state: State| -> BoxFuture<'static, _> {
            let source = waiter.clone();
            Box::pin(async move { source.changed(&state).await })
        };
        let write = move |change: Change<Value>| -> BoxFuture<'static, _> {
            let source = source.clone();
            Box::pin(async move { source.write(change.typed::<K>()?).await })
        };
        let (list, changed, write) = (Arc::new(list), Arc::new(changed), Arc::new(write));
        AnySource { resource, is_namespaced, list, changed, writes: S::WRITES, write }
    }

    pub async fn list(&self, state: &State) -> Result<Vec<Value>> {
        (self.list)(state.clone()).await
    }

    pub async fn changed(&self, state: &State) -> Result<()> {
        (self.changed)(state.clone()).await
    }

    pub async fn write(&self, change: Change<Value>) -> Result<(), Refused> {
        (self.write)(change).await
    }
}

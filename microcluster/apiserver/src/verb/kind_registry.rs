//! This member's registry of kinds, reloaded when CRDs change.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};

use microcluster::State;
use microcluster_db::internal::PerDatabase;
use parking_lot::Mutex;
use serde_json::Value;

use crate::kind::conversion::Conversions;
use crate::kind::crd::{Builtin, DEFINITIONS, Kind};
use crate::store::objects::{Computed, Edition, Freshness, Place, Store, Stored};
use crate::verb::kind_snapshot::Catalog;
use crate::wire::api_error::Result;

/// The kinds by the names of their definitions.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    pub builtin: Builtin,
    cache: PerDatabase<Cache>,
    /// What the application adds to the definitions.
    additions: OnceLock<HashMap<String, Additions>>,
}

#[derive(Debug, Default)]
struct Cache {
    kinds: Mutex<HashMap<String, CachedKind>>,
    /// All kinds, and a version of the store up to which they have all changes.
    catalog: Mutex<Option<(u64, Arc<Catalog>)>>,
}

/// A kind as it was read last.
#[derive(Clone, Debug)]
struct CachedKind {
    edition: Edition,
    kind: Arc<Kind>,
    /// The log index at which the definition had this edition, if requests have asked.
    at: Option<u64>,
}

/// What a definition cannot say about a kind of the application.
#[derive(Clone, Debug, Default)]
pub(crate) struct Additions {
    /// Whether the application installs the definition.
    pub is_managed: bool,
    pub conversions: Conversions,
    /// The names of the actions.
    pub actions: Vec<String>,
    /// The objects, if the application serves them itself.
    pub objects: Option<Arc<Computed>>,
}

impl Registry {
    pub fn new(builtin: Builtin) -> Registry {
        Registry { builtin, ..Registry::default() }
    }

    /// Says what the application adds to the definitions, by their names, before the first request.
    pub fn describe(&self, additions: HashMap<String, Additions>) {
        // The first description stays.
        self.additions.set(additions).unwrap_or_default();
    }

    /// The objects of a kind, if the application serves them itself.
    pub fn computed(&self, resource: &str) -> Option<Arc<Computed>> {
        self.additions.get()?.get(resource)?.objects.clone()
    }

    /// Whether the application installs the definition with this name.
    pub fn is_managed(&self, resource: &str) -> bool {
        self.additions.get().and_then(|all| all.get(resource)).is_some_and(|added| added.is_managed)
    }

    /// The kind with this plural name, if clients can use it.
    pub async fn find(&self, store: &Store, group: &str, plural: &str) -> Result<Option<Arc<Kind>>> {
        if let Some(kind) = self.builtin.find(group, plural) {
            return Ok(Some(kind.clone()));
        }
        // Otherwise a permission for `example.com` would open the kinds of `acme.example.com`.
        if plural.contains('.') {
            return Ok(None);
        }
        let resource = [plural, ".", group].concat();
        // Before the query, which may show later writes too.
        let now = store.seen_index();
        let cache = store.cache(&self.cache);
        // Most requests come when nothing has been written since the last one.
        if let Some(known) = cache.kinds.lock().get(&resource).filter(|known| known.at == Some(now)) {
            return Ok(Some(known.kind.clone()).filter(|kind| kind.is_established));
        }
        let Some(edition) = store.edition(&resource).await? else { return Ok(None) };
        let kind = match cache.known(&resource, edition, Some(now)) {
            Some(kind) => Some(kind),
            None => self.read(store, &resource, edition).await?,
        };
        Ok(kind.filter(|kind| kind.is_established))
    }

    /// Reads a definition that has had the edition `seen` a moment ago.
    async fn read(&self, store: &Store, resource: &str, seen: Edition) -> Result<Option<Arc<Kind>>> {
        let place = Place { resource: DEFINITIONS, namespace: "", name: resource };
        let is_managed = self.is_managed(resource);
        // On both sides of the read, which a restore can directly precede, or the leader's installation follow.
        let before = if is_managed { store.spec_before_restore(resource).await? } else { None };
        let Some(stored) = store.read(Freshness::Own, place).await? else { return Ok(None) };
        let before = if is_managed && before.is_none() { store.spec_before_restore(resource).await? } else { before };
        let Some(kind) = parse(&stored, before).await else { return Ok(None) };
        Ok(Some(self.learn(&store.cache(&self.cache), resource, kind, seen.with_version(stored.version))))
    }

    /// All kinds that clients can use.
    pub async fn all(&self, store: &Store) -> Result<Arc<Catalog>> {
        let cache = store.cache(&self.cache);
        let (known_at, known) = cache.catalog.lock().clone().unzip();
        let (newest, are_same) = store.same_definitions_since(known_at.unwrap_or_default()).await?;
        let catalog = match known {
            Some(catalog) if are_same => catalog,
            known => {
                let read = self.read_all(store, &cache).await?;
                // Many writes to other kinds lead here too, and must not discard the cached documents.
                known.filter(|known| known.is_same(&read)).unwrap_or_else(|| Arc::new(read))
            }
        };
        *cache.catalog.lock() = Some((newest, catalog.clone()));
        Ok(catalog)
    }

    async fn read_all(&self, store: &Store, cache: &Cache) -> Result<Catalog> {
        let stored: BTreeMap<String, Edition> = store.editions().await?.into_iter().collect();
        cache.kinds.lock().retain(|name, _| stored.contains_key(name));
        let mut kinds = self.builtin.kinds().to_vec();
        // A kind that is built in now may have had a definition in an earlier version.
        for (name, edition) in stored.iter().filter(|(name, _)| !self.builtin.has(name)) {
            kinds.extend(match cache.known(name, *edition, None) {
                Some(kind) => Some(kind),
                None => self.read(store, name, *edition).await?,
            });
        }
        kinds.retain(|kind| kind.is_established);
        Ok(Catalog::new(kinds))
    }

    /// Whether clients have used the kind.
    pub fn is_known(&self, state: &State, group: &str, plural: &str) -> bool {
        let is_cached = |database| self.cache.of(&database).kinds.lock().contains_key(&format!("{plural}.{group}"));
        self.builtin.find(group, plural).is_some() || state.database().is_ok_and(is_cached)
    }

    fn learn(&self, cache: &Cache, resource: &str, mut kind: Kind, edition: Edition) -> Arc<Kind> {
        if let Some(added) = self.additions.get().and_then(|all| all.get(resource)) {
            (kind.conversions, kind.actions) = (added.conversions.clone(), added.actions.clone());
            kind.computed = added.objects.as_ref().map(|objects| objects.writes());
        }
        kind.webhook.take_if(|_| !kind.conversions.is_empty());
        let mut kinds = cache.kinds.lock();
        // Concurrent requests share one kind, and with it the connections and the cache of its webhook.
        if let Some(known) = kinds.get(resource).filter(|known| known.edition == edition) {
            return known.kind.clone();
        }
        let kind = Arc::new(kind);
        kinds.insert(resource.to_owned(), CachedKind { edition, kind: kind.clone(), at: None });
        kind
    }
}

impl Cache {
    /// The kind, if its definition still has this edition. `at` is the log index from which the caller knows that.
    fn known(&self, resource: &str, edition: Edition, at: Option<u64>) -> Option<Arc<Kind>> {
        let mut kinds = self.kinds.lock();
        let known = kinds.get_mut(resource).filter(|known| known.edition == edition)?;
        known.at = at.or(known.at);
        Some(known.kind.clone())
    }
}

/// The kind of a definition as it is stored now.
pub(crate) async fn read_kind(store: &Store, resource: &str) -> Result<Option<Arc<Kind>>> {
    let place = Place { resource: DEFINITIONS, namespace: "", name: resource };
    let Some(stored) = store.read(Freshness::Newest, place).await? else { return Ok(None) };
    Ok(parse(&stored, None).await.map(Arc::new))
}

/// Reads a definition. A large one takes a while, so this happens on a thread that may block.
async fn parse(definition: &Stored, spec_before_restore: Option<Value>) -> Option<Kind> {
    let (name, body, defined_at) = (definition.name.clone(), definition.body.clone(), definition.version);
    let parsed = tokio::task::spawn_blocking(move || {
        let definition: Value = serde_json::from_str(&body).map_err(|error| error.to_string())?;
        let kind = Kind::parse_stored(&definition).map_err(|errors| format!("{errors:?}"))?;
        let is_from_backup = spec_before_restore.is_some_and(|spec| spec != definition["spec"]);
        Ok::<_, String>(Kind { defined_at, is_from_backup, ..kind })
    });
    let parsed = parsed.await.inspect_err(|error| tracing::error!(name, %error, "failed to read a CRD")).ok()?;
    parsed.inspect_err(|error| tracing::error!(name, error, "a stored CRD is invalid")).ok()
}

//! Kinds registered by modules: validates them at startup, and installs their CRDs once all members have them.
//! After a restore, the CRDs that were in force are installed again without asking the members.

mod builder;
mod install;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use data_encoding::HEXLOWER;
use microcluster::State;
use microcluster::changes::Kept;
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::auth::admission_rules::Rule;
use crate::auth::object_action::ObjectAction;
use crate::auth::rbac::CustomKinds;
use crate::kind::crd::DEFINITIONS;
use crate::server::dispatch::Service;
use crate::store::members;
use crate::store::objects::{Computed, Key, Store};
use crate::verb::kind_registry::Additions;
use crate::verb::served_version::Served;
use crate::wire::admission_error::Refused;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::name;
use crate::wire::request::ResourcePath;

pub use builder::Kinds;
pub(crate) use builder::check;

/// The kinds and rules of all modules.
#[derive(Debug)]
pub(crate) struct ApplicationKinds {
    /// By the names of their definitions.
    definitions: Arc<BTreeMap<String, Own>>,
    pub rules: Arc<[Rule]>,
    pub actions: Arc<[ObjectAction]>,
    /// What the application adds to the definitions, by their names.
    pub additions: HashMap<String, Additions>,
}

/// A definition of this daemon.
#[derive(Debug)]
struct Own {
    definition: Value,
    /// Tells members whether they have the same definition.
    digest: String,
    /// Whether the cluster has had a definition of this name.
    is_provided: AtomicBool,
}

impl ApplicationKinds {
    /// `kept` is for the histories of objects that the application serves.
    pub fn of(state: &State, kept: Kept) -> ApplicationKinds {
        let kinds = state.parts::<Kinds>();
        let definitions = kinds.iter().flat_map(|kinds| &kinds.definitions).map(|definition| {
            let digest = HEXLOWER.encode(&Sha256::digest(definition["spec"].to_string()));
            let own = Own { definition: definition.clone(), digest, is_provided: AtomicBool::new(false) };
            (name(definition).to_owned(), own)
        });
        let definitions: Arc<BTreeMap<String, Own>> = Arc::new(definitions.collect());
        let protection = protection(definitions.clone());
        let rules = kinds.iter().flat_map(|kinds| kinds.rules.clone()).chain([protection]).collect();
        let actions: Arc<[ObjectAction]> = kinds.iter().flat_map(|kinds| kinds.actions.clone()).collect();
        let mut additions: HashMap<String, Additions> = HashMap::new();
        for name in definitions.keys() {
            additions.entry(name.clone()).or_default().is_managed = true;
        }
        for (resource, conversions) in kinds.iter().flat_map(|kinds| kinds.conversions.clone()) {
            additions.entry(resource).or_default().conversions = conversions;
        }
        for action in actions.iter() {
            additions.entry(action.resource.clone()).or_default().actions.push(action.name.clone());
        }
        let sources = kinds.iter().flat_map(|kinds| kinds.sources.clone()).chain([members::source()]);
        for source in sources {
            let added = additions.entry(source.resource.clone()).or_default();
            added.objects = Some(Computed::new(source, kept));
        }
        ApplicationKinds { definitions, rules, actions, additions }
    }

    /// The namespaced kinds of this daemon, with their actions.
    pub fn namespaced(&self) -> CustomKinds {
        let namespaced = self.definitions.iter().filter(|(_, own)| own.definition["spec"]["scope"] == "Namespaced");
        let actions = |name: &str| self.additions.get(name).map(|added| added.actions.clone()).unwrap_or_default();
        namespaced.map(|(name, _)| (name.clone(), actions(name))).collect()
    }

    /// The definitions of this daemon by name, each with its digest.
    pub fn digests(&self) -> BTreeMap<String, String> {
        self.definitions.iter().map(|(name, own)| (name.clone(), own.digest.clone())).collect()
    }

    /// Adds the definition before the first request for a kind, because hooks run before the job that adds them all.
    pub async fn provide(&self, service: &Service, state: &State, path: &ResourcePath) -> Result<()> {
        if self.definitions.is_empty() {
            return Ok(());
        }
        let Some(own) = self.definitions.get(&format!("{}.{}", path.plural, path.group)) else {
            return Ok(());
        };
        if own.is_provided.load(Ordering::Relaxed) {
            return Ok(());
        }
        let lacking = Box::pin(install::install(service, state, own, false)).await?;
        if lacking.is_empty() {
            return Ok(());
        }
        Err(ApiError::unavailable(format!(
            "the kind {} is new in this release and is unavailable until all members have it; waiting for {}",
            name(&own.definition),
            lacking.join(", ")
        )))
    }

    /// Adds all definitions, and replaces those of an earlier release. The result says which of them wait for which
    /// members.
    pub async fn install(&self, service: &Service, state: &State) -> Result<BTreeMap<&str, Vec<String>>> {
        let mut waiting = BTreeMap::new();
        let mut failure = None;
        for (name, own) in self.definitions.iter() {
            match install::install(service, state, own, true).await {
                Ok(lacking) if lacking.is_empty() => {}
                Ok(lacking) => drop(waiting.insert(name.as_str(), lacking)),
                // The other kinds may be rejecting writes until they are installed.
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        failure.map_or(Ok(()), Err)?;
        if waiting.is_empty() {
            let converted = self.additions.iter().filter(|(_, added)| !added.conversions.is_empty());
            for (resource, _) in converted {
                migrate_storage_versions(service, state, resource).await?;
            }
        }
        Ok(waiting)
    }
}

/// Keeps clients from changing the definitions of the application, which rely on its code.
fn protection(definitions: Arc<BTreeMap<String, Own>>) -> Rule {
    Rule::for_all(move |change| {
        let spec = |object: &Option<Value>| object.as_ref().map(|object| object["spec"].clone());
        let name = change.old.as_ref().map(|old| name(old).to_owned()).unwrap_or_default();
        let is_own = change.resource == DEFINITIONS && definitions.contains_key(&name);
        let is_rejected = is_own && spec(&change.old) != spec(&change.new);
        async move {
            match is_rejected {
                true => Err(Refused::forbidden(format!(
                    "the CRD {name} is managed by the application and cannot be changed"
                ))),
                false => Ok(change),
            }
        }
    })
    .only_for(DEFINITIONS)
}

/// Rewrites the objects of a kind that the application converts. One that cannot be converted stays as it is.
async fn migrate_storage_versions(service: &Service, state: &State, resource: &str) -> Result<()> {
    let store = Store::new(state.database()?);
    let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));
    let kind = service.registry.find(&store, group, plural).await?;
    let Some(served) = kind.and_then(Served::stored) else { return Ok(()) };
    let (mut after, mut count) = (Key::default(), 0);
    loop {
        let old = store.in_other_version(resource, &served.api_version(), &after).await?;
        let Some(last) = old.last() else { break };
        after = last.stored.key();
        let new = old.into_iter().filter_map(|stored| {
            // The failure is in the log.
            let body = served.show(&stored.stored).and_then(|object| served.to_body(&object, None)).ok()?;
            Some((stored, body))
        });
        let new: Vec<_> = new.collect();
        count += new.len();
        // An object that has changed meanwhile has the new version already.
        store.replace_all(new).await?;
    }
    if count > 0 {
        tracing::info!(resource, count, version = served.api_version(), "migrated objects to the storage version");
    }
    Ok(())
}

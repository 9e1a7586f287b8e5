//! Cascading deletion: handles the dependents of a deleted owner.

use std::collections::HashMap;
use std::sync::Arc;

use microcluster::axum::http::StatusCode;
use serde_json::Value;

use super::{Collector, FOREGROUND};
use crate::kind::crd::Kind;
use crate::store::objects::{Dependent, Found};
use crate::verb::server_side_apply::disown_changed;
use crate::verb::write::{self, Target, is_free};
use crate::wire::api_error::Result;
use crate::wire::object::{api_version, map, text};
use crate::wire::request::DeleteOptions;

/// The state of an owner, as a dependent sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OwnerState {
    /// It exists, or the server does not have its kind.
    Present,
    /// It is being deleted, and waits for its dependents.
    Waiting,
    Absent,
}

/// What to do with a dependent.
enum DependentAction {
    Keep,
    /// Some of its owners remain. Holds the object without its references to the other owners.
    Forget(Value),
    /// With `in_foreground`, the object waits for the deletion of its own dependents.
    Delete {
        in_foreground: bool,
        object: Value,
    },
}

/// An owner that is there.
struct Seen {
    namespace: String,
    is_waiting: bool,
}

/// The owners that were read for a list of dependents, by their uids.
#[derive(Default)]
struct Owners {
    found: HashMap<String, Option<Seen>>,
    /// One that was deleted. The others that are missing may belong to kinds that the server does not have.
    gone: Option<String>,
}

impl Collector {
    /// Deletes the dependents that have no other owner. `false` if some of them have changed meanwhile.
    pub(super) async fn delete_dependents(&self, owner: &str, is_gone: bool) -> Result<bool> {
        let mut owners = Owners { gone: is_gone.then(|| owner.to_owned()), ..Owners::default() };
        let mut is_done = true;
        let (mut page, mut failed) = (self.store.dependents(owner, None).await?, None);
        while let Some(last) = page.last() {
            for together in page.chunk_by(is_together) {
                match self.judge_all(together, &mut owners).await {
                    Ok(is_all) => is_done &= is_all,
                    Err(failure) => failed = Some(failure),
                }
            }
            page = self.store.dependents(owner, Some(last)).await?;
        }
        failed.map_or(Ok(is_done), Err)
    }

    /// Takes an owner out of the references of its dependents. `false` if some of them have changed meanwhile.
    pub(super) async fn leave_dependents(&self, owner: &str) -> Result<bool> {
        let mut is_done = true;
        let mut page = self.store.dependents(owner, None).await?;
        while let Some(last) = page.last() {
            let mut changed = Vec::new();
            for Dependent { found, .. } in &page {
                let Some(target) = self.own_target(&found.resource, &found.stored.namespace) else { continue };
                let object =
                    without_owners(&target, &target.served.show(&found.stored)?, |reference| reference["uid"] == owner);
                changed.push((found.clone(), target.served.to_body(&object, None)?));
            }
            is_done &= self.store.replace_all(changed).await?;
            page = self.store.dependents(owner, Some(last)).await?;
        }
        Ok(is_done)
    }

    /// Handles dependents of one kind in one namespace.
    async fn judge_all(&self, dependents: &[Dependent], owners: &mut Owners) -> Result<bool> {
        let Some(Found { resource, stored, .. }) = dependents.first().map(|first| &first.found) else {
            return Ok(true);
        };
        let Some(target) = self.own_target(resource, &stored.namespace) else { return Ok(true) };
        let (mut free, mut changed, mut is_done) = (Vec::new(), Vec::new(), true);
        let mut failed = None;
        for dependent in dependents.iter().filter(|dependent| !dependent.found.is_deleting) {
            let action = match self.action_for(&target, dependent, owners).await {
                Ok(action) => action,
                Err(failure) => {
                    // The others continue.
                    failed = Some(failure);
                    continue;
                }
            };
            match action {
                DependentAction::Keep => {}
                DependentAction::Forget(object) => {
                    changed.push((dependent.found.clone(), target.served.to_body(&object, None)?));
                }
                DependentAction::Delete { in_foreground: false, object } if is_free(&target, &object) => {
                    free.push(&dependent.found.stored);
                }
                DependentAction::Delete { in_foreground, object } => {
                    is_done &= self.delete(&target, &dependent.found, object, in_foreground).await?;
                }
            }
        }
        is_done &= self.store.replace_all(changed).await?;
        is_done &= write::delete_free(&target, &free).await?;
        failed.map_or(Ok(is_done), Err)
    }

    async fn action_for(&self, target: &Target, dependent: &Dependent, owners: &mut Owners) -> Result<DependentAction> {
        let object = target.served.show(&dependent.found.stored)?;
        let references = object["metadata"]["ownerReferences"].as_array().cloned().unwrap_or_default();
        let mut states = Vec::with_capacity(references.len());
        for reference in &references {
            let uid = text(reference, "/uid");
            if !owners.found.contains_key(uid) {
                owners.found.insert(uid.into(), self.store.find(uid).await?.map(Seen::new));
            }
            let found = owners.found.get(uid).and_then(Option::as_ref);
            let group = text(reference, "/apiVersion").split_once('/').map_or("", |(group, _)| group);
            states.push(match found {
                // The host may have orphaned the dependents, but cannot see this one.
                _ if self.is_left_to_host(group) => OwnerState::Present,
                None if owners.gone.as_deref() == Some(uid) => OwnerState::Absent,
                found => self.owner(reference, found, &dependent.found.stored.namespace),
            });
        }
        let has = |state| states.contains(&state);
        Ok(match has(OwnerState::Present) {
            true if !has(OwnerState::Absent) && !has(OwnerState::Waiting) => DependentAction::Keep,
            true => {
                let mut states = states.into_iter();
                DependentAction::Forget(without_owners(target, &object, |_| states.next() != Some(OwnerState::Present)))
            }
            false => DependentAction::Delete { in_foreground: dependent.is_owner && has(OwnerState::Waiting), object },
        })
    }

    /// The state of an owner. An owner in another namespace counts as absent.
    fn owner(&self, reference: &Value, found: Option<&Seen>, namespace: &str) -> OwnerState {
        let is_own = |kind: &&Arc<Kind>| {
            let mut versions = kind.versions.iter().map(|version| api_version(&kind.group, &version.name));
            // The application alone knows the objects that it serves.
            kind.computed.is_none()
                && kind.names.kind == text(reference, "/kind")
                && versions.any(|api_version| api_version == text(reference, "/apiVersion"))
        };
        match found {
            Some(seen) if !["", namespace].contains(&seen.namespace.as_str()) => {
                // An object without a namespace cannot say in which one its owner is.
                if namespace.is_empty() { OwnerState::Present } else { OwnerState::Absent }
            }
            Some(Seen { is_waiting: true, .. }) => OwnerState::Waiting,
            Some(_) => OwnerState::Present,
            None => match self.kinds.iter().find(is_own) {
                Some(kind) if !kind.is_namespaced || !namespace.is_empty() => OwnerState::Absent,
                _ => OwnerState::Present,
            },
        }
    }

    /// Deletes a dependent that has finalizers or gets one. `false` if it has changed meanwhile.
    async fn delete(&self, target: &Target, found: &Found, object: Value, in_foreground: bool) -> Result<bool> {
        if in_foreground && self.store.has_waiting_dependent(text(&object, "/metadata/uid")).await? {
            // Owners in a cycle would wait for each other.
            if let Some(object) = without_blocks(object) {
                self.store.replace_all(vec![(found.clone(), target.served.to_body(&object, None)?)]).await?;
                return Ok(false);
            }
        }
        let options = DeleteOptions {
            finalizer: in_foreground.then_some(FOREGROUND),
            version: Some(found.stored.version.to_string()),
            ..DeleteOptions::default()
        };
        match write::delete(target, &found.stored.name, &options).await {
            Err(failure) if failure.code == StatusCode::CONFLICT => Ok(false),
            Err(failure) if failure.code != StatusCode::NOT_FOUND => Err(failure),
            _ => Ok(true),
        }
    }
}

impl Seen {
    fn new(found: Found) -> Seen {
        let is_waiting = found.is_deleting && found.stored.body.contains(&format!("\"{FOREGROUND}\""));
        Seen { namespace: found.stored.namespace, is_waiting }
    }
}

fn is_together(one: &Dependent, other: &Dependent) -> bool {
    let [one, other] = [one, other].map(|dependent| (&dependent.found.resource, &dependent.found.stored.namespace));
    one == other
}

/// The object without some of its references to owners.
fn without_owners(target: &Target, old: &Value, mut is_dropped: impl FnMut(&Value) -> bool) -> Value {
    let mut object = old.clone();
    let metadata = map(&mut object, "metadata");
    if let Some(Value::Array(references)) = metadata.get_mut("ownerReferences") {
        references.retain(|reference| !is_dropped(reference));
        if references.is_empty() {
            metadata.remove("ownerReferences");
        }
    }
    disown_changed(&target.served, old, &mut object);
    object
}

/// The object, so that no owner waits for it. `None` if no one does.
fn without_blocks(mut object: Value) -> Option<Value> {
    let mut has_changed = false;
    let references = map(&mut object, "metadata").get_mut("ownerReferences").and_then(Value::as_array_mut);
    for reference in references.into_iter().flatten().filter(|reference| reference["blockOwnerDeletion"] == true) {
        reference["blockOwnerDeletion"] = false.into();
        has_changed = true;
    }
    has_changed.then_some(object)
}

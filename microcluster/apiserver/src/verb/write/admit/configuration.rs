//! The cluster's webhooks and policies, recompiled when their objects change.
//!
//! The same code validates these objects when a client writes them. An earlier version stored them without validation,
//! so an invalid entry stays in the configuration and fails according to its `failurePolicy`.

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::Value;
use tokio::sync::Mutex;

use super::policy::{Binding, Policy};
use super::webhook::Webhook;
use crate::FieldError;
use crate::kind::definition::Kind;
use crate::store::objects::{Store, Stored};
use crate::wire::failure::Result;
use crate::wire::field_error::Cause;
use crate::wire::object::{items, text};
use crate::wire::worker;

pub(super) const GROUP: &str = "admissionregistration.k8s.io";
pub(crate) const VALIDATING_POLICIES: &str = "validatingadmissionpolicies.admissionregistration.k8s.io";
const VALIDATING_BINDINGS: &str = "validatingadmissionpolicybindings.admissionregistration.k8s.io";
const VALIDATING_WEBHOOKS: &str = "validatingwebhookconfigurations.admissionregistration.k8s.io";
const MUTATING_POLICIES: &str = "mutatingadmissionpolicies.admissionregistration.k8s.io";
const MUTATING_BINDINGS: &str = "mutatingadmissionpolicybindings.admissionregistration.k8s.io";
const MUTATING_WEBHOOKS: &str = "mutatingwebhookconfigurations.admissionregistration.k8s.io";
const KINDS: [&str; 6] = [
    VALIDATING_POLICIES,
    VALIDATING_BINDINGS,
    VALIDATING_WEBHOOKS,
    MUTATING_POLICIES,
    MUTATING_BINDINGS,
    MUTATING_WEBHOOKS,
];

/// The configuration as this member has read it last, with the stamp of its objects.
#[derive(Debug, Default)]
pub(crate) struct Configurations(Mutex<((i64, i64), Arc<Configuration>)>);

#[derive(Debug, Default)]
pub(crate) struct Configuration {
    pub(super) mutators: Vec<Mutator>,
    pub(super) validating_policies: Vec<Binding>,
    pub(super) validating_webhooks: Vec<Webhook>,
}

#[derive(Debug)]
pub(super) enum Mutator {
    Policy(Box<Binding>),
    Webhook(Box<Webhook>),
}

/// Collects what is wrong with an object while it is read.
#[derive(Default)]
pub(super) struct Errors(Vec<FieldError>);

impl Configurations {
    /// The configuration with all changes that this member has answered.
    pub async fn current(&self, store: &Store) -> Result<Arc<Configuration>> {
        let stamp = store.stamp(&KINDS).await?;
        let mut known = self.0.lock().await;
        if known.0 != stamp {
            let objects = store.all_of(&KINDS).await?;
            worker::announce(usize::MAX).await;
            // The objects can be newer than the stamp above.
            let newest = objects.iter().map(|(_, stored)| stored.version as i64).max().unwrap_or_default();
            *known = ((newest, objects.len() as i64), Arc::new(Configuration::new(&objects)));
        }
        Ok(known.1.clone())
    }
}

impl Configuration {
    fn new(objects: &[(String, Stored)]) -> Configuration {
        let of = |kind: &'static str| {
            let stored = objects.iter().filter(move |(resource, _)| resource == kind);
            stored.map(|(_, stored)| {
                (stored.name.clone(), serde_json::from_str::<Value>(&stored.body).unwrap_or_default())
            })
        };
        let bindings = |policies, bindings| {
            let policies = of(policies).map(|(name, policy)| (name, Policy::parse(&policy, &mut Errors::default())));
            let policies: HashMap<String, Arc<Policy>> = policies.map(|(name, policy)| (name, policy.into())).collect();
            let bound = of(bindings).filter_map(|(_, binding)| {
                let policy = policies.get(text(&binding, "/spec/policyName"))?.clone();
                Some(Binding::parse(&binding, policy, &mut Errors::default()))
            });
            let mut bound: Vec<Binding> = bound.collect();
            bound.sort_by(|one, other| one.policy.name.cmp(&other.policy.name));
            bound
        };
        let webhooks = |kind| of(kind).flat_map(|(_, object)| Webhook::parse_all(&object, &mut Errors::default()));
        let policies = bindings(MUTATING_POLICIES, MUTATING_BINDINGS).into_iter().map(Box::new).map(Mutator::Policy);
        Configuration {
            mutators: policies.chain(webhooks(MUTATING_WEBHOOKS).map(Box::new).map(Mutator::Webhook)).collect(),
            validating_policies: bindings(VALIDATING_POLICIES, VALIDATING_BINDINGS),
            validating_webhooks: webhooks(VALIDATING_WEBHOOKS).collect(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.mutators.is_empty() && self.validating_policies.is_empty() && self.validating_webhooks.is_empty()
    }
}

impl Mutator {
    pub fn is_reinvoked(&self) -> bool {
        match self {
            Mutator::Policy(binding) => binding.policy.is_reinvoked,
            Mutator::Webhook(webhook) => webhook.is_reinvoked,
        }
    }
}

impl Errors {
    pub fn add(&mut self, field: impl Into<String>, cause: Cause, message: impl Into<String>) {
        self.0.push(FieldError::new(field, cause, message));
    }

    /// Reads a part of an object. `field` is the path of that part.
    pub fn within<T>(&mut self, field: &str, read: impl FnOnce(&mut Errors) -> T) -> T {
        let mut inner = Errors::default();
        let part = read(&mut inner);
        self.0.extend(inner.0.into_iter().map(|error| error.within(field)));
        part
    }

    /// Reads each element of the list in a field.
    pub fn each<T>(&mut self, parent: &Value, field: &str, mut read: impl FnMut(&Value, &mut Errors) -> T) -> Vec<T> {
        let elements = items(&parent[field]).iter().enumerate();
        elements
            .map(|(index, element)| self.within(&format!("{field}[{index}]"), |errors| read(element, errors)))
            .collect()
    }

    /// Refuses the list in a field if it is empty, or has other texts than the known ones.
    pub fn require_some_of(&mut self, parent: &Value, field: &str, known: &[&str]) {
        let given = items(&parent[field]);
        if given.is_empty() || !given.iter().all(|value| known.iter().any(|known| value == known)) {
            self.add(field, Cause::NotSupported, format!("must contain values from {}", known.join(", ")));
        }
    }
}

/// What is wrong with a webhook configuration, a policy or a binding. Other objects have no such errors.
pub(crate) fn check(kind: &Kind, object: &Value) -> Vec<FieldError> {
    let mut errors = Errors::default();
    match kind.resource.as_str() {
        _ if !kind.is_builtin() => {}
        VALIDATING_POLICIES | MUTATING_POLICIES => drop(Policy::parse(object, &mut errors)),
        VALIDATING_BINDINGS | MUTATING_BINDINGS => drop(Binding::parse(object, Arc::default(), &mut errors)),
        VALIDATING_WEBHOOKS | MUTATING_WEBHOOKS => drop(Webhook::parse_all(object, &mut errors)),
        _ => {}
    }
    errors.0
}

/// Whether an update changes what [`check`] looks at.
pub(crate) fn is_changed(kind: &Kind, new: &Value, old: &Value) -> bool {
    kind.group == GROUP && (new["spec"] != old["spec"] || new["webhooks"] != old["webhooks"])
}

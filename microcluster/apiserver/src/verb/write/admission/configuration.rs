//! The cluster's webhooks and policies, recompiled when their objects change.
//!
//! The same code validates these objects when a client writes them. An earlier version stored them without validation,
//! so an invalid entry stays in the configuration and fails according to its `failurePolicy`.

use std::collections::HashMap;
use std::sync::Arc;

use microcluster_db::internal::PerDatabase;
use microcluster_rules::Type;
use serde_json::Value;
use tokio::sync::Mutex;

use super::binding::Binding;
use super::errors::Errors;
use super::expression::{environment, untyped_environment};
use super::policy::Policy;
use super::webhook::Webhook;
use crate::FieldError;
use crate::kind::crd::Kind;
use crate::store::objects::{Store, Stored};
use crate::wire::api_error::Result;
use crate::wire::object::text;
use crate::wire::offload;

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
pub(crate) struct Configurations(PerDatabase<Mutex<(Stamp, Arc<Configuration>)>>);

/// See [`Store::stamp`].
type Stamp = (i64, i64, i64);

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

impl Configurations {
    /// The configuration with all changes that this member has acknowledged.
    pub async fn current(&self, store: &Store) -> Result<Arc<Configuration>> {
        let stamp = store.stamp(&KINDS).await?;
        let cache = store.cache(&self.0);
        let mut known = cache.lock().await;
        if known.0 != stamp {
            let objects = store.all_of(&KINDS).await?;
            offload::announce(usize::MAX).await;
            // The objects can be newer than the stamp above.
            let newest = objects.iter().map(|(_, stored)| stored.version as i64).max().unwrap_or_default();
            *known = ((newest, objects.len() as i64, stamp.2), Arc::new(Configuration::new(&objects)));
        }
        Ok(known.1.clone())
    }
}

impl Configuration {
    fn new(objects: &[(String, Stored)]) -> Configuration {
        let names = untyped_environment();
        let of = |kind: &'static str| {
            let stored = objects.iter().filter(move |(resource, _)| resource == kind);
            stored.map(|(_, stored)| {
                (stored.name.clone(), serde_json::from_str::<Value>(&stored.body).unwrap_or_default())
            })
        };
        let bindings = |policies, bindings| {
            let policies =
                of(policies).map(|(name, policy)| (name, Policy::parse(&policy, &names, &mut Errors::default())));
            let policies: HashMap<String, Arc<Policy>> = policies.map(|(name, policy)| (name, policy.into())).collect();
            let bound = of(bindings).filter_map(|(_, binding)| {
                let policy = policies.get(text(&binding, "/spec/policyName"))?.clone();
                Some(Binding::parse(&binding, policy, &mut Errors::default()))
            });
            let mut bound: Vec<Binding> = bound.collect();
            bound.sort_by(|one, other| one.policy.name.cmp(&other.policy.name));
            bound
        };
        let webhooks =
            |kind| of(kind).flat_map(|(_, object)| Webhook::parse_all(&object, &names, &mut Errors::default()));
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

/// What is wrong with a webhook configuration, a policy or a binding. Other objects have no such errors.
pub(crate) fn check(kind: &Kind, object: &Value) -> Vec<FieldError> {
    let (mut errors, names) = (Errors::default(), || environment(Type::any()));
    match kind.resource.as_str() {
        _ if !kind.is_builtin() => {}
        VALIDATING_POLICIES | MUTATING_POLICIES => drop(Policy::parse(object, &names(), &mut errors)),
        VALIDATING_BINDINGS | MUTATING_BINDINGS => drop(Binding::parse(object, Arc::default(), &mut errors)),
        VALIDATING_WEBHOOKS | MUTATING_WEBHOOKS => drop(Webhook::parse_all(object, &names(), &mut errors)),
        _ => {}
    }
    errors.0
}

/// Whether an update changes what [`check`] looks at.
pub(crate) fn is_changed(kind: &Kind, new: &Value, old: &Value) -> bool {
    kind.group == GROUP && (new["spec"] != old["spec"] || new["webhooks"] != old["webhooks"])
}

//! Dynamic admission control: CEL policies and webhooks.
//!
//! A write passes through these stages in order: mutating policies, mutating webhooks, the application's admission
//! rules, schema validation, validating policies, validating webhooks and quotas.

mod account;
mod attempt;
mod configuration;
mod expression;
mod matcher;
mod mutation;
mod policy;
mod type_check;
mod validation;
mod webhook;

use std::sync::Arc;

use futures_util::future::join_all;
use serde_json::Value;

use super::Target;
use crate::store::objects::{Freshness, NAMESPACES, Place};
use crate::verb::registry::Registry;
use crate::who::admission::Admission;
use crate::wire::failure::{Failure, Result, Subject};
use crate::wire::limits::without_place;
use crate::wire::object::name;
use attempt::Attempt;
use configuration::{Configuration, GROUP, Mutator};

pub(crate) use configuration::{Configurations, VALIDATING_POLICIES, check, is_changed};
pub(crate) use type_check::type_warnings;

/// The webhooks and policies for one request.
pub(crate) struct Admitter {
    pub configuration: Arc<Configuration>,
    /// For the kinds of the parameters of policies.
    pub registry: Arc<Registry>,
    pub admission: Arc<Admission>,
    /// The options of the request, without their type.
    pub options: Value,
    /// Whether the server runs without its controllers, which provide namespaces and accounts.
    pub is_bare: bool,
}

impl Target {
    /// Whether webhooks or policies may have a say. They have none on their own kinds, so that a wrong configuration
    /// can always be corrected.
    pub(super) fn is_reviewed(&self) -> bool {
        self.served.kind.group != GROUP
            && self.admitter.as_ref().is_some_and(|admitter| !admitter.configuration.is_empty())
    }

    /// Lets policies and webhooks change the new object, which is null for a deletion.
    pub(super) async fn mutate(&self, old: Option<&Value>, new: &mut Value, is_dry_run: bool) -> Result<()> {
        match self.attempt(old, new, is_dry_run) {
            Some(attempt) => Box::pin(attempt.mutate(new)).await,
            None => Ok(()),
        }
    }

    /// Lets policies and webhooks refuse the new object, which is null for a deletion.
    pub(super) async fn validate(&self, old: Option<&Value>, new: &Value, is_dry_run: bool) -> Result<()> {
        match self.attempt(old, new, is_dry_run) {
            Some(attempt) => Box::pin(attempt.validate(new)).await,
            None => Ok(()),
        }
    }

    /// Does both for a subresource whose body has a type of its own, and returns the body as it is admitted.
    pub async fn admit_part(
        &self,
        (api_version, kind): (&str, &str),
        name: &str,
        old: Option<&Value>,
        sent: &Value,
        is_dry_run: bool,
    ) -> Result<Value> {
        let mut new = sent.clone();
        if let Some(attempt) = self.attempt(old, sent, is_dry_run).filter(|_| sent.is_object()) {
            let attempt = Attempt { name: name.into(), is_part: true, ..attempt };
            (new["apiVersion"], new["kind"]) = (api_version.into(), kind.into());
            Box::pin(attempt.mutate(&mut new)).await?;
            Box::pin(attempt.validate(&new)).await?;
        }
        Ok(new)
    }

    /// Refuses an object in a missing namespace, if the server does not create namespaces.
    pub(super) async fn require_namespace(&self) -> Result<()> {
        let is_needed = self.admitter.as_ref().is_some_and(|admitter| admitter.is_bare);
        let place = Place { resource: NAMESPACES, namespace: "", name: &self.namespace };
        if !is_needed || self.namespace.is_empty() || self.store.read(Freshness::Newest, place).await?.is_some() {
            return Ok(());
        }
        Err(Failure::not_found(Subject { group: String::new(), kind: NAMESPACES.into(), name: self.namespace.clone() }))
    }

    fn attempt<'a>(&'a self, old: Option<&'a Value>, new: &Value, is_dry_run: bool) -> Option<Attempt<'a>> {
        let admitter = self.admitter.as_deref().filter(|_| self.is_reviewed())?;
        let operation = match old {
            None => "CREATE",
            Some(_) if new.is_null() => "DELETE",
            Some(_) => "UPDATE",
        };
        let (name, namespace) = (name(old.unwrap_or(new)).to_owned(), Default::default());
        Some(Attempt { admitter, target: self, operation, name, old, is_dry_run, is_part: false, namespace })
    }
}

impl Attempt<'_> {
    /// Runs the mutators in their order. Those that ask for it run once more if a later one has changed the object.
    async fn mutate(&self, new: &mut Value) -> Result<()> {
        let mutators = &self.admitter.configuration.mutators;
        if mutators.is_empty() {
            return Ok(());
        }
        let mut object = new.clone();
        self.complete(&mut object)?;
        // For each mutator, the number of changes after its last run.
        let (mut changes, mut seen) = (0, vec![None; mutators.len()]);
        for is_again in [false, true] {
            for (mutator, seen) in mutators.iter().zip(&mut seen) {
                if is_again && !(mutator.is_reinvoked() && seen.is_some_and(|seen| seen < changes)) {
                    continue;
                }
                let mutated = match mutator {
                    Mutator::Policy(binding) => binding.mutate(self, &object).await?,
                    Mutator::Webhook(webhook) => webhook.mutate(self, &object).await?,
                };
                let Some(mutated) = mutated else { continue };
                let mutated = self.take_over(&object, mutated).await?;
                changes += usize::from(mutated != object);
                (object, *seen) = (mutated, Some(changes));
            }
        }
        if changes > 0 {
            *new = object;
        }
        Ok(())
    }

    async fn validate(&self, new: &Value) -> Result<()> {
        let configuration = &self.admitter.configuration;
        for binding in &configuration.validating_policies {
            binding.validate(self, new).await?;
        }
        let webhooks = configuration.validating_webhooks.iter().filter(|webhook| webhook.may_concern(self));
        let calls: Vec<_> = webhooks.map(|webhook| webhook.validate(self, new)).collect();
        if calls.is_empty() {
            return Ok(());
        }
        without_place(join_all(calls)).await.into_iter().collect()
    }
}

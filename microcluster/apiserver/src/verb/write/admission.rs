//! Dynamic admission control: CEL policies and webhooks.
//!
//! Expressions can use `object`, `oldObject`, `request`, `params`, `namespaceObject`, `variables` and `authorizer`. One
//! that does not compile is rejected, also for an unknown field of `request` or `namespaceObject`. Unknown fields of
//! `object` are reported later, in a validating policy's `status.typeChecking`. Only a `JSONPatch` can change an atomic
//! list or map. After a mutation, the built-in plugins run again.
//!
//! | failure | response |
//! |---|---|
//! | a webhook hangs | 500 after `timeoutSeconds` |
//! | a webhook is down, or its response is invalid | 500, unless `failurePolicy` is `Ignore` |
//! | a user's share of the 200 requests that may wait for one webhook is used up | 429, with any `failurePolicy` |
//! | an expression fails or lacks its parameters | 422, or 403 if it mutates, unless `failurePolicy` is `Ignore` |
//!
//! A change to a policy or a webhook applies immediately on the member that accepted it, and on the others after
//! replication.

mod binding;
mod configuration;
mod errors;
mod expression;
mod matcher;
mod policy;
mod request;
mod type_check;
mod webhook;

use std::sync::Arc;

use futures_util::future::join_all;
use serde_json::Value;

use crate::auth::admission_rules::Admission;
use crate::kind::crd::Kind;
use crate::verb::kind_registry::Registry;
use crate::wire::api_error::Result;
use crate::wire::limits::without_place;
use configuration::{Configuration, GROUP, Mutator};

pub(crate) use configuration::{Configurations, VALIDATING_POLICIES, check, is_changed};
pub(super) use request::AdmissionRequest;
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

impl Admitter {
    /// Whether webhooks or policies may apply to a kind. They never apply to their own kinds, so that a wrong
    /// configuration can always be corrected.
    pub(super) fn reviews(&self, kind: &Kind) -> bool {
        kind.group != GROUP && !self.configuration.is_empty()
    }

    /// Runs the mutators in their order. Those that ask for it run once more if a later one has changed the object.
    /// Returns whether any has changed it.
    pub(super) async fn mutate(&self, attempt: &AdmissionRequest<'_>, object: &mut Value) -> Result<bool> {
        let mutators = &self.configuration.mutators;
        // For each mutator, the number of changes after its last run.
        let (mut changes, mut seen) = (0, vec![None; mutators.len()]);
        for is_again in [false, true] {
            for (mutator, seen) in mutators.iter().zip(&mut seen) {
                if is_again && !(mutator.is_reinvoked() && seen.is_some_and(|seen| seen < changes)) {
                    continue;
                }
                let mutated = match mutator {
                    Mutator::Policy(binding) => binding.mutate(attempt, object).await?,
                    Mutator::Webhook(webhook) => webhook.mutate(attempt, object).await?,
                };
                let Some(mutated) = mutated else { continue };
                let mutated = attempt.take_over(object, mutated).await?;
                changes += usize::from(mutated != *object);
                (*object, *seen) = (mutated, Some(changes));
            }
        }
        Ok(changes > 0)
    }

    pub(super) async fn validate(&self, attempt: &AdmissionRequest<'_>, new: &Value) -> Result<()> {
        let configuration = &self.configuration;
        for binding in &configuration.validating_policies {
            binding.validate(attempt, new).await?;
        }
        let webhooks = configuration.validating_webhooks.iter().filter(|webhook| webhook.may_concern(attempt));
        let calls: Vec<_> = webhooks.map(|webhook| webhook.validate(attempt, new)).collect();
        if calls.is_empty() {
            return Ok(());
        }
        without_place(join_all(calls)).await.into_iter().collect()
    }
}

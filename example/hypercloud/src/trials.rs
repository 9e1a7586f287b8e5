//! Trials: namespaces that expire automatically. Owners are notified a week in advance.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use kube::{Api, ResourceExt};
use microcluster::{Error, Result, State};
use microcluster_apiserver::Kube as _;
use serde_json::json;
use tokio::process::Command;

use crate::Settings;
use crate::claims::OWNER;
use crate::response::of_kube;

/// The label of a trial, with the value `t`.
pub(crate) const TRIAL: &str = "trial";
/// The label that says for how many times 30 days a trial lives.
pub(crate) const PERIOD: &str = "period";
/// About ten years.
pub(crate) const PERIOD_MAX: i64 = 120;
/// The annotation with the end that the owner knows.
const TOLD: &str = "toldEnd";

const PERIOD_HOURS: i64 = 30 * 24;
const NOTICE: SignedDuration = SignedDuration::from_hours(7 * 24);
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(30);

/// A namespace that ends by itself.
pub(crate) struct Trial {
    /// The duration of the trial, in units of 30 days.
    pub period: i64,
    created: Timestamp,
}

impl Trial {
    /// Returns `None` if the namespace is not a trial.
    pub fn of(namespace: &Namespace) -> Option<Trial> {
        let label = |name| namespace.labels().get(name).map(String::as_str);
        if label(TRIAL) != Some("t") {
            return None;
        }
        let period = label(PERIOD).and_then(|text| text.parse().ok()).unwrap_or(1).clamp(1, PERIOD_MAX);
        Some(Trial { period, created: namespace.creation_timestamp()?.0 })
    }

    fn end(&self) -> Timestamp {
        self.created + SignedDuration::from_hours(self.period * PERIOD_HOURS)
    }
}

/// The job on the leader.
pub(crate) async fn end_trials_now(state: State) -> Result<()> {
    end_trials(&state, crate::now(&state)?).await
}

/// Deletes the trials that have expired by `now`, and notifies the owners of those that expire within a week. A trial
/// is not deleted until its owner has been notified.
///
/// # Errors
/// Fails if a notification fails or the database has no quorum. The other trials are still processed.
pub async fn end_trials(state: &State, now: Timestamp) -> Result<()> {
    let namespaces: Api<Namespace> = Api::all(state.kube());
    let trials = namespaces.list(&ListParams::default().labels("trial=t")).await.map_err(of_kube)?;
    let mut outcome = Ok(());
    for namespace in trials.items.iter().filter(|namespace| namespace.metadata.deletion_timestamp.is_none()) {
        let Some(trial) = Trial::of(namespace) else { continue };
        if let Err(error) = advance(state, &namespaces, namespace, trial.end(), now).await {
            outcome = Err(error);
        }
    }
    outcome
}

async fn advance(
    state: &State,
    namespaces: &Api<Namespace>,
    namespace: &Namespace,
    end: Timestamp,
    now: Timestamp,
) -> Result<()> {
    let name = namespace.name_any();
    let mut version = namespace.resource_version();
    if namespace.annotations().get(TOLD) != Some(&end.to_string()) {
        if now + NOTICE < end {
            return Ok(());
        }
        let owner = namespace.annotations().get(OWNER).cloned().unwrap_or_default();
        let settings = state.shared::<Settings>();
        if let Some(program) = settings.as_ref().and_then(|settings| settings.notify.as_deref()) {
            tell(program, &owner, &name, end).await?;
        }
        tracing::info!(namespace = name, owner, %end, "a trial expires soon");
        let annotation = Patch::Merge(json!({"metadata": {"annotations": BTreeMap::from([(TOLD, end.to_string())])}}));
        version =
            namespaces.patch(&name, &PatchParams::default(), &annotation).await.map_err(of_kube)?.resource_version();
    }
    if now >= end {
        tracing::info!(namespace = name, "the trial expired; deleted the namespace");
        // Refused if the trial was extended a moment ago.
        let unchanged = Preconditions { resource_version: version, uid: None };
        let deletion = DeleteParams::default().preconditions(unchanged);
        namespaces.delete(&name, &deletion).await.map_err(of_kube)?;
    }
    Ok(())
}

/// Runs the program of the operator, which sends a mail or calls a webhook.
async fn tell(program: &Path, owner: &str, namespace: &str, end: Timestamp) -> Result<()> {
    let mut command = Command::new(program);
    command.args([owner, namespace, &end.to_string()]).kill_on_drop(true);
    let failed = |reason: String| {
        Error::internal(format!(
            "{} could not notify {owner} that the trial {namespace} expires: {reason}",
            program.display()
        ))
    };
    match tokio::time::timeout(PROGRAM_TIMEOUT, command.status()).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(failed(status.to_string())),
        Ok(Err(error)) => Err(failed(error.to_string())),
        Err(_) => Err(failed(format!("timed out after {} s", PROGRAM_TIMEOUT.as_secs()))),
    }
}

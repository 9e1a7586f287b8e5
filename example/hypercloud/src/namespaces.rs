//! `/namespace`: lists the namespaces that a user may see, and extends trials.

mod live;

use k8s_openapi::api::core::v1::Namespace;
use kube::api::{ListParams, ObjectList, PostParams};
use kube::{Api, ResourceExt};
use microcluster::State;
use microcluster::axum::Json;
use microcluster_apiserver::Kube as _;

use crate::page::page;
use crate::parameters::Parameters;
use crate::person::{Named, Person};
use crate::response::{ErrorResponse, Result, TRIES, overtaken};
use crate::trials::{self, Trial};

pub(crate) use live::namespaces_watch;

const KIND: &str = "namespaces";

/// GET `/namespace?userId=ann&userGroup=dev&limit=50&labelSelector=trial%3Dt`
pub(crate) async fn namespaces_list(
    state: State,
    person: Named,
    parameters: Parameters,
) -> Result<Json<ObjectList<Namespace>>> {
    let list = all(&state, &parameters).await?;
    page(list, &parameters, viewer(&person)).map(Json)
}

/// PUT `/namespace?userId=root&nsName=ann-trial&period=1`: a trial lives `period` × 30 days longer. The console may
/// leave out `userId`.
pub(crate) async fn namespace_extend(state: State, person: Person, parameters: Parameters) -> Result<&'static str> {
    let name = parameters.text("nsName").or(parameters.text("namespace"));
    let name = name.ok_or_else(|| ErrorResponse::bad_request("nsName is missing: name the trial namespace"))?;
    let period = parameters.number("period")?.filter(|period| *period > 0);
    let period = period.ok_or_else(|| ErrorResponse::bad_request("period must be 1 or more, in units of 30 days"))?;
    if !person.may("update", KIND, Some(name)) {
        return Err(ErrorResponse::forbidden(format!("{} may not change the namespace {name}", person.name())));
    }
    let namespaces: Api<Namespace> = Api::all(state.kube());
    for _ in 0..TRIES {
        let existing = namespaces.get_opt(name).await?;
        let mut namespace =
            existing.ok_or_else(|| ErrorResponse::bad_request(format!("there is no namespace {name}")))?;
        let trial = Trial::of(&namespace);
        let trial = trial.ok_or_else(|| ErrorResponse::bad_request(format!("the namespace {name} is no trial")))?;
        let total = trial.period.saturating_add(period);
        if total > trials::PERIOD_MAX {
            let message = format!("a trial lasts {} × 30 days at most", trials::PERIOD_MAX);
            return Err(ErrorResponse::bad_request(message));
        }
        namespace.labels_mut().insert(trials::PERIOD.into(), total.to_string());
        // The version in the object makes this fail if the namespace has changed meanwhile.
        match namespaces.replace(name, &PostParams::default(), &namespace).await {
            Err(kube::Error::Api(status)) if status.is_conflict() => {}
            replaced => return Ok(replaced.map(|_| "Trial Namespace Period Extend Service Success")?),
        }
    }
    Err(overtaken(&format!("the namespace {name}")).into())
}

/// The names of the namespaces that a person may see, for what belongs to namespaces; `None` for all.
pub(crate) async fn visible_names(state: &State, person: &Person) -> Result<Option<Vec<String>>> {
    if person.may("list", KIND, None) {
        return Ok(None);
    }
    let list = Api::<Namespace>::all(state.kube()).list_metadata(&ListParams::default()).await?;
    let names = list.items.iter().map(ResourceExt::name_any);
    Ok(Some(names.filter(|name| person.may("get", KIND, Some(name))).collect()))
}

async fn all(state: &State, parameters: &Parameters) -> Result<ObjectList<Namespace>> {
    let selector = ListParams::default().labels(parameters.text("labelSelector").unwrap_or_default());
    Ok(Api::all(state.kube()).list(&selector).await?)
}

/// Tells which namespaces a person may see: all with the right to list them, else those that the person may get.
fn viewer(person: &Person) -> impl Fn(&Namespace) -> bool {
    let sees_all = person.may("list", KIND, None);
    move |namespace| sees_all || person.may("get", KIND, Some(&namespace.name_any()))
}

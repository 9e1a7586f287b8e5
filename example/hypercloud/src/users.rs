//! `/user`: grants a new user's initial permissions, and revokes all permissions of a deleted user.

use k8s_openapi::api::rbac::v1::{ClusterRoleBinding, RoleBinding, Subject};
use kube::api::{DeleteParams, ListParams, ObjectMeta, PostParams};
use kube::{Api, Client, Resource, ResourceExt};
use microcluster::State;
use microcluster_apiserver::Kube as _;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::claims::{self, NamespaceClaim};
use crate::person::Named;
use crate::response::{Result, TRIES, overtaken};

/// POST `/user?userId=ann`: gives the role of new users.
pub(crate) async fn user_add(state: State, person: Named) -> Result<&'static str> {
    let name = person.name();
    let binding = ClusterRoleBinding {
        metadata: ObjectMeta { name: Some(name.into()), ..ObjectMeta::default() },
        role_ref: claims::role_ref(&claims::new_user_role().name_any()),
        subjects: Some(vec![claims::user(name)]),
    };
    match Api::all(state.kube()).create(&PostParams::default(), &binding).await {
        Err(kube::Error::Api(status)) if status.is_already_exists() => {}
        created => drop(created?),
    }
    Ok("Create ClusterRoleBinding for New User Success")
}

/// DELETE `/user?userId=ann`: takes the user out of all bindings, and deletes the user's claims.
pub(crate) async fn user_remove(state: State, person: Named) -> Result<String> {
    let (client, name) = (state.kube(), person.name());
    for binding in Api::<ClusterRoleBinding>::all(client.clone()).list(&ListParams::default()).await?.items {
        take_out(&Api::all(client.clone()), binding, name).await?;
    }
    for binding in Api::<RoleBinding>::all(client.clone()).list(&ListParams::default()).await?.items {
        let namespace = binding.namespace().unwrap_or_default();
        take_out(&Api::namespaced(client.clone(), &namespace), binding, name).await?;
    }
    delete_claims(&client, name).await?;
    Ok(format!("Successfully delete related resources with {name}"))
}

async fn delete_claims(client: &Client, owner: &str) -> kube::Result<()> {
    let claims: Api<NamespaceClaim> = Api::all(client.clone());
    for claim in claims.list(&ListParams::default()).await?.items.iter().filter(|claim| claim.owner() == owner) {
        gone(claims.delete(&claim.name_any(), &DeleteParams::default()).await)?;
    }
    Ok(())
}

/// A `RoleBinding` or a `ClusterRoleBinding`.
trait Binding: Resource<DynamicType = ()> + Clone + std::fmt::Debug + Serialize + DeserializeOwned {
    fn subjects(&mut self) -> &mut Option<Vec<Subject>>;
}

impl Binding for ClusterRoleBinding {
    fn subjects(&mut self) -> &mut Option<Vec<Subject>> {
        &mut self.subjects
    }
}

impl Binding for RoleBinding {
    fn subjects(&mut self) -> &mut Option<Vec<Subject>> {
        &mut self.subjects
    }
}

/// Takes a user out of a binding, and deletes a binding that has no subjects left.
async fn take_out<B: Binding>(bindings: &Api<B>, mut binding: B, user: &str) -> Result<()> {
    let name = binding.name_any();
    for _ in 0..TRIES {
        let subjects = binding.subjects().get_or_insert_default();
        let count = subjects.len();
        subjects.retain(|subject| subject.kind != "User" || subject.name != user);
        if subjects.len() == count {
            return Ok(());
        }
        let outcome = match subjects.is_empty() {
            true => {
                let unchanged = kube::api::Preconditions { resource_version: binding.resource_version(), uid: None };
                bindings.delete(&name, &DeleteParams::default().preconditions(unchanged)).await.map(drop)
            }
            false => bindings.replace(&name, &PostParams::default(), &binding).await.map(drop),
        };
        match outcome {
            Err(kube::Error::Api(status)) if status.is_conflict() => {}
            outcome => return Ok(gone(outcome)?),
        }
        let Some(newest) = bindings.get_opt(&name).await? else { return Ok(()) };
        binding = newest;
    }
    Err(overtaken(&format!("the binding {name}")).into())
}

/// Takes "not found" as a success: another request has deleted the object.
fn gone<T>(outcome: kube::Result<T>) -> kube::Result<()> {
    match outcome {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
        outcome => outcome.map(drop),
    }
}

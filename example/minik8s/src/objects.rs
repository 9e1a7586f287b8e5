//! Access to the stored objects, with the permissions of the request's caller.

use kube::api::{Api, ApiResource, DynamicObject, PostParams};
use kube::{Client, ResourceExt as _};
use microcluster::axum::extract::{FromRequestParts, Path};
use microcluster::axum::http::request::Parts;
use microcluster::{Caller, State};
use microcluster_apiserver::Kube as _;
use serde::Deserialize;
use serde_json::Value;

use crate::Settings;
use crate::kinds::Kind;
use crate::response::{Answer, Failure, Result};

/// How often a change is tried again after the object has changed meanwhile.
const ATTEMPTS_MAX: usize = 10;
/// What old clients send as the namespace if they have none.
const NO_NAMESPACE: &str = ":namespace";

/// The objects of the cluster. An extractor for handlers.
pub(crate) struct Objects {
    pub state: State,
    pub client: Client,
}

/// The object or the namespace that a path names. An extractor for handlers.
#[derive(Deserialize)]
pub(crate) struct Place {
    pub namespace: Option<String>,
    #[serde(default)]
    pub name: String,
}

/// Whether a text can be the name of an object or a namespace. Others could lead to another path.
pub(crate) fn can_be_name(text: &str) -> bool {
    text.chars().all(|character| character.is_ascii_alphanumeric() || "-._".contains(character))
}

impl Objects {
    /// The objects of a kind in one namespace, or in all namespaces for `None`.
    pub fn of<K: Kind>(&self, namespace: Option<&str>) -> Api<DynamicObject> {
        let resource = ApiResource::erase::<K>(&());
        match namespace {
            Some(namespace) => Api::namespaced_with(self.client.clone(), namespace, &resource),
            None => Api::all_with(self.client.clone(), &resource),
        }
    }

    /// Builds a data response. Clients of the original minik8s expect the objects as a JSON-encoded string.
    pub fn data(&self, data: Value) -> Answer {
        match self.state.shared::<Settings>() {
            Some(settings) if settings.data_as_text => Answer::Data(data.to_string().into()),
            _ => Answer::Data(data),
        }
    }

    /// Reads one object.
    pub async fn read<K: Kind>(&self, place: &Place) -> Result<K> {
        typed(self.of::<K>(place.namespace.as_deref()).get(&place.name).await?)
    }

    /// Updates an object atomically. After a conflict, `edit` runs again on the newer version.
    pub async fn change<K: Kind>(
        &self,
        place: &Place,
        options: PostParams,
        edit: impl Fn(&mut DynamicObject),
    ) -> Result<()> {
        let objects = self.of::<K>(place.namespace.as_deref());
        for _ in 0..ATTEMPTS_MAX {
            let mut object = objects.get(&place.name).await?;
            edit(&mut object);
            match objects.replace(&object.name_any(), &options, &object).await {
                Err(kube::Error::Api(status)) if status.code == 409 => {}
                changed => return Ok(changed.map(drop)?),
            }
        }
        Err(Failure::conflict(format!("{:?} keeps changing concurrently; try again", place.name)))
    }
}

/// An object as its own type.
pub(crate) fn typed<K: Kind>(object: DynamicObject) -> Result<K> {
    object
        .try_parse()
        .map_err(|error| microcluster::Error::internal("an object cannot be read").caused_by(error).into())
}

impl<S: Send + Sync> FromRequestParts<S> for Place {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, outer: &S) -> Result<Place> {
        let path = Path::<Place>::from_request_parts(parts, outer).await;
        let Path(mut place) = path.map_err(|error| Failure::bad_request(error.body_text()))?;
        if place.namespace.as_deref() == Some(NO_NAMESPACE) {
            place.namespace = Some("default".into());
        }
        if let Some(name) = place.namespace.iter().chain([&place.name]).find(|name| !can_be_name(name)) {
            return Err(Failure::not_found(format!("there is nothing with the name {name:?}")));
        }
        Ok(place)
    }
}

impl<S: Sync> FromRequestParts<S> for Objects {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, outer: &S) -> Result<Objects> {
        let state = State::from_request_parts(parts, outer).await?;
        let client = match Caller::from_request_parts(parts, outer).await? {
            // Only the address without TLS takes requests of unknown callers. Its users may do everything.
            Caller::Anonymous => state.kube(),
            caller => state.kube_as(&caller),
        };
        Ok(Objects { state, client })
    }
}

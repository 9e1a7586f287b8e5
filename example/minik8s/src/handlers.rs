//! The route handlers, most of which are generic over the kind.

use kube::api::{ApiResource, DynamicObject, ListParams, Patch, PatchParams, PostParams};
use microcluster::axum::body::Bytes;
use microcluster::axum::http::Method;
use microcluster::client::Timestamp;
use serde_json::json;

use crate::files::Files;
use crate::form::{Body, empty, parse_status, show};
use crate::kinds::{Job, JobFile, Kind, NODE_LABEL, Node, Pod};
use crate::objects::{Objects, Place, can_be_name, typed};
use crate::response::{Answer, Failure, Result};
use crate::{controllers, files};

/// Lists the objects of a namespace, or of all.
pub(crate) async fn list<K: Kind>(objects: Objects, place: Place) -> Result<Answer> {
    selected::<K>(&objects, place.namespace.as_deref(), ListParams::default()).await
}

/// Lists the pods of a node. An unknown node has none.
pub(crate) async fn node_pods(objects: Objects, Place { name, .. }: Place) -> Result<Answer> {
    selected::<Pod>(&objects, None, ListParams::default().fields(&format!("spec.nodeName={name}"))).await
}

/// Lists the jobs that the scheduler has given to a node.
pub(crate) async fn node_jobs(objects: Objects, Place { name, .. }: Place) -> Result<Answer> {
    selected::<Job>(&objects, None, ListParams::default().labels(&format!("{NODE_LABEL}={name}"))).await
}

async fn selected<K: Kind>(objects: &Objects, namespace: Option<&str>, which: ListParams) -> Result<Answer> {
    let listed = objects.of::<K>(namespace).list(&which).await?;
    let mut shown = Vec::with_capacity(listed.items.len());
    for object in listed {
        let mut object = show(&typed::<K>(object)?);
        for pointer in K::SECRETS {
            if let Some(secret) = object.pointer_mut(pointer) {
                *secret = "".into();
            }
        }
        files::load::<K>(&objects.state, &mut object).await?;
        shown.push(object);
    }
    Ok(objects.data(shown.into()))
}

/// Shows an object.
pub(crate) async fn read<K: Kind>(objects: Objects, place: Place) -> Result<Answer> {
    let mut object = show(&objects.read::<K>(&place).await?);
    files::load::<K>(&objects.state, &mut object).await?;
    Ok(objects.data(object))
}

/// Makes an object, in the namespace of the body, or else of the path.
pub(crate) async fn create<K: Kind>(objects: Objects, place: Place, body: Bytes) -> Result<Answer> {
    let body = Body::parse::<K>(&body)?;
    let name = body.metadata.name.as_str();
    if name.is_empty() {
        return Err(Failure::bad_request("the object needs a metadata.name"));
    }
    let given = body.metadata.namespace.as_str();
    if !can_be_name(given) {
        return Err(Failure::bad_request(format!("no namespace can have the name {given:?}")));
    }
    let namespace = place.namespace.as_deref().map(|path| if given.is_empty() { path } else { given });
    let mut object = DynamicObject::new(name, &ApiResource::erase::<K>(&()));
    object.data = empty::<K>();
    body.write_to::<K>(&mut object);
    let files = Files::take::<K>(&mut object.data)?;
    let (api, object) = (&objects.of::<K>(namespace), &object);
    let create = |options: PostParams| async move { Ok(api.create(&options, object).await.map(drop)?) };
    files.store_with(&objects.state, create).await?;
    Ok(Answer::Created(format!("created {} {name}", K::kind(&()))))
}

/// Changes an object, but not its status.
pub(crate) async fn update<K: Kind>(objects: Objects, place: Place, body: Bytes) -> Result<Answer> {
    let mut body = Body::parse::<K>(&body)?;
    let files = Files::take::<K>(&mut body.content)?;
    let edit = |object: &mut DynamicObject| body.write_to::<K>(object);
    files.store_with(&objects.state, |options| objects.change::<K>(&place, options, edit)).await?;
    Ok(Answer::Changed(format!("changed {} {}", K::kind(&()), place.name)))
}

/// Deletes an object.
pub(crate) async fn delete<K: Kind>(objects: Objects, place: Place) -> Result<Answer> {
    objects.of::<K>(place.namespace.as_deref()).delete(&place.name, &Default::default()).await?;
    Ok(Answer::Deleted)
}

/// Deletes a job and its files.
pub(crate) async fn delete_job(objects: Objects, place: Place) -> Result<Answer> {
    let namespace = place.namespace.as_deref();
    objects.of::<Job>(namespace).delete(&place.name, &Default::default()).await?;
    match objects.of::<JobFile>(namespace).delete(&place.name, &Default::default()).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(Answer::Deleted),
        deleted => Ok(deleted.map(|_| Answer::Deleted)?),
    }
}

/// Shows a status.
pub(crate) async fn read_status<K: Kind>(objects: Objects, place: Place) -> Result<Answer> {
    let mut object = show(&objects.read::<K>(&place).await?);
    Ok(Answer::Data(object["status"].take()))
}

/// Changes the fields of a status that the body names.
pub(crate) async fn write_status<K: Kind>(objects: Objects, place: Place, body: Bytes) -> Result<Answer> {
    let mut status = parse_status::<K>(&body)?;
    if let Some(time) = K::TIME {
        status[time] = json!(Timestamp::now());
    }
    let patch = Patch::Merge(json!({"status": status}));
    objects.of::<K>(place.namespace.as_deref()).patch_status(&place.name, &PatchParams::default(), &patch).await?;
    Ok(Answer::Changed(format!("changed the status of {} {}", K::kind(&()), place.name)))
}

/// Takes the report of a node, and expects the next one in time.
pub(crate) async fn write_node_status(objects: Objects, place: Place, body: Bytes) -> Result<Answer> {
    let (state, name) = (objects.state.clone(), place.name.clone());
    let answer = write_status::<Node>(objects, place, body).await?;
    controllers::nodes::beat(&state, &name).await?;
    Ok(answer)
}

/// The response where there is no route.
pub(crate) async fn no_route(method: Method) -> Failure {
    Failure::not_found(format!("there is no such route with the method {method}"))
}

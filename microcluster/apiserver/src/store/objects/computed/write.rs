//! Passes writes to computed objects on to the application.

use microcluster::State;
use serde_json::Value;

use super::Computed;
use crate::auth::admission_rules::{Admission, Change};
use crate::kind::crd::Write;
use crate::store::objects::{Place, Stored};
use crate::wire::api_error::{ApiError, Result, Subject};
use crate::wire::object::metadata;

/// The objects that a request changes.
#[derive(Clone, Copy)]
pub(crate) struct Writer<'a> {
    pub objects: &'a Computed,
    pub state: &'a State,
    pub admission: Option<&'a Admission>,
}

impl Writer<'_> {
    /// Has the application add an object, and returns its version. `None` if the name is taken.
    pub async fn create(&self, place: Place<'_>, body: &str) -> Result<Option<u64>> {
        match self.objects.read(self.state, place).await? {
            Some(_) => Ok(None),
            None => self.write(place, Write::Create, None, Some(body)).await.map(Some),
        }
    }

    /// Has the application change an object that still has the version `from`, or delete it if there is no new one.
    /// Returns the new version, or `None` if the object has changed meanwhile.
    pub async fn replace(&self, place: Place<'_>, from: u64, new: Option<&String>) -> Result<Option<u64>> {
        let old = self.objects.read(self.state, place).await?.filter(|old| old.version == from);
        let Some(old) = old else { return Ok(None) };
        let write = if new.is_some() { Write::Update } else { Write::Delete };
        self.write(place, write, Some(&old), new.map(String::as_str)).await.map(Some)
    }

    async fn write(&self, place: Place<'_>, write: Write, old: Option<&Stored>, new: Option<&str>) -> Result<u64> {
        let resource = self.objects.resource();
        let allowed = self.admission.filter(|_| self.objects.writes().contains(&write));
        let Some(admission) = allowed else {
            let message = format!("the application does not support this write to {resource}");
            return Err(ApiError::method_not_allowed(message));
        };
        let read = |body: &str| {
            let mut object: Value = serde_json::from_str(body).unwrap_or_default();
            // That of a stored object would say which definition has checked it.
            metadata(&mut object).remove("resourceVersion");
            object
        };
        let change = Change {
            resource: resource.to_owned(),
            subresource: admission.subresource.clone(),
            old: old.map(|old| read(&old.body)),
            new: new.map(read),
            user: admission.user.clone(),
            is_dry_run: false,
            state: self.state.clone(),
        };
        let (kind, group) = resource.split_once('.').unwrap_or((resource, ""));
        let subject = Subject { group: group.into(), kind: kind.into(), name: place.name.into() };
        self.objects.source.write(change).await.map_err(|rejected| rejected.into_failure(subject))?;
        match self.objects.read(self.state, place).await? {
            Some(object) => Ok(object.version),
            None => Ok(self.objects.known.lock().version()),
        }
    }
}

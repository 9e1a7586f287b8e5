//! The user on whose behalf a request runs, and that user's permissions.

use std::ops::Deref;

use microcluster::axum::extract::FromRequestParts;
use microcluster::axum::http::request::Parts;
use microcluster::{Caller, Describe, State};
use microcluster_apiserver::{Permissions, Requester};

use crate::parameters::Parameters;
use crate::response::{ErrorResponse, Result};

/// The person on whose behalf a request is done: `userId`, with the groups `userGroup`, repeated or joined with commas.
///
/// The console's proxy, members and the control socket may name any person. Users of the cluster are that person
/// themselves, unless a role lets them act for others.
#[derive(Clone)]
pub(crate) struct Person {
    /// `None` if the console asks for itself: it may do everything.
    user: Option<Requester>,
    pub permissions: Permissions,
}

/// A [`Person`] for routes that need a `userId`.
#[derive(Clone)]
pub(crate) struct Named(Person);

impl Person {
    /// Whether RBAC allows the action. `resource` is as in [`Permissions::allow`].
    pub fn may(&self, verb: &str, resource: &str, name: Option<&str>) -> bool {
        self.user.as_ref().is_none_or(|user| self.permissions.allow(user, verb, resource, name))
    }

    /// The name, for comparisons and messages.
    pub fn name(&self) -> &str {
        self.user.as_ref().map_or("the console", |user| &user.name)
    }
}

/// The query is for the console, and not a part of the described API.
impl Describe for Person {}

impl Deref for Named {
    type Target = Person;

    fn deref(&self) -> &Person {
        &self.0
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Person {
    type Rejection = ErrorResponse;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Person> {
        let daemon = State::from_request_parts(parts, state).await?;
        let caller = Caller::from_request_parts(parts, state).await?;
        let parameters = Parameters::from_request_parts(parts, state).await?;
        let permissions = Permissions::read(&daemon).await?;
        let groups = parameters.all("userGroup").flat_map(|groups| groups.split(','));
        let groups = groups.map(str::trim).filter(|group| !group.is_empty());
        let named = parameters.text("userId").map(|name| Requester::new(name, groups));
        let Caller::User(own) = caller else { return Ok(Person { user: named, permissions }) };
        let own = Requester::new(own.full_name(), own.all_groups());
        let Some(named) = named else { return Ok(Person { user: Some(own), permissions }) };
        let is_own = named.name == own.name && named.groups.iter().all(|group| own.is_in(group));
        if !is_own && !permissions.allow_acting_for(&own, &named) {
            let message = format!("{} may not act for {} with these groups", own.name, named.name);
            return Err(ErrorResponse::forbidden(message));
        }
        Ok(Person { user: Some(named), permissions })
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Named {
    type Rejection = ErrorResponse;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Named> {
        if Parameters::from_request_parts(parts, state).await?.text("userId").is_none() {
            return Err(ErrorResponse::bad_request("userId is missing: name the user that the request is for"));
        }
        Person::from_request_parts(parts, state).await.map(Named)
    }
}

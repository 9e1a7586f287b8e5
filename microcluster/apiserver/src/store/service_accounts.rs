//! Service accounts and their tokens, as issued by `kubectl create token`.

mod controller;
mod jwt;

use std::sync::Arc;
use std::time::Duration;

use microcluster::axum::http::HeaderMap;
use microcluster::axum::http::header::AUTHORIZATION;
use microcluster::db::Statement;
use serde::Deserialize;
use serde_json::{Value, json};
use time::OffsetDateTime;

use crate::auth::requester::Requester;
use crate::store::objects::{ACCOUNTS, AccountState, Freshness, Store, topic};
use crate::wire::api_error::{ApiError, Result, Subject};
use crate::wire::object::{map, timestamp, uid};
use crate::{Cause, FieldError};
use jwt::{Claims, Objects, Reference, is_signed};

pub(crate) use controller::provide_defaults;

/// The programs that a token is for, if the client names none: this server.
const AUDIENCE: &str = "microcluster";
/// How long a token is valid.
const TIME_DEFAULT: Duration = Duration::from_hours(1);
const TIME_MIN: Duration = Duration::from_mins(10);
const TIME_MAX: Duration = Duration::from_hours(10 * 365 * 24);
/// By how many seconds the clocks of two members may differ.
const CLOCKS_DIFFER: i64 = 60;
/// The length of the prefix that distinguishes a signing key from its successor.
const KEY_START_BYTES: usize = 8;
const KIND: &str = "TokenRequest";
const GROUP: &str = "authentication.k8s.io";

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    audiences: Option<Vec<String>>,
    expiration_seconds: Option<u64>,
    bound_object_ref: Option<BoundObject>,
}

/// The token ends with this object.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct BoundObject {
    kind: String,
    name: String,
    uid: String,
}

/// The owner of a token, and the audiences that it is for.
pub(crate) struct Owner {
    pub user: Requester,
    pub audiences: Vec<String>,
    /// The history topics of the objects that the token needs.
    pub topics: Vec<String>,
    pub objects: Arc<TokenObjects>,
    /// In Unix seconds.
    pub expires_at: i64,
}

/// The signing key and the objects that a valid token needs.
#[derive(Debug)]
pub(crate) struct TokenObjects {
    key_start: Vec<u8>,
    objects: Objects,
}

impl TokenObjects {
    /// Appends the condition that all of them still exist to a query with three parameters.
    pub fn and_exist(&self, mut query: Statement) -> Statement {
        let Objects { namespace, serviceaccount, secret } = &self.objects;
        query.sql.push_str(" AND ?4 IS (SELECT substr(key, 1, length(?4)) FROM apiserver_keys ORDER BY id LIMIT 1)");
        query = query.bind(self.key_start.as_slice()).bind(namespace);
        for (resource, object) in
            [(ACCOUNTS, serviceaccount)].into_iter().chain(secret.iter().map(|it| ("secrets", it)))
        {
            query.sql.push_str(
                " AND EXISTS (SELECT 1 FROM apiserver_objects \
                 WHERE namespace = ?5 AND resource = ? AND name = ? AND uid = ? AND deleting = 0)",
            );
            query = query.bind(resource).bind(&object.name).bind(&object.uid);
        }
        query
    }
}

/// Responds to a `TokenRequest` for a service account.
pub(crate) async fn create_token(
    store: &Store,
    (namespace, name): (&str, &str),
    mut request: Value,
    is_dry: bool,
) -> Result<Value> {
    // Typed clients leave the type out, because the path says it.
    if ![Value::Null, "".into(), KIND.into()].contains(&request["kind"]) {
        return Err(ApiError::bad_request(format!("the body must be a {KIND} of {GROUP}/v1")));
    }
    let spec: Option<Spec> = Option::deserialize(&request["spec"])
        .map_err(|error| ApiError::bad_request(format!("spec of the {KIND}: {error}")))?;
    let spec = spec.unwrap_or_default();
    let lifetime = spec.expiration_seconds.map_or(TIME_DEFAULT, Duration::from_secs);
    if lifetime < TIME_MIN {
        let message = format!("must be at least {}", TIME_MIN.as_secs());
        return Err(invalid(name, "spec.expirationSeconds", Cause::Invalid, message));
    }
    let bound = spec.bound_object_ref;
    if bound.as_ref().is_some_and(|bound| bound.kind != "Secret") {
        let message = "tokens can only be bound to a Secret".into();
        return Err(invalid(name, "spec.boundObjectRef.kind", Cause::NotSupported, message));
    }
    let secret = bound.as_ref().map_or("", |bound| &bound.name);
    let mut found = store.account_state(Freshness::Newest, namespace, name, secret).await?;
    if found.key.is_empty() && !is_dry {
        store.add_key(rand::random()).await?;
        found = store.account_state(Freshness::Newest, namespace, name, secret).await?;
    }
    let missing = |kind: &str, name: &str| {
        ApiError::not_found(Subject { group: String::new(), kind: kind.into(), name: name.into() })
    };
    let account = found.account.ok_or_else(|| missing("serviceaccounts", name))?;
    let secret = match bound {
        None => None,
        Some(bound) => {
            let uid = found.secret.ok_or_else(|| missing("secrets", &bound.name))?;
            if !bound.uid.is_empty() && bound.uid != uid {
                let subject = Subject { group: String::new(), kind: "secrets".into(), name: bound.name };
                return Err(ApiError::other_uid(subject, &bound.uid, &uid));
            }
            Some(Reference { name: bound.name, uid })
        }
    };
    let audiences = spec.audiences.filter(|audiences| !audiences.is_empty());
    let audiences = audiences.unwrap_or_else(|| vec![AUDIENCE.into()]);
    let (now, time) = (store.now().unix_timestamp(), lifetime.min(TIME_MAX));
    let expires = now + time.as_secs() as i64;
    let serviceaccount = Reference { name: name.into(), uid: account };
    let objects = Objects { namespace: namespace.into(), serviceaccount, secret };
    let claims = claims(objects, audiences.clone(), now..expires);
    let token = if is_dry { String::new() } else { claims.sign(&found.key) };
    let expires = OffsetDateTime::from_unix_timestamp(expires).map(timestamp).unwrap_or_default();
    let spec = map(&mut request, "spec");
    spec.insert("audiences".into(), json!(audiences));
    spec.insert("expirationSeconds".into(), time.as_secs().into());
    let metadata = map(&mut request, "metadata");
    metadata.insert("name".into(), name.into());
    metadata.insert("namespace".into(), namespace.into());
    (request["apiVersion"], request["kind"]) = (format!("{GROUP}/v1").into(), KIND.into());
    request["status"] = json!({"token": token, "expirationTimestamp": expires});
    Ok(request)
}

/// The bearer token of a request.
pub(crate) fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// The service account that a token belongs to. `None` if the token is wrong or expired, is for none of the audiences,
/// or if an object is gone that it needs. Without audiences it has to be for this server.
pub(crate) async fn owner(store: &Store, token: &str, audiences: &[String]) -> Result<Option<Owner>> {
    let Some(claims) = Claims::read_unchecked(token) else { return Ok(None) };
    let server_audiences = [AUDIENCE.to_owned()];
    let wanted = if audiences.is_empty() { &server_audiences } else { audiences };
    let audiences: Vec<String> = claims.aud.iter().filter(|audience| wanted.contains(audience)).cloned().collect();
    // The time of the member that made the token may be ahead.
    let now = store.now().unix_timestamp();
    if audiences.is_empty() || !(claims.nbf - CLOCKS_DIFFER..claims.exp).contains(&now) {
        return Ok(None);
    }
    let Objects { namespace, serviceaccount, secret } = &claims.objects;
    let secret_name = secret.as_ref().map_or("", |secret| &secret.name);
    let is_there = |found: &AccountState| {
        found.account.as_ref() == Some(&serviceaccount.uid)
            && secret.as_ref().is_none_or(|secret| found.secret.as_ref() == Some(&secret.uid))
    };
    let read = |freshness| store.account_state(freshness, namespace, &serviceaccount.name, secret_name);
    let mut account = read(Freshness::Own).await?;
    // Without a key, the cluster has made no token.
    let has_signed = |account: &AccountState| !account.key.is_empty() && is_signed(token, &account.key);
    if !has_signed(&account) {
        // This member may not have the key yet, or its replacement.
        account = read(Freshness::Newest).await?;
        if !has_signed(&account) {
            return Ok(None);
        }
    }
    // The account may be so new that this member does not have it yet.
    if !is_there(&account) && !is_there(&read(Freshness::Newest).await?) {
        return Ok(None);
    }
    let mut user = Requester { uid: serviceaccount.uid.clone(), ..Requester::new(claims.sub.as_str(), []) };
    user.groups = user.groups_by_name();
    user.extra.insert("authentication.kubernetes.io/credential-id".into(), vec![format!("JTI={}", claims.jti)]);
    let objects = [(ACCOUNTS, serviceaccount)].into_iter().chain(secret.as_ref().map(|secret| ("secrets", secret)));
    let topics = objects.map(|(resource, object)| topic(resource, Some(namespace), Some(&object.name))).collect();
    let objects = Arc::new(TokenObjects {
        key_start: account.key.into_iter().take(KEY_START_BYTES).collect(),
        objects: claims.objects,
    });
    Ok(Some(Owner { user, audiences, topics, objects, expires_at: claims.exp }))
}

/// The audiences of a review that this server belongs to, if it names any.
pub(crate) fn own_audiences(audiences: &[String]) -> Vec<String> {
    let is_own = audiences.is_empty() || audiences.iter().any(|audience| audience == AUDIENCE);
    if is_own { vec![AUDIENCE.into()] } else { Vec::new() }
}

/// The claims of a new token. `validity` is in Unix seconds.
fn claims(objects: Objects, audiences: Vec<String>, validity: std::ops::Range<i64>) -> Claims {
    Claims {
        iss: AUDIENCE.into(),
        sub: format!("system:serviceaccount:{}:{}", objects.namespace, objects.serviceaccount.name),
        aud: audiences,
        exp: validity.end,
        iat: validity.start,
        nbf: validity.start,
        jti: uid(),
        objects,
    }
}

fn invalid(name: &str, field: &str, cause: Cause, message: String) -> ApiError {
    let subject = Subject { group: GROUP.into(), kind: KIND.into(), name: name.into() };
    ApiError::invalid(subject, vec![FieldError { field: field.into(), cause, message }])
}

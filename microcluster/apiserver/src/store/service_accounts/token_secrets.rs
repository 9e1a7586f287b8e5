//! Fills each Secret of the type `kubernetes.io/service-account-token` with a token that is bound to it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::jwt::{Claims, Objects, Reference};
use super::{AUDIENCE, claims};
use crate::store::objects::{ACCOUNT_NAME, Freshness, Place, Store, Stored, TOKEN_TYPE};
use crate::wire::api_error::Result;
use crate::wire::object::{finalizers, is_deleting, map, text};

const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";
/// Such a token never expires in Kubernetes, but all of this server's tokens have an expiry.
const LIFETIME_SECONDS: i64 = 100 * 365 * 24 * 3600;

/// Reconciles the Secrets that the changes after a version concern, or all of them. `certificate` is in PEM.
pub(super) async fn provide(store: &Store, after: Option<i64>, certificate: Option<&str>) -> Result<()> {
    for (namespace, name) in store.token_secrets(after).await? {
        let place = Place { resource: "secrets", namespace: &namespace, name: &name };
        if let Some(stored) = store.read(Freshness::Own, place).await? {
            reconcile(store, place, &stored, certificate).await?;
        }
    }
    Ok(())
}

/// If a client changes the Secret meanwhile, the write has no effect, and the next pass sees that change.
async fn reconcile(store: &Store, place: Place<'_>, stored: &Stored, certificate: Option<&str>) -> Result<()> {
    let old: Value = serde_json::from_str(&stored.body).unwrap_or_default();
    let annotation = |key: &str| old["metadata"]["annotations"][key].as_str().unwrap_or_default();
    let reference = Reference { name: place.name.into(), uid: text(&old, "/metadata/uid").into() };
    let has_token = !text(&old, "/data/token").is_empty();
    // A token from elsewhere is the client's own data.
    if old["type"] != TOKEN_TYPE || is_deleting(&old) || has_token && bound_secret(&old).as_ref() != Some(&reference) {
        return Ok(());
    }
    let name = annotation(ACCOUNT_NAME);
    let read = || store.account_state(Freshness::Newest, place.namespace, name, "");
    let mut found = read().await?;
    let Some(account) = found.account.take().filter(|uid| ["", uid.as_str()].contains(&annotation(ACCOUNT_UID))) else {
        // An empty Secret stays, because its account may still be created.
        if has_token && finalizers(&old).is_empty() {
            store.delete(place, stored.version).await?;
        }
        return Ok(());
    };
    let mut new = old.clone();
    map(&mut new["metadata"], "annotations").insert(ACCOUNT_UID.into(), account.as_str().into());
    let mut set = |key: &str, value: &str| map(&mut new, "data").insert(key.into(), STANDARD.encode(value).into());
    set("namespace", place.namespace);
    if let Some(certificate) = certificate {
        set("ca.crt", certificate);
    }
    if !has_token {
        if found.key.is_empty() {
            store.add_key(rand::random()).await?;
            found = read().await?;
        }
        let serviceaccount = Reference { name: name.into(), uid: account };
        let objects = Objects { namespace: place.namespace.into(), serviceaccount, secret: Some(reference) };
        let now = store.now().unix_timestamp();
        set("token", &claims(objects, vec![AUDIENCE.into()], now..now + LIFETIME_SECONDS).sign(&found.key));
    }
    if new != old {
        store.replace(place, stored.version, false, new.to_string()).await?;
    }
    Ok(())
}

/// The Secret to which the token in `secret` is bound, if this server may have issued it.
fn bound_secret(secret: &Value) -> Option<Reference> {
    let token = String::from_utf8(STANDARD.decode(text(secret, "/data/token")).ok()?).ok()?;
    Claims::read_unchecked(&token)?.objects.secret
}

//! Creates the `default` service account and the root certificates' config map in each namespace, and fills token
//! Secrets. Runs on one member.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::jwt::{Claims, Objects, Reference};
use super::{AUDIENCE, claims};
use crate::store::objects::{
    ACCOUNT_NAME, ACCOUNTS, Condition, Freshness, NAMESPACES, Place, Store, Stored, TOKEN_TYPE,
};
use crate::wire::api_error::Result;
use crate::wire::object::{finalizers, is_deleting, map, text, timestamp, uid};

const DEFAULT: &str = "default";
/// Between two looks for new namespaces.
const PAUSE: Duration = Duration::from_millis(100);
/// A new certificate changes no object, so an idle server looks for one this often.
const CERTIFICATE_INTERVAL: Duration = Duration::from_secs(30);

/// Works until the caller cancels it. `certificates` reads the PEM for the config maps.
pub(crate) async fn provide_defaults<F>(store: &Store, certificates: impl Fn() -> F) -> Result<()>
where
    F: Future<Output = Option<String>>,
{
    let (mut changed, mut seen, mut provided) = (store.watch_objects(), 0, None);
    loop {
        let ((newest, changes), certificate) = (store.changed_after(seen).await?, certificates().await);
        let changes = changes.filter(|_| certificate == provided);
        let concerns_tokens = |(resource, _): &(String, String)| [ACCOUNTS, "secrets"].contains(&resource.as_str());
        if changes.as_ref().is_none_or(|changes| changes.iter().any(concerns_tokens)) {
            fill_token_secrets(store, changes.is_some().then_some(seen), certificate.as_deref()).await?;
        }
        let among: Option<Vec<String>> = changes.map(|changes| {
            let is_relevant = |resource: &String| [NAMESPACES, ACCOUNTS, "configmaps"].contains(&resource.as_str());
            changes
                .into_iter()
                .filter_map(|(resource, namespace)| is_relevant(&resource).then_some(namespace))
                .collect()
        });
        if among.as_ref().is_none_or(|among| !among.is_empty()) {
            create_missing(store, among.as_deref()).await?;
            if let Some(certificate) = &certificate {
                publish_root_ca(store, among.as_deref(), certificate).await?;
            }
        }
        (seen, provided) = (newest, certificate);
        timeout(CERTIFICATE_INTERVAL, changed.changed()).await.ok().transpose()?;
        // One read then covers many changes.
        tokio::time::sleep(PAUSE).await;
    }
}

async fn create_missing(store: &Store, among: Option<&[String]>) -> Result<()> {
    for namespace in store.namespaces_without(among, (ACCOUNTS, DEFAULT), "").await? {
        let (uid, now) = (uid(), timestamp(store.now()));
        let account = json!({
            "apiVersion": "v1", "kind": "ServiceAccount",
            "metadata": {"name": DEFAULT, "namespace": namespace, "uid": uid, "creationTimestamp": now},
        });
        // The namespace may be gone, or a client was quicker.
        let place = Place { resource: ACCOUNTS, namespace: &namespace, name: DEFAULT };
        store.create(place, &uid, account.to_string(), Condition::None).await?;
    }
    Ok(())
}

const ROOT_CA_MAP: &str = "kube-root-ca.crt";
const ROOT_CA_FIELD: &str = "ca.crt";

/// Adds missing config maps, and corrects others. `certificate` is in PEM.
async fn publish_root_ca(store: &Store, among: Option<&[String]>, certificate: &str) -> Result<()> {
    let quoted = json!(certificate).to_string();
    for namespace in store.namespaces_without(among, ("configmaps", ROOT_CA_MAP), &quoted).await? {
        let place = Place { resource: "configmaps", namespace: &namespace, name: ROOT_CA_MAP };
        let data = json!({ROOT_CA_FIELD: certificate});
        // A client or the end of the namespace can be quicker.
        if let Some(stored) = store.read(Freshness::Own, place).await? {
            let mut map: Value = serde_json::from_str(&stored.body).unwrap_or_default();
            map["data"] = data;
            store.replace(place, stored.version, is_deleting(&map), map.to_string()).await?;
            continue;
        }
        let (uid, now) = (uid(), timestamp(store.now()));
        let description = "The certificate of the cluster, for clients of the API server";
        let map = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "data": data,
            "metadata": {
                "name": ROOT_CA_MAP, "namespace": namespace, "uid": uid, "creationTimestamp": now,
                "annotations": {"kubernetes.io/description": description},
            },
        });
        store.create(place, &uid, map.to_string(), Condition::None).await?;
    }
    Ok(())
}

const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";
/// Such a token never expires in Kubernetes, but all of this server's tokens have an expiry.
const LIFETIME_SECONDS: i64 = 100 * 365 * 24 * 3600;

/// Reconciles the Secrets that the changes after a version concern, or all of them. `certificate` is in PEM.
async fn fill_token_secrets(store: &Store, after: Option<i64>, certificate: Option<&str>) -> Result<()> {
    for (namespace, name) in store.token_secrets(after).await? {
        let place = Place { resource: "secrets", namespace: &namespace, name: &name };
        if let Some(stored) = store.read(Freshness::Own, place).await? {
            reconcile_token_secret(store, place, &stored, certificate).await?;
        }
    }
    Ok(())
}

/// If a client changes the Secret meanwhile, the write has no effect, and the next pass sees that change.
async fn reconcile_token_secret(
    store: &Store,
    place: Place<'_>,
    stored: &Stored,
    certificate: Option<&str>,
) -> Result<()> {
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

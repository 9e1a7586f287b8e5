//! Calls the conversion webhook of a CRD.
//!
//! If the webhook fails, requests for other versions get 500 within 30 s, but the storage version and garbage
//! collection still work. After the storage version changes, the next update converts each object. Selectors test the
//! converted object, so they need the webhook for every object that is stored in another version. Server-side apply
//! detects no conflict between versions that keep a value at different paths. A new CRD is not established while its
//! `caBundle` contains no certificate.
//!
//! Concurrent lists share their calls. Watches that have a selector pause between reads, for 0.6 ms times the number of
//! the kind's watches, and at most 0.5 s.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};

use super::attribute_cache::AttributeCache;
use super::keep_metadata;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::{items, name, text, uid};
use crate::wire::webhook::{CallError, Endpoint};
use crate::{Cause, FieldError};

const TIMEOUT: Duration = Duration::from_secs(30);
/// As many as the HTTP client keeps open. Further calls wait, because a TLS handshake costs more than a conversion.
const CONNECTIONS_MAX: usize = 16;

#[derive(Debug)]
pub(crate) struct ConversionWebhook {
    endpoint: Endpoint,
    /// The first version of `ConversionReview` that both sides know.
    review_version: Option<&'static str>,
    pub attributes: AttributeCache,
    /// Held while a watch chooses the objects for a call.
    pub batching: Mutex<()>,
    /// Each watch of the kind holds a clone.
    pub watches: Arc<()>,
}

impl ConversionWebhook {
    /// `None` if the definition has another strategy.
    pub fn of(definition: &Value) -> Option<ConversionWebhook> {
        let conversion = Some(&definition["spec"]["conversion"]).filter(|given| given["strategy"] == "Webhook")?;
        let mut versions = items(&conversion["webhook"]["conversionReviewVersions"]).iter();
        Some(ConversionWebhook {
            endpoint: Endpoint::new(&conversion["webhook"]["clientConfig"]).with_connections(CONNECTIONS_MAX),
            review_version: versions.find_map(|given| ["v1", "v1beta1"].into_iter().find(|known| given == known)),
            attributes: AttributeCache::default(),
            batching: Mutex::default(),
            watches: Arc::default(),
        })
    }

    /// What is wrong with the webhook in the definition.
    pub fn errors(&self) -> impl Iterator<Item = FieldError> {
        let versions = || FieldError::new("conversionReviewVersions", Cause::Required, "must include v1 or v1beta1");
        let errors = self.endpoint.error().into_iter().chain(self.review_version.is_none().then(versions));
        errors.map(|error| error.within("spec.conversion.webhook"))
    }

    /// Whether the `caBundle` is missing or contains a certificate.
    pub fn has_usable_bundle(&self) -> bool {
        self.endpoint.has_usable_bundle()
    }

    /// Converts objects to an `apiVersion`, with one call.
    pub async fn convert(&self, objects: Vec<Value>, to: &str) -> Result<Vec<Value>> {
        let Some(first) = objects.first() else { return Ok(objects) };
        let from = format!("{}, Kind={}", text(first, "/apiVersion"), text(first, "/kind"));
        self.call(objects, to).await.map_err(|error| {
            let message = format!("conversion webhook for {from} failed: {error}");
            match error {
                CallError::Busy => ApiError::too_many(message),
                CallError::Failed(_) => ApiError::internal(message),
            }
        })
    }

    async fn call(&self, objects: Vec<Value>, to: &str) -> Result<Vec<Value>, CallError> {
        let wrong = |message: String| Err(CallError::Failed(message));
        let (uid, version) = (uid(), self.review_version.unwrap_or("v1"));
        let mut review = json!({"apiVersion": format!("apiextensions.k8s.io/{version}"), "kind": "ConversionReview"});
        review["request"] = json!({"uid": uid, "desiredAPIVersion": to});
        review["request"]["objects"] = objects.into();
        let reply = self.endpoint.call(&review, TIMEOUT).await?;
        let response = &reply["response"];
        if !response.is_object() || (version == "v1" && response["uid"] != uid) {
            return wrong("response.uid does not match the request".into());
        }
        if response["result"]["status"] != "Success" {
            return wrong(response["result"]["message"].as_str().unwrap_or("the result is not Success").into());
        }
        let (sent, converted) = (items(&review["request"]["objects"]), items(&response["convertedObjects"]));
        if converted.len() != sent.len() {
            return wrong(format!("the response has {} objects, expected {}", converted.len(), sent.len()));
        }
        let accept = |(before, after): (&Value, &Value)| {
            if after["apiVersion"] != to || after["kind"] != before["kind"] || name(after) != name(before) {
                return Err(CallError::Failed(format!("the response does not contain {:?} in {to}", name(before))));
            }
            let mut after = after.clone();
            keep_metadata(json!({"metadata": before["metadata"]}), &mut after);
            Ok(after)
        };
        sent.iter().zip(converted).map(accept).collect()
    }
}

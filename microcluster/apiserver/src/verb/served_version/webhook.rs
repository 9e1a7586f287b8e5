//! Version conversion through a webhook.
//!
//! Each stored object records its version. Requests convert it after reading and before writing. The garbage collector
//! changes only metadata and keeps the version, so it works while the webhook is down.

use serde::Deserialize;
use serde_json::Value;

use super::Served;
use crate::kind::metadata_validation;
use crate::store::objects::Stored;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::text;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Typed {
    api_version: String,
}

impl Served {
    /// Whether a webhook converts the kind, and the stored object has another version than this one.
    pub fn needs_webhook(&self, body: &str) -> bool {
        let is_other = |typed: Typed| typed.api_version != self.api_version();
        self.kind.webhook.is_some()
            && !body.starts_with(&self.beginning())
            && serde_json::from_str(body).is_ok_and(is_other)
    }

    /// Has the webhook convert the stored objects that have another version than this one.
    pub async fn convert_stored(&self, objects: &mut [Stored]) -> Result<()> {
        let others: Vec<&mut Stored> = objects.iter_mut().filter(|stored| self.needs_webhook(&stored.body)).collect();
        if others.is_empty() {
            return Ok(());
        }
        let shown = others.iter().map(|stored| self.show(stored)).collect::<Result<_>>()?;
        for (stored, converted) in others.into_iter().zip(Box::pin(self.call_webhook(shown)).await?) {
            stored.body = self.body(&converted);
        }
        Ok(())
    }

    /// An object of any version of the kind in this one, by the webhook or by the functions of the application.
    pub async fn convert(&self, object: &Value) -> Result<Value> {
        let given = text(object, "/apiVersion");
        if object.is_null() || given == self.api_version() {
            return Ok(object.clone());
        }
        if self.kind.webhook.is_none() {
            return self.in_version(object, given.rsplit('/').next().unwrap_or_default(), &self.version().name);
        }
        Ok(Box::pin(self.call_webhook(vec![object.clone()])).await?.pop().unwrap_or_default())
    }

    async fn call_webhook(&self, objects: Vec<Value>) -> Result<Vec<Value>> {
        let Some(webhook) = &self.kind.webhook else { return Ok(objects) };
        let mut converted = webhook.convert(objects, &self.api_version()).await?;
        for object in &mut converted {
            let wrong =
                |failure| ApiError::internal(format!("the conversion webhook returned invalid metadata: {failure}"));
            metadata_validation::normalize(object).map_err(wrong)?;
            self.fit(object);
        }
        Ok(converted)
    }

    /// The kind in the version that the object names, if a webhook converts it.
    pub(super) fn of_unconverted(&self, object: &Value) -> Option<Served> {
        self.kind.webhook.as_ref()?;
        self.sibling(text(object, "/apiVersion").rsplit('/').next().unwrap_or_default())
    }
}

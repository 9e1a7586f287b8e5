//! The admission request that webhooks and policies receive.

use serde_json::{Value, json};
use tokio::sync::OnceCell;

use super::Admitter;
use crate::store::kinds::{self, namespaces};
use crate::store::objects::{Freshness, NAMESPACES, Place};
use crate::verb::served::Served;
use crate::verb::write::{Target, apply_defaults, check_depth, prune};
use crate::who::rights::user_info;
use crate::wire::failure::{Failure, Result, Subject};
use crate::wire::object::{copy, map, text};

/// One attempt to write an object. The new object is not a field, because mutators change it.
pub(super) struct Attempt<'a> {
    pub admitter: &'a Admitter,
    pub target: &'a Target,
    pub operation: &'static str,
    /// Empty if the server has yet to generate the name.
    pub name: String,
    pub old: Option<&'a Value>,
    pub is_dry_run: bool,
    /// Whether the objects have the type of a subresource, such as `Scale`.
    pub is_part: bool,
    pub namespace: OnceCell<Value>,
}

/// The attempt in the version of the kind that a webhook or a policy asks for.
pub(super) struct View {
    pub served: Served,
    /// Null for a deletion.
    pub object: Value,
    /// Null for a new object.
    pub old: Value,
    /// The `AdmissionRequest` without its objects and its uid.
    pub request: Value,
}

impl Attempt<'_> {
    pub fn subresource(&self) -> &str {
        self.admitter.admission.subresource.as_deref().unwrap_or_default()
    }

    pub fn subject(&self) -> Subject {
        self.target.subject(&self.name)
    }

    pub fn warn(&self, warning: String) {
        let warnings = &mut self.admitter.admission.remarks.lock().warnings;
        // A request can make several attempts.
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }

    pub fn annotate(&self, key: String, value: String) {
        self.admitter.admission.remarks.lock().annotations.insert(key, value);
    }

    /// The namespace of the object; null for a kind without namespaces.
    pub async fn namespace(&self) -> Result<&Value> {
        let name = &self.target.namespace;
        if name.is_empty() {
            return Ok(&Value::Null);
        }
        let read = async {
            let place = Place { resource: NAMESPACES, namespace: "", name };
            let stored = self.target.store.read(Freshness::Newest, place).await?;
            // The first object creates its namespace.
            let namespace = stored.and_then(|stored| serde_json::from_str(&stored.body).ok());
            Ok(namespace.unwrap_or_else(|| namespaces::plain(name)))
        };
        self.namespace.get_or_try_init(|| read).await
    }

    pub async fn view(&self, served: Served, new: &Value) -> Result<View> {
        let old = self.old.unwrap_or(&Value::Null);
        let (object, old) = match self.is_part {
            true => (new.clone(), old.clone()),
            false => (served.convert(new).await?, served.convert(old).await?),
        };
        let kind_of = |served: &Served| {
            let api_version = if self.is_part { text(new, "/apiVersion").to_owned() } else { served.api_version() };
            let (group, version) = api_version.split_once('/').unwrap_or(("", &api_version));
            let kind = if self.is_part { text(new, "/kind") } else { &served.kind.names.kind };
            json!({"group": group, "version": version, "kind": kind})
        };
        let resource_of = |served: &Served| {
            let kind = &served.kind;
            json!({"group": kind.group, "version": served.version().name, "resource": kind.names.plural})
        };
        let mut options = self.admitter.options.clone();
        options["apiVersion"] = "meta.k8s.io/v1".into();
        options["kind"] = format!("{}{}Options", &self.operation[..1], self.operation[1..].to_lowercase()).into();
        let mut request = json!({
            "kind": kind_of(&served),
            "resource": resource_of(&served),
            "requestKind": kind_of(&self.target.served),
            "requestResource": resource_of(&self.target.served),
            "operation": self.operation,
            "userInfo": user_info(&self.admitter.admission.user),
            "dryRun": self.is_dry_run,
            "options": options,
        });
        let namespace = if served.kind.resource == NAMESPACES { &self.name } else { &self.target.namespace };
        let (name, part) = (self.name.as_str(), self.subresource());
        let texts = [("name", name), ("namespace", namespace), ("subResource", part), ("requestSubResource", part)];
        for (field, value) in texts.into_iter().filter(|(_, value)| !value.is_empty()) {
            request[field] = value.into();
        }
        Ok(View { served, object, old, request })
    }

    /// Sets the defaults, which each mutator may rely on.
    pub fn complete(&self, object: &mut Value) -> Result<()> {
        if !self.is_part && !object.is_null() {
            apply_defaults(&self.target.served, object)?;
            kinds::apply_defaults(&self.target.served.kind, object);
        }
        Ok(())
    }

    /// The result of a mutator in the version of the request, without changes of what the path names.
    pub async fn take_over(&self, before: &Value, mut mutated: Value) -> Result<Value> {
        if mutated == *before {
            return Ok(mutated);
        }
        if !mutated.is_object() || before.is_null() {
            return Err(Failure::internal("a mutation removed the object or modified a delete request"));
        }
        check_depth(&mutated, Some(before))?;
        if !self.is_part {
            mutated = self.target.served.convert(&mutated).await?;
            prune(&self.target.served, &mut mutated)?;
        }
        ["apiVersion", "kind"].into_iter().for_each(|field| copy(field, before, &mut mutated));
        map(&mut mutated, "metadata");
        let is_name_free = self.admitter.admission.action.verb == "create" && !self.is_part;
        for field in ["namespace", "managedFields"].into_iter().chain((!is_name_free).then_some("name")) {
            copy(field, &before["metadata"], &mut mutated["metadata"]);
        }
        self.complete(&mut mutated)?;
        Ok(mutated)
    }
}

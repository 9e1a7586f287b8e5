//! The admission request that webhooks and policies receive.

use serde_json::{Value, json};
use tokio::sync::OnceCell;

use crate::auth::admission_rules::Admission;
use crate::auth::rbac::user_info;
use crate::kind::schema::Nulls;
use crate::store::kinds::namespaces;
use crate::store::objects::{Freshness, NAMESPACES, Place, Store};
use crate::verb::kind_registry::Registry;
use crate::verb::served_version::Served;
use crate::verb::server_side_apply::is_valid_record;
use crate::verb::write::decode::{apply_defaults, check_depth, prune, set_namespace};
use crate::wire::api_error::{ApiError, Result, Subject};
use crate::wire::object::{copy, map, text};

/// One attempt to write an object. The new object is not a field, because mutators change it.
pub(crate) struct AdmissionRequest<'a> {
    pub admission: &'a Admission,
    /// For the kinds of the parameters of policies.
    pub registry: &'a Registry,
    /// The options of the request, without their type.
    pub options: &'a Value,
    /// Whether the server stands in for a bare `kube-apiserver` in a test.
    pub is_bare: bool,
    pub store: &'a Store,
    pub served: &'a Served,
    /// Empty for kinds without namespaces.
    pub namespace: &'a str,
    pub operation: &'static str,
    /// Empty if the server has yet to generate the name.
    pub name: String,
    pub old: Option<&'a Value>,
    pub is_dry_run: bool,
    /// Whether the objects have the type of a subresource, such as `Scale`.
    pub is_part: bool,
    pub namespace_object: OnceCell<Value>,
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

impl AdmissionRequest<'_> {
    pub fn subresource(&self) -> &str {
        self.admission.subresource.as_deref().unwrap_or_default()
    }

    pub fn subject(&self) -> Subject {
        self.served.kind.subject(&self.name)
    }

    pub fn warn(&self, warning: String) {
        let warnings = &mut self.admission.remarks.lock().warnings;
        // A request can make several attempts.
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }

    pub fn annotate(&self, key: String, value: String) {
        self.admission.remarks.lock().annotations.insert(key, value);
    }

    /// The namespace of the object; null for a kind without namespaces.
    pub async fn namespace_object(&self) -> Result<&Value> {
        let name = self.namespace;
        if name.is_empty() {
            return Ok(&Value::Null);
        }
        let read = async {
            let place = Place { resource: NAMESPACES, namespace: "", name };
            let stored = self.store.read(Freshness::Newest, place).await?;
            // The first object creates its namespace.
            let namespace = stored.and_then(|stored| serde_json::from_str(&stored.body).ok());
            Ok(namespace.unwrap_or_else(|| namespaces::plain(name)))
        };
        self.namespace_object.get_or_try_init(|| read).await
    }

    pub(super) async fn view(&self, served: Served, new: &Value) -> Result<View> {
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
        let mut options = self.options.clone();
        options["apiVersion"] = "meta.k8s.io/v1".into();
        options["kind"] = format!("{}{}Options", &self.operation[..1], self.operation[1..].to_lowercase()).into();
        let mut request = json!({
            "kind": kind_of(&served),
            "resource": resource_of(&served),
            "requestKind": kind_of(self.served),
            "requestResource": resource_of(self.served),
            "operation": self.operation,
            "userInfo": user_info(&self.admission.user),
            "dryRun": self.is_dry_run,
            "options": options,
        });
        let namespace = if served.kind.resource == NAMESPACES { self.name.as_str() } else { self.namespace };
        let (name, part) = (self.name.as_str(), self.subresource());
        let texts = [("name", name), ("namespace", namespace), ("subResource", part), ("requestSubResource", part)];
        for (field, value) in texts.into_iter().filter(|(_, value)| !value.is_empty()) {
            request[field] = value.into();
        }
        Ok(View { served, object, old, request })
    }

    /// The result of a mutator in the version of the request, without changes of what the path names.
    pub async fn take_over(&self, before: &Value, mut mutated: Value) -> Result<Value> {
        if mutated == *before {
            return Ok(mutated);
        }
        if !mutated.is_object() || before.is_null() {
            return Err(ApiError::internal("a mutation removed the object or modified a delete request"));
        }
        check_depth(&mutated, Some(before))?;
        if !self.is_part {
            mutated = self.served.convert(&mutated).await?;
            prune(self.served, &mut mutated)?;
        }
        ["apiVersion", "kind"].into_iter().for_each(|field| copy(field, before, &mut mutated));
        map(&mut mutated, "metadata");
        let is_name_free = self.admission.action.verb == "create" && !self.is_part;
        let fixed = [(!is_name_free).then_some("name"), self.is_part.then_some("namespace")];
        fixed.into_iter().flatten().for_each(|field| copy(field, &before["metadata"], &mut mutated["metadata"]));
        if !mutated["metadata"].get("managedFields").is_none_or(is_valid_record) {
            self.warn("admission has made metadata.managedFields invalid, so that change is discarded".into());
            copy("managedFields", &before["metadata"], &mut mutated["metadata"]);
        }
        if !self.is_part {
            set_namespace(self.namespace, &mut mutated)?;
            // The next mutator may rely on the defaults.
            apply_defaults(self.served, &mut mutated, Nulls::Drop)?;
        }
        Ok(mutated)
    }
}

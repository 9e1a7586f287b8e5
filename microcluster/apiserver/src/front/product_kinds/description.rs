//! What a module says about its kinds.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use serde::Serialize;
use serde_json::Value;

#[cfg(feature = "kube")]
use crate::kind::conversion::Conversion;
use crate::kind::conversion::Conversions;
use crate::kind::definition::{self, Builtin, DEFINITIONS, has_names};
use crate::store::source::AnySource;
#[cfg(feature = "kube")]
use crate::store::source::Source;
use crate::who::admission::{Admit, Rule};
#[cfg(feature = "kube")]
use crate::who::invocation::Invocation;
use crate::who::invocation::ObjectAction;
use crate::wire::object::{map, name};
#[cfg(feature = "kube")]
use crate::wire::refused::Refused;
use crate::wire::validation::is_dns_label;

/// The kinds that a module adds to the API server of the daemon, with the rules for them.
///
/// ```
/// use std::sync::Arc;
///
/// use microcluster::{Daemon, Module};
/// use microcluster_apiserver::{ApiServer, Kinds};
/// use serde_json::json;
///
/// /// Keeps a list of machines.
/// struct Inventory;
///
/// impl From<Inventory> for Module {
///     fn from(Inventory: Inventory) -> Module {
///         let host = json!({
///             "apiVersion": "apiextensions.k8s.io/v1",
///             "kind": "CustomResourceDefinition",
///             "metadata": {"name": "hosts.inventory.example"},
///             "spec": {
///                 "group": "inventory.example",
///                 "scope": "Cluster",
///                 "names": {"plural": "hosts", "kind": "Host"},
///                 "versions": [{
///                     "name": "v1", "served": true, "storage": true,
///                     "schema": {"openAPIV3Schema": {"type": "object"}},
///                 }],
///             },
///         });
///         Module::new("inventory").part(Arc::new(Kinds::new().definition(host)))
///     }
/// }
///
/// let daemon = Daemon::builder("/var/lib/product").module(ApiServer::new()).module(Inventory);
/// # let _ = daemon;
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Kinds {
    definitions: Vec<Value>,
    rules: Vec<Rule>,
    /// By the names of the definitions.
    conversions: HashMap<String, Conversions>,
    actions: Vec<ObjectAction>,
    sources: Vec<AnySource>,
    /// Definitions that are no JSON.
    errors: Vec<String>,
}

impl Kinds {
    /// No kinds.
    pub fn new() -> Kinds {
        Kinds::default()
    }

    /// Adds a kind by its `CustomResourceDefinition`: JSON, or what `#[derive(kube::CustomResource)]` makes.
    ///
    /// The cluster gets the definition, and the changes that later releases make to it, as soon as all members have it.
    /// Clients cannot change it. The start refuses an invalid definition, and a kind that another module has too.
    ///
    /// Names of objects are like those of hosts, in small letters. With the annotation
    /// `microcluster/free-names: "true"` of the definition, they can be any texts without `/` and `%`, such as
    /// `testNode1`.
    pub fn definition(mut self, definition: impl Serialize) -> Kinds {
        match serde_json::to_value(definition) {
            Ok(definition) => {
                let definition = complete(definition);
                // The product describes a kind that it serves in another way than its type.
                let is_served = self.sources.iter().any(|source| source.resource == name(&definition));
                self.definitions.retain(|other| !is_served || name(other) != name(&definition));
                self.definitions.push(definition);
            }
            Err(error) => self.errors.push(error.to_string()),
        }
        self
    }

    /// Adds a rule for the objects of one kind. It sees every change before it is stored, and can complete the new
    /// object or refuse the request.
    ///
    /// ```
    /// use kube::CustomResource;
    /// use microcluster_apiserver::{Kinds, Refused};
    /// use schemars::JsonSchema;
    /// use serde::{Deserialize, Serialize};
    ///
    /// #[derive(CustomResource, Clone, Debug, Serialize, Deserialize, JsonSchema)]
    /// #[kube(group = "fleet.example", version = "v1", kind = "Host")]
    /// struct HostSpec {
    ///     zone: String,
    ///     disks: Option<u32>,
    /// }
    ///
    /// let kinds = Kinds::new().admit::<Host>(|mut change| async move {
    ///     if let Some(host) = &mut change.new {
    ///         host.spec.disks.get_or_insert(2);
    ///         if host.spec.zone == "moon" {
    ///             return Err(Refused::field("spec.zone", "there are no hosts on the moon"));
    ///         }
    ///     }
    ///     Ok(change)
    /// });
    /// ```
    ///
    /// - A rule runs for creations, updates, patches and deletions, also of subresources such as `status`. For a
    ///   deletion, [`Change::new`](crate::Change::new) is `None`.
    /// - It runs after the defaults of the schema and before its checks. It can run more than once for a request, so it
    ///   must not have effects of its own.
    /// - It has 10 s. The rules of all modules run in the order of the modules' names.
    /// - When the definition of a kind is deleted, its objects go without a rule.
    #[cfg(feature = "kube")]
    pub fn admit<K>(mut self, rule: impl Admit<K>) -> Kinds
    where
        K: kube::Resource<DynamicType = ()> + Serialize + serde::de::DeserializeOwned + Send + 'static,
    {
        self.rules.push(Rule::for_kind(resource_of::<K>(), rule));
        self
    }

    /// Adds a rule for the objects of all kinds, also those of clients, as JSON.
    /// [`Change::resource`](crate::Change::resource) names the kind.
    pub fn admit_all(mut self, rule: impl Admit<Value>) -> Kinds {
        self.rules.push(Rule::for_all(rule));
        self
    }

    /// Converts the objects of a kind between two of its versions, on reads, writes and watches. `up` makes a new
    /// object of an old one, and `down` the other way round.
    ///
    /// ```
    /// use kube::core::crd::merge_crds;
    /// use kube::{CustomResource, CustomResourceExt};
    /// use microcluster_apiserver::Kinds;
    /// use schemars::JsonSchema;
    /// use serde::{Deserialize, Serialize};
    ///
    /// mod v1 {
    /// #   use super::*;
    ///     #[derive(CustomResource, Clone, Debug, Serialize, Deserialize, JsonSchema)]
    ///     #[kube(group = "fleet.example", version = "v1", kind = "Host")]
    ///     pub struct HostSpec {
    ///         pub place: String,
    ///     }
    /// }
    /// mod v2 {
    /// #   use super::*;
    ///     #[derive(CustomResource, Clone, Debug, Serialize, Deserialize, JsonSchema)]
    ///     #[kube(group = "fleet.example", version = "v2", kind = "Host")]
    ///     pub struct HostSpec {
    ///         pub zone: String,
    ///         pub rack: Option<u32>,
    ///     }
    /// }
    ///
    /// # fn main() -> Result<(), kube::core::crd::MergeError> {
    /// let kinds = Kinds::new()
    ///     .definition(merge_crds(vec![v1::Host::crd(), v2::Host::crd()], "v2")?)
    ///     .convert::<v1::Host, v2::Host>(
    ///         |old| v2::Host::new("", v2::HostSpec { zone: old.spec.place, rack: None }),
    ///         |new| v1::Host::new("", v1::HostSpec { place: new.spec.zone }),
    ///     );
    /// # let _ = kinds;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// - The server keeps the metadata. A conversion can change labels and annotations alone.
    /// - A write through one version keeps the fields of the stored object that this version does not have.
    /// - With more than two versions, an object takes the shortest way.
    /// - The leader writes objects of earlier releases anew in the version of stored objects. Keep the functions for as
    ///   long as backups can have such objects.
    /// - Fields of the kind can be selected in the stored version alone.
    #[cfg(feature = "kube")]
    pub fn convert<Old, New>(
        mut self,
        up: impl Fn(Old) -> New + Send + Sync + 'static,
        down: impl Fn(New) -> Old + Send + Sync + 'static,
    ) -> Kinds
    where
        Old: kube::Resource<DynamicType = ()> + Serialize + serde::de::DeserializeOwned + 'static,
        New: kube::Resource<DynamicType = ()> + Serialize + serde::de::DeserializeOwned + 'static,
    {
        let conversions = self.conversions.entry(resource_of::<New>()).or_default();
        let (old, new) = (Old::version(&()), New::version(&()));
        let work = move |object| serde_json::to_value(up(serde_json::from_value(object)?));
        conversions.add(Conversion::new(old.clone(), new.clone(), work));
        let work = move |object| serde_json::to_value(down(serde_json::from_value(object)?));
        conversions.add(Conversion::new(new, old, work));
        self
    }

    /// Adds an action on the objects of a kind, which is a path below each of them: `POST …/hosts/h1/reboot`. The
    /// answer is any JSON. Roles allow it with the verb `create` on `hosts/reboot`.
    ///
    /// ```
    /// use kube::CustomResource;
    /// use microcluster_apiserver::{Invocation, Kinds, Refused};
    /// use schemars::JsonSchema;
    /// use serde::{Deserialize, Serialize};
    /// use serde_json::{Value, json};
    ///
    /// #[derive(CustomResource, Clone, Debug, Serialize, Deserialize, JsonSchema)]
    /// #[kube(group = "fleet.example", version = "v1", kind = "Host")]
    /// struct HostSpec {
    ///     address: String,
    /// }
    ///
    /// async fn reboot(invocation: Invocation<Host>) -> Result<Value, Refused> {
    ///     println!("{} reboots {}", invocation.user.name, invocation.object.spec.address);
    ///     Ok(json!({"started": true}))
    /// }
    ///
    /// let kinds = Kinds::new().action("reboot", reboot);
    /// # let _ = kinds;
    /// ```
    #[cfg(feature = "kube")]
    pub fn action<K, R>(
        mut self,
        name: impl Into<String>,
        action: impl Fn(Invocation<K>) -> R + Send + Sync + 'static,
    ) -> Kinds
    where
        K: kube::Resource<DynamicType = ()> + serde::de::DeserializeOwned + Send + 'static,
        R: Future<Output = Result<Value, Refused>> + Send + 'static,
    {
        self.actions.push(ObjectAction::new(resource_of::<K>(), name, action));
        self
    }

    /// Adds a kind whose objects the product answers for itself, in place of the table of objects. Everything else is
    /// as for other kinds: roles, selectors, columns, watches, `kube::Client`.
    ///
    /// ```
    /// use kube::CustomResource;
    /// use microcluster::{Result, State};
    /// use microcluster_apiserver::Kinds;
    /// use schemars::JsonSchema;
    /// use serde::{Deserialize, Serialize};
    ///
    /// /// A server of this daemon.
    /// #[derive(CustomResource, Clone, Debug, Serialize, Deserialize, JsonSchema)]
    /// #[kube(group = "fleet.example", version = "v1", kind = "Listener")]
    /// struct ListenerSpec {
    ///     address: String,
    /// }
    ///
    /// async fn listeners(state: State) -> Result<Vec<Listener>> {
    ///     let mut listeners = Vec::new();
    ///     for (name, address) in state.servers() {
    ///         listeners.push(Listener::new(name.as_str(), ListenerSpec { address: address.to_string() }));
    ///     }
    ///     Ok(listeners)
    /// }
    ///
    /// let kinds = Kinds::new().serve::<Listener>(listeners);
    /// # let _ = kinds;
    /// ```
    ///
    /// - The definition is that of the type, unless [`Kinds::definition`] gives another one for the kind.
    /// - A [`Source`] can also say when its objects change, and take changes of clients.
    /// - The `resourceVersion` of such an object belongs to the member that has answered. On another member, a watch
    ///   from there answers "expired", and clients list again by themselves.
    #[cfg(feature = "kube")]
    pub fn serve<K>(self, source: impl Source<K>) -> Kinds
    where
        K: kube::Resource<DynamicType = ()>
            + kube::CustomResourceExt
            + Serialize
            + serde::de::DeserializeOwned
            + Send
            + 'static,
    {
        let resource = resource_of::<K>();
        let is_described = self.definitions.iter().any(|definition| name(definition) == resource);
        let mut kinds = if is_described { self } else { self.definition(K::crd()) };
        let definition = kinds.definitions.iter().find(|definition| name(definition) == resource);
        let is_namespaced = definition.is_some_and(|definition| definition["spec"]["scope"] == "Namespaced");
        kinds.sources.retain(|other| other.resource != resource);
        kinds.sources.push(AnySource::new::<K, _>(resource, is_namespaced, source));
        kinds
    }

    pub(super) fn sources(&self) -> &[AnySource] {
        &self.sources
    }

    pub(super) fn actions(&self) -> &[ObjectAction] {
        &self.actions
    }

    pub(super) fn conversions(&self) -> &HashMap<String, Conversions> {
        &self.conversions
    }

    pub(super) fn definitions(&self) -> &[Value] {
        &self.definitions
    }

    pub(super) fn rules(&self) -> &[Rule] {
        &self.rules
    }
}

/// The plural name of a kind with its group.
#[cfg(feature = "kube")]
fn resource_of<K: kube::Resource<DynamicType = ()>>() -> String {
    let (plural, group) = (K::plural(&()), K::group(&()));
    if group.is_empty() { plural.into_owned() } else { format!("{plural}.{group}") }
}

/// The definition as the server stores it, so that the two can be compared.
fn complete(mut definition: Value) -> Value {
    if let Some(version) =
        Builtin::Common.kinds().iter().find(|kind| kind.is_definition()).and_then(|kind| kind.versions.first())
    {
        version.schema.prune(&mut definition);
        version.schema.apply_defaults(&mut definition);
    }
    definition::complete(&mut definition);
    map(&mut definition, "metadata").retain(|_, value| !value.is_null());
    if let Value::Object(fields) = &mut definition {
        fields.remove("status");
    }
    definition
}

/// Checks the kinds of all modules before the start.
pub(crate) fn check(all: &[(Arc<str>, Arc<Kinds>)], builtin: Builtin) -> Result<(), String> {
    let mut accepted: BTreeMap<String, (&str, Value)> = BTreeMap::new();
    for (module, kinds) in all {
        if let Some(error) = kinds.errors.first() {
            return Err(format!("a definition of the module {module} is no JSON: {error}"));
        }
        let is_wrong =
            |action: &&ObjectAction| ["status", "scale"].contains(&action.name.as_str()) || !is_dns_label(&action.name);
        if let Some(action) = kinds.actions.iter().find(is_wrong) {
            return Err(format!(
                "the module {module} has the action {action:?}, whose name cannot be a path of its own"
            ));
        }
        for definition in &kinds.definitions {
            let name = name(definition).to_owned();
            if let Some((other, _)) = accepted.get(&name) {
                return Err(format!(
                    "the modules {other} and {module} both have the kind {name}; only one can have it"
                ));
            }
            let schema = Builtin::Common
                .kinds()
                .iter()
                .find(|kind| kind.resource == DEFINITIONS)
                .and_then(|kind| kind.versions.first());
            let mut errors = schema.map(|version| version.schema.validate(definition, None)).unwrap_or_default();
            if errors.is_empty() {
                errors = definition::check(definition, None, builtin);
            }
            if let Some(error) = errors.first() {
                return Err(format!("the module {module} has the kind {name:?} with a wrong definition: {error}"));
            }
            let mut with_names = definition.clone();
            let others = accepted.values().map(|(_, other)| other);
            let others = others.filter(|other| other["spec"]["group"] == definition["spec"]["group"]);
            definition::accept(&mut with_names, others.map(|other| &other["status"]["acceptedNames"]));
            if !has_names(&with_names) {
                let message = &with_names["status"]["conditions"][0]["message"];
                return Err(format!("the module {module} cannot have the kind {name}: {message}"));
            }
            accepted.insert(name, (module, with_names));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn kind(plural: &str, kind: &str) -> Value {
        let schema = json!({"openAPIV3Schema": {"type": "object"}});
        json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.fleet.example")},
            "spec": {
                "group": "fleet.example", "scope": "Cluster", "names": {"plural": plural, "kind": kind},
                "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
            },
        })
    }

    #[test]
    fn the_start_names_the_kind_that_cannot_be_added() {
        let mut wrong = kind("disks", "Disk");
        wrong["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["type"] = "list".into();
        let all = |second: Value| {
            let [hosts, other] = [kind("hosts", "Host"), second].map(|kind| Arc::new(Kinds::new().definition(kind)));
            check(&[("a".into(), hosts), ("b".into(), other)], Builtin::Common)
        };
        assert_eq!(all(kind("disks", "Disk")), Ok(()));
        for (second, named) in [
            (kind("hosts", "Machine"), "the modules a and b both have the kind hosts.fleet.example"),
            (kind("machines", "Host"), "b cannot have the kind machines.fleet.example"),
            (wrong, "\"disks.fleet.example\" with a wrong definition"),
            (json!([]), "the kind \"\""),
        ] {
            let refused = all(second).err().unwrap_or_default();
            assert!(refused.contains(named), "{refused}");
        }
    }
}

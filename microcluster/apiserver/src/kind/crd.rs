//! Kinds, as described by their CRDs.

mod builtin;
mod lazy_schema;
mod name_conflicts;
mod row;
mod type_schema;
mod validation;
mod version;

use std::cmp::Reverse;

use serde_json::Value;

use crate::FieldError;
use crate::kind::conversion::{ConversionWebhook, Conversions};
use crate::wire::api_error::Subject;
use crate::wire::object::{is_deleting, items, text};
use crate::wire::types::Type;
use row::Row;

pub(crate) use builtin::Builtin;
pub(crate) use builtin::autoscaler::OTHER_METRICS;
pub(crate) use name_conflicts::{accept, has_names, terminate};
pub(crate) use row::Trait;
pub(crate) use validation::{check, complete};
pub(crate) use version::{Column, ColumnValue, KindVersion, Scale};

/// The kind of definitions themselves.
pub(crate) const DEFINITIONS: &str = "customresourcedefinitions.apiextensions.k8s.io";

/// The group of the kinds that show the cluster itself.
pub(crate) const CLUSTER_GROUP: &str = "cluster.microcluster";
/// The kind of the cluster's members.
pub(crate) const MEMBERS: &str = "members.cluster.microcluster";

/// The annotation of a definition whose objects can have any names without `/` and `%`.
const FREE_NAMES: &str = "microcluster/free-names";

/// A kind of objects.
#[derive(Debug)]
pub(crate) struct Kind {
    /// The plural name with the group, which is also the name of the definition.
    pub resource: String,
    pub group: String,
    pub names: Names,
    pub is_namespaced: bool,
    /// The newest stable version comes first.
    pub versions: Vec<KindVersion>,
    /// The version of stored objects.
    pub storage: String,
    /// Whether the cluster has accepted the names, so that clients can use the kind.
    pub is_established: bool,
    /// Whether the definition is being deleted. Then the kind takes no new objects.
    pub is_deleting: bool,
    /// Whether a restore has replaced the application's definition with this one.
    pub is_from_backup: bool,
    /// The set of kinds that has this one; `None` for a kind with a definition.
    pub builtin: Option<Builtin>,
    /// What the tables of kinds and of types say, if it is a kind of Kubernetes.
    pub row: Option<(&'static Row, &'static Type)>,
    /// What clients can change of objects that the application serves; `None` for stored objects.
    pub computed: Option<&'static [Write]>,
    /// Whether objects can have names that are no host names, such as `testNode1`.
    pub has_free_names: bool,
    /// The fields that stored objects have under other names: those names, and the ones that clients see.
    pub renamed: &'static [(&'static str, &'static str)],
    /// The resourceVersion of the definition; 0 for kinds without one.
    pub defined_at: u64,
    /// How the application converts the objects between versions. Without functions, all versions have the same fields.
    pub conversions: Conversions,
    /// The webhook that converts the objects, if the application has no functions for that.
    pub webhook: Option<ConversionWebhook>,
    /// The names of the application's actions on the objects, which are paths below them.
    pub actions: Vec<String>,
}

/// A write operation that clients can perform on the objects of a [`Source`](crate::Source).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Write {
    /// Create an object.
    Create,
    /// Update or patch an object.
    Update,
    /// Delete an object.
    Delete,
}

/// What clients call a kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Names {
    pub plural: String,
    pub singular: String,
    pub kind: String,
    pub list: String,
    pub short: Vec<String>,
    pub categories: Vec<String>,
}

impl Kind {
    /// Reads a complete definition.
    pub fn parse(definition: &Value) -> Result<Kind, Vec<FieldError>> {
        Kind::read(definition, KindVersion::parse)
    }

    /// Reads a definition that was checked when it was stored. Its schemas wait for their first use.
    pub fn parse_stored(definition: &Value) -> Result<Kind, Vec<FieldError>> {
        Kind::read(definition, KindVersion::parse_stored)
    }

    fn read(
        definition: &Value,
        read_version: fn(&Value) -> Result<KindVersion, Vec<FieldError>>,
    ) -> Result<Kind, Vec<FieldError>> {
        let spec = &definition["spec"];
        let stored = items(&spec["versions"]).iter().find(|version| version["storage"] == true);
        let (mut versions, mut errors) = (Vec::new(), Vec::new());
        for (index, version) in items(&spec["versions"]).iter().enumerate() {
            match read_version(version) {
                Ok(version) => versions.push(version),
                Err(faults) => {
                    let place = format!("spec.versions[{index}]");
                    errors.extend(faults.into_iter().map(|error| error.within(&place)));
                }
            }
        }
        if !errors.is_empty() {
            return Err(errors);
        }
        versions.sort_by_key(|version| Reverse(priority(&version.name)));
        let storage = stored.map(|version| text(version, "/name")).unwrap_or_default();
        Ok(Kind {
            resource: text(definition, "/metadata/name").into(),
            group: text(spec, "/group").into(),
            names: Names::parse(&spec["names"]),
            is_namespaced: spec["scope"] == "Namespaced",
            versions,
            storage: storage.into(),
            is_established: name_conflicts::is_established(definition),
            is_deleting: is_deleting(definition),
            builtin: None,
            row: None,
            computed: None,
            has_free_names: definition["metadata"]["annotations"][FREE_NAMES] == "true",
            renamed: &[],
            defined_at: 0,
            is_from_backup: false,
            conversions: Conversions::default(),
            webhook: ConversionWebhook::of(definition),
            actions: Vec::new(),
        })
    }

    pub fn version(&self, name: &str) -> Option<&KindVersion> {
        self.versions.iter().find(|version| version.name == name)
    }

    /// Whether the versions differ by more than the fields that they know.
    pub fn is_converted(&self) -> bool {
        !self.conversions.is_empty() || self.webhook.is_some()
    }

    /// Whether clients can change the objects in this way.
    pub fn takes(&self, write: Write) -> bool {
        self.computed.is_none_or(|possible| possible.contains(&write))
    }

    /// Whether the server has the kind without a definition.
    pub fn is_builtin(&self) -> bool {
        self.builtin.is_some()
    }

    /// Whether it is a kind of Kubernetes with this trait.
    pub fn has(&self, wanted: Trait) -> bool {
        self.row.is_some_and(|(row, _)| row.traits.contains(&wanted))
    }

    /// The type of the objects, if it is a kind of Kubernetes.
    pub fn object_type(&self) -> Option<&'static Type> {
        self.row.map(|(_, of)| of)
    }

    /// Whether the objects are definitions.
    pub fn is_definition(&self) -> bool {
        self.resource == DEFINITIONS
    }

    /// Whether the server counts the changes of what an object describes. Kubernetes does so for some of its own kinds.
    pub fn has_generation(&self) -> bool {
        !self.is_builtin() || self.has(Trait::Generation)
    }

    /// The object in errors, by the plural name of its kind.
    pub fn subject(&self, name: &str) -> Subject {
        Subject { group: self.group.clone(), kind: self.names.plural.clone(), name: name.into() }
    }

    /// The object in errors about its content, by its kind.
    pub fn content(&self, name: &str) -> Subject {
        Subject { group: self.group.clone(), kind: self.names.kind.clone(), name: name.into() }
    }
}

impl Names {
    pub fn parse(names: &Value) -> Names {
        let field = |name: &str| names[name].as_str().unwrap_or_default().to_owned();
        let list = |name: &str| items(&names[name]).iter().filter_map(Value::as_str).map(str::to_owned).collect();
        Names {
            plural: field("plural"),
            singular: field("singular"),
            kind: field("kind"),
            list: field("listKind"),
            short: list("shortNames"),
            categories: list("categories"),
        }
    }
}

/// The order of versions: stable ones before beta and alpha, higher numbers first, and other names last, by the
/// alphabet.
pub(crate) fn priority(version: &str) -> (u8, u64, u64, Reverse<String>) {
    let number = |text: &str| text.parse::<u64>().ok().filter(|number| *number > 0);
    let other = (0, 0, 0, Reverse(version.to_owned()));
    let Some(rest) = version.strip_prefix('v') else { return other };
    let (major, level, minor) = match rest.find(|character: char| !character.is_ascii_digit()) {
        None => (number(rest), 3, Some(0)),
        Some(end) => {
            let suffix = &rest[end..];
            let (level, minor) = match (suffix.strip_prefix("beta"), suffix.strip_prefix("alpha")) {
                (Some(minor), _) => (2, number(minor)),
                (_, Some(minor)) => (1, number(minor)),
                _ => return other,
            };
            (number(&rest[..end]), level, minor)
        }
    };
    match (major, minor) {
        (Some(major), Some(minor)) => (level, major, minor, Reverse(String::new())),
        _ => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stable_versions_come_first() {
        let mut versions =
            ["foo1", "v1alpha2", "v2", "v11beta2", "v1", "v10beta3", "bar", "v10", "v1beta", "v11alpha2"];
        versions.sort_by_key(|version| Reverse(priority(version)));
        let expected = ["v10", "v2", "v1", "v11beta2", "v10beta3", "v11alpha2", "v1alpha2", "bar", "foo1", "v1beta"];
        assert_eq!(versions, expected);
    }
}

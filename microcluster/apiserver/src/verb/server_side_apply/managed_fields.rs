//! The entries of `metadata.managedFields`: an object's field managers and the fields that each owns.

use std::collections::HashMap;
use std::fmt;

use serde_json::{Map, Value};

use super::field_set::Fields;
use crate::wire::object::text;

/// The managers of updates that an object remembers one by one. Beyond that, the oldest become one entry.
const UPDATERS_MAX: usize = 10;
/// The name of that entry.
const ANCIENT: &str = "ancient-changes";

/// One entry of `managedFields`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Manager {
    pub id: ManagerId,
    /// The version of the kind whose fields these are.
    pub version: String,
    /// Empty if unknown.
    pub time: String,
    pub fields: Fields,
}

/// What tells two entries apart.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ManagerId {
    pub name: String,
    pub operation: Operation,
    /// Empty for the object itself.
    pub subresource: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Operation {
    Apply,
    Update,
}

impl Manager {
    /// Whether a change by `id` in `version` belongs to this entry. Updates have one entry for each version.
    pub fn is(&self, id: &ManagerId, version: &str) -> bool {
        self.id == *id && (id.operation == Operation::Apply || self.version == version)
    }

    fn parse(entry: &Value) -> Option<Manager> {
        let field = |name: &str| entry[name].as_str().unwrap_or_default().to_owned();
        let operation = match text(entry, "/operation") {
            "Apply" => Operation::Apply,
            "Update" => Operation::Update,
            _ => return None,
        };
        let version = field("apiVersion");
        if version.is_empty() || entry["fieldsType"] != "FieldsV1" {
            return None;
        }
        let fields = entry.get("fieldsV1").map_or_else(|| Some(Fields::default()), Fields::parse)?;
        let id = ManagerId { name: field("manager"), operation, subresource: field("subresource") };
        Some(Manager { id, version, time: field("time"), fields })
    }

    fn key(&self) -> (Operation, &str, &str, &str, &str) {
        (self.id.operation, &self.time, &self.id.name, &self.version, &self.id.subresource)
    }

    fn into_value(self) -> Value {
        let operation = match self.id.operation {
            Operation::Apply => "Apply",
            Operation::Update => "Update",
        };
        let fields = [
            ("manager", self.id.name.into()),
            ("operation", operation.into()),
            ("apiVersion", self.version.into()),
            ("time", self.time.into()),
            ("fieldsType", "FieldsV1".into()),
            ("fieldsV1", self.fields.into_value()),
            ("subresource", self.id.subresource.into()),
        ];
        fields.into_iter().filter(|(_, value)| *value != "").map(|(field, value)| (field.to_owned(), value)).collect()
    }
}

impl fmt::Display for Manager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.id.name)?;
        if !self.id.subresource.is_empty() {
            write!(f, " with subresource {:?}", self.id.subresource)?;
        }
        match self.id.operation {
            Operation::Apply => Ok(()),
            Operation::Update => write!(f, " using {}", self.version),
        }
    }
}

/// Reads `managedFields`. `None` if an entry is wrong.
pub(super) fn parse(entries: &Value) -> Option<Vec<Manager>> {
    entries.as_array()?.iter().map(Manager::parse).collect()
}

/// Writes `managedFields`, in an order that depends on the entries alone.
pub(super) fn write(mut managers: Vec<Manager>, metadata: &mut Map<String, Value>) {
    managers.retain(|manager| !manager.fields.is_empty());
    managers.sort_by(|one, other| one.key().cmp(&other.key()));
    match managers.is_empty() {
        true => drop(metadata.remove("managedFields")),
        false => drop(metadata.insert("managedFields".into(), managers.into_iter().map(Manager::into_value).collect())),
    }
}

/// Unites the oldest entries of updates if there are too many, each version for itself.
pub(super) fn unite_oldest(managers: &mut [Manager]) {
    managers.sort_by(|one, other| one.key().cmp(&other.key()));
    let is_updater = |manager: &Manager| manager.id.operation == Operation::Update && !manager.fields.is_empty();
    let mut surplus = managers.iter().filter(|manager| is_updater(manager)).count().saturating_sub(UPDATERS_MAX);
    let mut oldest: HashMap<String, usize> = HashMap::new();
    for place in 0..managers.len() {
        if surplus == 0 {
            return;
        }
        if !is_updater(&managers[place]) {
            continue;
        }
        let Some(first) = oldest.get(&managers[place].version).copied() else {
            oldest.insert(managers[place].version.clone(), place);
            continue;
        };
        // An entry without fields is not written.
        let fields = std::mem::take(&mut managers[place].fields);
        let time = managers[place].time.clone();
        let united = &mut managers[first];
        united.fields.add(&fields);
        united.time = time;
        united.id = ManagerId { name: ANCIENT.into(), operation: Operation::Update, subresource: String::new() };
        surplus -= 1;
    }
}

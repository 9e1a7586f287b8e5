//! Server-side apply: several field managers share an object, and each owns the fields that it sets.
//! `metadata.managedFields` records the ownership.
//!
//! Fields that a manager stops sending are removed, unless another manager also owns them. Changing another manager's
//! field is a conflict, unless the request is forced. Objects from client-side apply are migrated automatically. Lists
//! are atomic unless the schema sets `x-kubernetes-list-type` to `map` or `set`. An applied `null` is rejected unless
//! the field is nullable or has a default.

mod compare;
mod field_set;
mod last_applied;
mod managed_fields;
mod merge;
mod path_element;
#[cfg(test)]
mod tests;
mod versions;

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::LazyLock;

use serde_json::{Value, json};

use crate::kind::schema::Schema;
use crate::store::kinds::null_fields;
use crate::verb::served_version::Served;
use crate::wire::object::{self, now};
use crate::wire::types::{Shape, Type};
pub(crate) use compare::ambiguous_element;
use compare::{Difference, compare, named};
use field_set::Fields;
pub(crate) use last_applied::renew as renew_last_applied;
use managed_fields::{Manager, ManagerId, Operation};
pub(crate) use merge::{first_atomic, merge as merge_fields};
pub(crate) use versions::translate_fields;

/// The owner of the fields that an object had before it was applied for the first time.
const BEFORE_APPLY: &str = "before-first-apply";

/// Who changes an object.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Writer<'a> {
    pub manager: &'a str,
    /// The name of the part that the request changes. Empty for the object itself.
    pub subresource: &'a str,
}

/// The fields that the manager would take from others.
#[derive(Clone, Debug, Default)]
pub(crate) struct Conflicts(Vec<(String, Fields)>);

/// One of these fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Conflict {
    /// The other manager, for people.
    pub manager: String,
    pub path: String,
}

impl Conflicts {
    pub fn count(&self) -> usize {
        self.0.iter().map(|(_, fields)| fields.count()).sum()
    }

    /// Up to `most` conflicts, from the first.
    pub fn first(&self, most: usize) -> Vec<Conflict> {
        let all = self.0.iter().flat_map(|(manager, fields)| {
            fields.paths(most).into_iter().map(|path| Conflict { manager: manager.clone(), path })
        });
        all.take(most).collect()
    }
}

/// Records which fields an update has set and removed. `old` is missing for a new object.
///
/// Clients may send the record of an object back, change it, or begin it again with `[{}]`.
pub(crate) fn record(served: &Served, writer: Writer<'_>, old: Option<&Value>, new: &mut Value) {
    let sent = object::metadata(new).remove("managedFields");
    let present = old.and_then(|old| old.pointer("/metadata/managedFields"));
    let sent = sent.filter(|sent| old.is_some() && writer.subresource.is_empty() && Some(sent) != present);
    if sent.as_ref().is_some_and(is_reset) {
        return;
    }
    let sent = sent.as_ref().and_then(managed_fields::parse).filter(|sent| !sent.is_empty());
    let is_changed = sent.is_some();
    let mut managers = sent.or_else(|| managed_fields::parse(present?)).unwrap_or_default();
    // Without a record, the owners of the present fields are unknown until the first apply.
    if old.is_some() && managers.is_empty() {
        return;
    }
    let id = writer.id(Operation::Update);
    let blank = old.is_none().then(|| blank_object(served)).flatten();
    let is_changed = update(served, &id, old.or(blank.as_ref()), new, &mut managers) || is_changed;
    let metadata = object::metadata(new);
    match present {
        Some(present) if !is_changed => drop(metadata.insert("managedFields".into(), present.clone())),
        _ => managed_fields::write(managers, metadata),
    }
}

/// Takes the fields that the server itself has changed or removed from their managers.
pub(crate) fn disown_changed(served: &Served, old: &Value, new: &mut Value) {
    if let Some(mut managers) = managed_fields::parse(&new["metadata"]["managedFields"]) {
        let Difference { mut set, removed } = compare(served.version().schema.shape(), Some(old), Some(new));
        set.add(&removed);
        managers.iter_mut().for_each(|manager| manager.fields.subtract(&set));
        managed_fields::write(managers, object::metadata(new));
    }
}

/// Merges a configuration into the present object, which is empty if there is none. The fields that the manager has
/// applied before and does not name any more go, unless they have other owners.
///
/// Without `force`, another value for a field of another manager is a conflict.
pub(crate) fn apply(
    served: &Served,
    writer: Writer<'_>,
    force: bool,
    current: &Value,
    config: &Value,
) -> Result<Value, Conflicts> {
    let result = merge(served, writer, force, current, config);
    if writer.manager != last_applied::MANAGER {
        return result;
    }
    result.or_else(|conflicts| match last_applied::without_own(served, current, conflicts) {
        conflicts if conflicts.count() > 0 => Err(conflicts),
        _ => merge(served, writer, true, current, config),
    })
}

/// Whether the objects differ in nothing but the times of their managers.
pub(crate) fn is_same(one: &Value, other: &Value) -> bool {
    let is_equal_without = |one: &Value, other: &Value, ignored: &str| {
        let count =
            |object: &Value| object.as_object().into_iter().flatten().filter(|(field, _)| *field != ignored).count();
        let mut fields = one.as_object().into_iter().flatten();
        count(one) == count(other) && fields.all(|(field, value)| field == ignored || other.get(field) == Some(value))
    };
    let managers = |object: &Value| {
        let mut managers = managed_fields::parse(&object["metadata"]["managedFields"]).unwrap_or_default();
        managers.iter_mut().for_each(|manager| manager.time.clear());
        managers.sort_by(|one, other| (&one.id, &one.version).cmp(&(&other.id, &other.version)));
        managers
    };
    is_equal_without(&one["metadata"], &other["metadata"], "managedFields")
        && is_equal_without(one, other, "metadata")
        && (one["metadata"]["managedFields"] == other["metadata"]["managedFields"] || managers(one) == managers(other))
}

/// Whether a value is a valid `managedFields`.
pub(crate) fn is_valid_record(entries: &Value) -> bool {
    managed_fields::parse(entries).is_some()
}

fn merge(
    served: &Served,
    writer: Writer<'_>,
    force: bool,
    current: &Value,
    config: &Value,
) -> Result<Value, Conflicts> {
    let (version, shape) = (served.api_version(), served.version().schema.shape());
    let mut managers = current.pointer("/metadata/managedFields").and_then(managed_fields::parse).unwrap_or_default();
    if managers.is_empty() && current.get("metadata").is_some() {
        let id = Writer { manager: BEFORE_APPLY, ..writer }.id(Operation::Update);
        update(served, &id, blank_object(served).as_ref(), &changeable(served, writer, current), &mut managers);
    }
    managers.retain_mut(|manager| match schema(served, &manager.version) {
        Some(schema) => {
            manager.fields.fit(schema.shape());
            true
        }
        None => false,
    });

    let id = writer.id(Operation::Apply);
    let previous = managers.iter().position(|manager| manager.is(&id, &version)).map(|place| managers.remove(place));
    let mut fields = named(shape, config);
    let mut merged = current.clone();
    merge::merge(shape, &mut merged, config);
    if let Some(previous) = &previous {
        let mut kept = fields.clone();
        managers.iter().for_each(|manager| kept.add(&manager.fields));
        merge::remove(shape, &mut merged, &previous.fields, &kept);
    }
    merge::keep_nulls(&mut merged, config);

    let mut change = VersionedChange::new(served, &id, Some(current), &merged);
    let mut conflicts = Conflicts::default();
    for manager in &mut managers {
        let Some(difference) = change.in_version(&manager.version) else { continue };
        let taken = manager.fields.common(&difference.set);
        conflicts.0.push((manager.to_string(), taken));
        manager.fields.subtract(&difference.set);
        manager.fields.subtract(&difference.removed);
    }
    if !force && conflicts.count() > 0 {
        return Err(conflicts);
    }
    fields.subtract(&SERVER_FIELDS);
    let is_changed = change.in_version(&version).is_some_and(|difference| !difference.is_empty());
    let time = match previous {
        Some(previous) if !is_changed && previous.fields == fields => previous.time,
        _ => now(),
    };
    managers.push(Manager { id, version, time, fields });
    managed_fields::write(managers, object::metadata(&mut merged));
    Ok(merged)
}

/// The fields that a request can change. The status has a path of its own, if the kind says so.
fn changeable(served: &Served, writer: Writer<'_>, object: &Value) -> Value {
    let (has_status, is_status) = (served.version().has_status, writer.subresource == "status");
    let fields = object.as_object().into_iter().flatten();
    let fields = fields.filter(|(field, _)| !has_status || (*field == "status") == is_status);
    fields.map(|(field, value)| (field.clone(), value.clone())).collect()
}

/// Gives the fields that differ to the manager, and takes them from all others. Returns whether there were any.
fn update(served: &Served, id: &ManagerId, old: Option<&Value>, new: &Value, managers: &mut Vec<Manager>) -> bool {
    let version = served.api_version();
    let mut change = VersionedChange::new(served, id, old, new);
    if change.in_version(&version).is_none_or(Difference::is_empty) {
        return false;
    }
    managers.retain_mut(|manager| {
        let (schema, difference) = (schema(served, &manager.version), change.in_version(&manager.version));
        let (Some(schema), Some(difference)) = (schema, difference) else { return false };
        manager.fields.fit(schema.shape());
        manager.fields.subtract(&difference.set);
        manager.fields.subtract(&difference.removed);
        true
    });
    let set = change.differences.remove(&version).unwrap_or_default().set;
    if set.is_empty() {
        return true;
    }
    match managers.iter_mut().find(|manager| manager.is(id, &version)) {
        Some(manager) => {
            manager.fields.add(&set);
            manager.time = now();
        }
        None => managers.push(Manager { id: id.clone(), version, time: now(), fields: set }),
    }
    managed_fields::unite_oldest(managers);
    true
}

/// A change of an object, as each version of its kind sees it.
struct VersionedChange<'a> {
    served: &'a Served,
    old: Option<&'a Value>,
    new: &'a Value,
    /// Whether the server discards the status of the new object, so that the request cannot own it.
    ignores_status: bool,
    differences: HashMap<String, Difference>,
}

impl<'a> VersionedChange<'a> {
    fn new(served: &'a Served, id: &ManagerId, old: Option<&'a Value>, new: &'a Value) -> VersionedChange<'a> {
        let ignores_status = served.version().has_status && !["approval", "status"].contains(&id.subresource.as_str());
        VersionedChange { served, old, new, ignores_status, differences: HashMap::new() }
    }

    /// The object in a version of the kind, if the application converts between them.
    fn convert(&self, object: &'a Value, version: &str) -> Option<Cow<'a, Value>> {
        let (served_version, other) = (&self.served.version().name, version.rsplit('/').next().unwrap_or_default());
        if self.served.kind.conversions.is_empty() || served_version == other {
            return Some(null_fields::shown(&self.served.kind, object));
        }
        // An object without its required fields has none in the other version either.
        self.served.in_version(object, served_version, other).ok().map(Cow::Owned)
    }

    /// `None` if the kind does not have the version any more.
    fn in_version(&mut self, version: &str) -> Option<&Difference> {
        if !self.differences.contains_key(version) {
            // All versions have the same fields, but a schema can have lists with keys where another has not.
            let [old, new] = [self.old, Some(self.new)].map(|object| self.convert(object?, version));
            let mut difference = compare(schema(self.served, version)?.shape(), old.as_deref(), new.as_deref());
            // The object itself has no owner.
            difference.set.is_member = false;
            difference.set.subtract(&SERVER_FIELDS);
            difference.removed.subtract(&SERVER_FIELDS);
            if self.ignores_status {
                difference.set.remove("f:status");
                difference.removed.remove("f:status");
            }
            self.differences.insert(version.into(), difference);
        }
        self.differences.get(version)
    }
}

impl Writer<'_> {
    fn id(self, operation: Operation) -> ManagerId {
        ManagerId { name: self.manager.into(), operation, subresource: self.subresource.into() }
    }
}

/// What every object of a built-in kind has before a client sets anything, and what its creator thus does not own.
fn blank_object(served: &Served) -> Option<Value> {
    fn blank(of: &Type) -> Value {
        let present = of.fields.iter().filter(|field| field.shape == Shape::Plain).filter_map(|field| {
            let value = field.object().map(blank).or_else(|| field.is_always.then(|| field.zero()).flatten())?;
            Some((field.name, value))
        });
        let implied = (of.name == "NamespaceSpec").then(|| ("finalizers", json!(["kubernetes"])));
        present.chain(implied).collect()
    }
    served.kind.object_type()?;
    Type::find(&served.api_version(), &served.kind.names.kind).map(blank)
}

/// The schema of `shop.example/v1`.
fn schema<'a>(served: &'a Served, api_version: &str) -> Option<&'a Schema> {
    let (group, version) = api_version.rsplit_once('/').unwrap_or(("", api_version));
    served.kind.version(version).filter(|_| group == served.kind.group).map(|version| &*version.schema)
}

/// Clients cannot send an empty list with all patches, so an empty entry does the same.
fn is_reset(entries: &Value) -> bool {
    entries.as_array().is_some_and(|entries| entries.iter().all(|entry| *entry == json!({})) && entries.len() < 2)
}

/// The fields that only the server sets.
static SERVER_FIELDS: LazyLock<Fields> = LazyLock::new(|| {
    let metadata = json!({
        ".": {}, "f:name": {}, "f:namespace": {}, "f:creationTimestamp": {}, "f:selfLink": {}, "f:uid": {},
        "f:generation": {}, "f:managedFields": {}, "f:resourceVersion": {},
    });
    Fields::parse(&json!({"f:apiVersion": {}, "f:kind": {}, "f:metadata": metadata})).unwrap_or_default()
});

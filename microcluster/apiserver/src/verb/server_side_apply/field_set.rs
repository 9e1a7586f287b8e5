//! A field set as a tree, serialized as `FieldsV1`: `{"f:spec": {"f:tags": {".": {}, "v:\"a\"": {}}}}`.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::path_element::{canonical, readable};
use crate::kind::schema::Shape;
use crate::wire::field_path::shorten;

/// The fields at and below one place of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Fields {
    /// Whether the place itself is in the set.
    pub is_member: bool,
    /// By the names of the parts, as `FieldsV1` writes them.
    parts: BTreeMap<String, Fields>,
}

impl Fields {
    /// Reads the form `FieldsV1`. `None` for other values.
    pub fn parse(value: &Value) -> Option<Fields> {
        let map = value.as_object()?;
        let mut fields = Fields::default();
        for (name, below) in map.iter().filter(|(name, _)| *name != ".") {
            let mut below_fields = Fields::parse(below)?;
            below_fields.is_member = below.get(".").is_some() || below_fields.parts.is_empty();
            fields.parts.insert(canonical(name)?, below_fields);
        }
        Some(fields)
    }

    pub fn into_value(self) -> Value {
        let mut map: Map<String, Value> =
            self.parts.into_iter().map(|(name, below)| (name, below.into_value())).collect();
        if self.is_member && !map.is_empty() {
            map.insert(".".into(), Value::Object(Map::new()));
        }
        Value::Object(map)
    }

    pub fn is_empty(&self) -> bool {
        !self.is_member && self.parts.is_empty()
    }

    /// Adds the fields of a part.
    pub fn insert(&mut self, part: String, fields: Fields) {
        if !fields.is_empty() {
            self.parts.insert(part, fields);
        }
    }

    /// Removes a part with all fields below it.
    pub fn remove(&mut self, part: &str) {
        self.parts.remove(part);
    }

    pub fn part(&self, name: &str) -> Option<&Fields> {
        self.parts.get(name)
    }

    pub fn add(&mut self, other: &Fields) {
        self.is_member |= other.is_member;
        for (name, fields) in &other.parts {
            match self.parts.get_mut(name) {
                Some(present) => present.add(fields),
                None => drop(self.parts.insert(name.clone(), fields.clone())),
            }
        }
    }

    /// Removes the fields that the other set has too. Fields below them stay.
    pub fn subtract(&mut self, other: &Fields) {
        self.is_member &= !other.is_member;
        if other.parts.is_empty() {
            return;
        }
        self.parts.retain(|name, fields| {
            if let Some(other) = other.parts.get(name) {
                fields.subtract(other);
            }
            !fields.is_empty()
        });
    }

    /// The fields that both sets have.
    pub fn common(&self, other: &Fields) -> Fields {
        let mut common = Fields { is_member: self.is_member && other.is_member, parts: BTreeMap::new() };
        for (name, fields) in &self.parts {
            if let Some(other) = other.parts.get(name) {
                common.insert(name.clone(), fields.common(other));
            }
        }
        common
    }

    pub fn count(&self) -> usize {
        usize::from(self.is_member) + self.parts.values().map(Fields::count).sum::<usize>()
    }

    /// The paths of up to `most` fields: `.spec.parts[name="a"].size`.
    pub fn paths(&self, most: usize) -> Vec<String> {
        let mut paths = Vec::new();
        self.collect_paths(&mut String::new(), &mut paths, most);
        paths
    }

    fn collect_paths(&self, path: &mut String, paths: &mut Vec<String>, most: usize) {
        if self.is_member && paths.len() < most {
            paths.push(shorten(path));
        }
        for (name, fields) in &self.parts {
            if paths.len() >= most {
                return;
            }
            let length = path.len();
            path.push_str(&readable(name));
            fields.collect_paths(path, paths, most);
            path.truncate(length);
        }
    }

    /// Fits the set to a changed schema: who owns parts of a value that has no parts any more owns the value.
    pub fn fit(&mut self, shape: Shape<'_>) {
        if shape.is_single() && !self.parts.is_empty() {
            *self = Fields { is_member: true, parts: BTreeMap::new() };
        }
        for (name, fields) in &mut self.parts {
            let below = name.strip_prefix("f:").map_or_else(|| shape.element(), |name| shape.field(name));
            fields.fit(below);
        }
    }
}

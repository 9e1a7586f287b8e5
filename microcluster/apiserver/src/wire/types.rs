//! The type table of the built-in kinds: each field's JSON name, protobuf number and patch strategy. Protobuf, schemas,
//! patches and defaults all use it.
//!
//! `write-types.py` generates `types/types.txt`. A line such as `[apps/v1]` starts a group version, a line with a name
//! starts a type, and each indented line is a field:
//!
//! ```text
//! 6 ports []ContainerPort keys=containerPort,protocol merge=containerPort
//! ```
//!
//! A field has a number, a name, a type and markers. The name `-` marks a message that is inlined in JSON. The type
//! prefix `*` means optional, `[]` a list, and `{}` a map.

use std::collections::HashMap;
use std::sync::LazyLock;

use microcluster_rules::formats::canonical_quantity;
use serde_json::{Map, Value};

use crate::wire::object::{parse_time, precise_timestamp, timestamp, use_integers};

static TABLE: LazyLock<Table> = LazyLock::new(|| Table::parse(include_str!("types/types.txt")));

/// The group and the version of the types that all kinds share.
pub(crate) const META: &str = "meta.k8s.io/v1";

/// An object in JSON, and a message in protobuf.
#[derive(Debug)]
pub(crate) struct Type {
    pub api_version: &'static str,
    pub name: &'static str,
    /// Whether server-side apply replaces the object as a whole.
    pub is_atomic: bool,
    pub fields: Vec<Field>,
}

#[derive(Debug)]
pub(crate) struct Field {
    pub number: u32,
    pub name: &'static str,
    pub shape: Shape,
    pub value: ValueType,
    /// `always`: JSON has the field also when it is zero.
    pub is_always: bool,
    /// `null`: Kubernetes writes an unset list or optional field as `null`.
    pub is_null_if_unset: bool,
    /// `atomic`: server-side apply replaces the map as a whole.
    pub is_atomic: bool,
    /// `set`: the list has each value once.
    pub is_set: bool,
    /// `keys=`: the fields by which server-side apply tells the elements apart, with commas between them.
    pub keys: Option<&'static str>,
    /// `merge=`: the field by which a strategic merge patch does so. Empty for a list of texts.
    pub merge_key: Option<&'static str>,
    /// `retain`: a strategic merge patch names the fields that stay.
    pub retains_keys: bool,
    /// `replace`: a strategic merge patch has the whole value.
    pub is_replaced: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// Zero stands for a missing value.
    Plain,
    /// Zero is a value.
    Optional,
    List,
    /// By texts.
    Map,
    /// JSON has the fields of the message in the surrounding object.
    Inline,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueType {
    Text,
    Int32,
    Int64,
    Real,
    Flag,
    /// Base64 in JSON.
    Bytes,
    /// In whole seconds.
    Time,
    MicroTime,
    /// An amount with a unit, such as `500m`.
    Quantity,
    IntOrText,
    /// Any value. Protobuf has it as a text in JSON.
    Json,
    /// A list of texts in a message of its own.
    Texts,
    SchemaOrFlag,
    /// A schema, or a list of them.
    SchemaOrList,
    /// The server rejects such a field, whatever it has.
    Unread,
    /// By its place in the table.
    Object(usize),
}

impl Type {
    pub fn find(api_version: &str, name: &str) -> Option<&'static Type> {
        let place = TABLE.places.get(api_version)?.get(name)?;
        TABLE.types.get(*place)
    }

    /// The field with this name in JSON.
    pub fn field(&self, name: &str) -> Option<&Field> {
        self.fields.iter().find_map(|field| match field.shape {
            Shape::Inline => field.object()?.field(name),
            _ => (field.name == name).then_some(field),
        })
    }

    /// The field at a path of names with dots between them.
    pub fn field_at(&self, path: &str) -> Option<&Field> {
        match path.split_once('.') {
            Some((first, rest)) => self.field(first)?.object()?.field_at(rest),
            None => self.field(path),
        }
    }

    /// Calls the function for an object, and then for each object within it, except for metadata.
    pub fn visit(&self, object: &mut Value, function: &impl Fn(&Type, &mut Value)) {
        if !object.is_object() {
            return;
        }
        function(self, object);
        for field in self.fields.iter().filter(|field| field.name != "metadata") {
            let Some(inner) = field.object() else { continue };
            match (field.shape, object.get_mut(field.name)) {
                (Shape::Inline, _) => inner.visit(object, function),
                (Shape::List, Some(Value::Array(items))) => {
                    items.iter_mut().for_each(|item| inner.visit(item, function));
                }
                (Shape::Plain | Shape::Optional, Some(value)) => inner.visit(value, function),
                _ => {}
            }
        }
    }
}

impl Field {
    /// The type of the value, or of its elements, if these are objects.
    pub fn object(&self) -> Option<&'static Type> {
        if let ValueType::Object(place) = self.value { TABLE.types.get(place) } else { None }
    }

    /// What a missing plain field stands for, if that is a text, a number or a flag.
    pub fn zero(&self) -> Option<Value> {
        match self.value {
            ValueType::Text | ValueType::Bytes => Some("".into()),
            ValueType::Int32 | ValueType::Int64 | ValueType::IntOrText => Some(0.into()),
            ValueType::Flag => Some(false.into()),
            _ => None,
        }
    }
}

#[derive(Default)]
struct Table {
    types: Vec<Type>,
    /// By apiVersion and name.
    places: HashMap<&'static str, HashMap<&'static str, usize>>,
}

impl Table {
    fn parse(text: &'static str) -> Table {
        let (mut table, mut api_version, mut fields) = (Table::default(), "", Vec::new());
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if let Some(section) = line.strip_prefix('[') {
                api_version = section.trim_end_matches(']');
            } else if line.starts_with(' ') {
                fields.push((table.types.len() - 1, line));
            } else {
                let (name, mark) = line.split_once(' ').unwrap_or((line, ""));
                table.places.entry(api_version).or_default().insert(name, table.types.len());
                table.types.push(Type { api_version, name, is_atomic: mark == "atomic", fields: Vec::new() });
            }
        }
        // After all types, because a field can name a later one. A test checks that no line is left out.
        for (place, line) in fields {
            let field = table.parse_field(table.types[place].api_version, line);
            table.types[place].fields.extend(field);
        }
        table
    }

    fn parse_field(&self, api_version: &str, line: &'static str) -> Option<Field> {
        let words: Vec<&'static str> = line.split_whitespace().collect();
        let [number, name, value, ref marks @ ..] = words[..] else { return None };
        let shapes = [("*", Shape::Optional), ("[]", Shape::List), ("{}", Shape::Map), ("", Shape::Plain)];
        let (value, shape) = shapes.into_iter().find_map(|(sign, shape)| Some((value.strip_prefix(sign)?, shape)))?;
        let setting = |name: &str| marks.iter().find_map(|mark| mark.strip_prefix(name));
        Some(Field {
            number: number.parse().ok()?,
            name,
            shape: if name == "-" { Shape::Inline } else { shape },
            value: self.parse_value(api_version, value)?,
            is_always: marks.contains(&"always"),
            is_null_if_unset: marks.contains(&"null"),
            is_atomic: marks.contains(&"atomic"),
            is_set: marks.contains(&"set"),
            keys: setting("keys="),
            merge_key: setting("merge="),
            retains_keys: marks.contains(&"retain"),
            is_replaced: marks.contains(&"replace"),
        })
    }

    fn parse_value(&self, api_version: &str, name: &str) -> Option<ValueType> {
        Some(match name {
            "text" => ValueType::Text,
            "int32" => ValueType::Int32,
            "int64" => ValueType::Int64,
            "real" => ValueType::Real,
            "flag" => ValueType::Flag,
            "bytes" => ValueType::Bytes,
            "time" => ValueType::Time,
            "microtime" => ValueType::MicroTime,
            "quantity" => ValueType::Quantity,
            "int-or-text" => ValueType::IntOrText,
            "json" => ValueType::Json,
            "texts" => ValueType::Texts,
            "schema-or-flag" => ValueType::SchemaOrFlag,
            "schema-or-list" => ValueType::SchemaOrList,
            "unread" => ValueType::Unread,
            _ => {
                let (api_version, name) = name.rsplit_once('.').unwrap_or((api_version, name));
                ValueType::Object(*self.places.get(api_version)?.get(name)?)
            }
        })
    }
}

// Canonicalizes objects of built-in types. Clients send equivalent objects in different forms: with or without empty
// fields, or with `0.5` or `500m`. Without this step, each difference would count as a change.

/// Drops the fields that stand for missing ones, and writes amounts and times as Kubernetes does. Values of a wrong
/// type stay, so that the schema rejects them. The metadata of the object itself has its own rules.
pub(crate) fn canonicalize(of: &Type, object: &mut Value) {
    let Value::Object(fields) = object else { return };
    fields.retain(|name, value| name == "metadata" || rewrite_field(of, name, value));
}

/// `false` if the object is the same without the field.
fn rewrite_field(of: &Type, name: &str, value: &mut Value) -> bool {
    let Some(field) = of.field(name) else { return true };
    match (field.shape, value) {
        (_, Value::Null) => false,
        (Shape::List, Value::Array(items)) => {
            items.iter_mut().for_each(|item| rewrite(field, item));
            !items.is_empty()
        }
        (Shape::Map, Value::Object(entries)) => {
            entries.values_mut().for_each(|entry| rewrite(field, entry));
            !entries.is_empty()
        }
        (Shape::List | Shape::Map, _) => true,
        (shape, value) => {
            rewrite(field, value);
            let is_empty = field.object().is_some() && value.as_object().is_some_and(|fields| fields.is_empty());
            shape == Shape::Optional || !(is_empty || field.zero().as_ref() == Some(&*value))
        }
    }
}

fn rewrite(field: &Field, value: &mut Value) {
    let rewritten: Option<Value> = match (field.value, &mut *value) {
        (ValueType::Quantity, Value::Null) => Some("0".into()),
        // Go decodes a null item of a list as an empty struct.
        (ValueType::Object(_), Value::Null) => Some(Value::Object(Map::new())),
        (_, Value::Null) => field.zero(),
        (ValueType::Object(_), Value::Object(fields)) => {
            fields.retain(|name, value| field.object().is_none_or(|inner| rewrite_field(inner, name, value)));
            None
        }
        (ValueType::Quantity, Value::String(text)) => canonical_quantity(text.trim()).map(Into::into),
        (ValueType::Quantity, Value::Number(number)) => canonical_quantity(&number.to_string()).map(Into::into),
        (ValueType::Time, Value::String(text)) => parse_time(text).map(|time| timestamp(time).into()),
        (ValueType::MicroTime, Value::String(text)) => parse_time(text).map(|time| precise_timestamp(time).into()),
        // An empty port name stands for a missing port.
        (ValueType::IntOrText, Value::String(text)) if text.is_empty() && field.shape == Shape::Plain => field.zero(),
        (ValueType::Int32 | ValueType::Int64 | ValueType::IntOrText, number) => return use_integers(number),
        _ => None,
    };
    if let Some(rewritten) = rewritten {
        *value = rewritten;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_line_of_the_table_is_read() {
        let lines = include_str!("types/types.txt").lines().filter(|line| line.starts_with(' '));
        assert_eq!(TABLE.types.iter().map(|read| read.fields.len()).sum::<usize>(), lines.count());
    }

    #[test]
    fn fields_are_found_by_their_names_in_json() {
        let deployment = Type::find("apps/v1", "Deployment").unwrap();
        let ports = deployment.field_at("spec.template.spec.containers.ports").unwrap();
        assert_eq!((ports.number, ports.shape, ports.merge_key), (6, Shape::List, Some("containerPort")));
        // Protobuf has the source of a volume in a message of its own.
        assert!(deployment.field_at("spec.template.spec.volumes.emptyDir").is_some());
        assert!(deployment.field_at("spec.none").is_none());
    }

    #[test]
    fn the_forms_of_one_object_become_one() {
        let container = json!({
            "name": "a", "args": [], "tty": false, "workingDir": "", "ports": [{"containerPort": 80.0}],
            "resources": {"limits": {"cpu": 0.5, "memory": "1024Mi"}, "requests": {}},
            "securityContext": {"privileged": false},
        });
        let mut pod = json!({
            "spec": {"containers": [container], "priority": 0, "nodeSelector": {"a": null}, "affinity": null},
            "status": {"startTime": "2026-01-01T02:00:00.5+02:00"},
        });
        canonicalize(Type::find("v1", "Pod").unwrap(), &mut pod);
        let container = json!({
            "name": "a", "ports": [{"containerPort": 80}], "resources": {"limits": {"cpu": "500m", "memory": "1Gi"}},
            "securityContext": {"privileged": false},
        });
        let expected = json!({
            "spec": {"containers": [container], "priority": 0, "nodeSelector": {"a": ""}},
            "status": {"startTime": "2026-01-01T00:00:00Z"},
        });
        assert_eq!(pod, expected);
    }

    #[test]
    fn values_of_a_wrong_type_stay() {
        let wrong = json!({"spec": {"containers": {}, "hostname": 0, "overhead": {"cpu": "much"}}, "status": []});
        let mut pod = wrong.clone();
        canonicalize(Type::find("v1", "Pod").unwrap(), &mut pod);
        assert_eq!(pod, wrong);
    }
}

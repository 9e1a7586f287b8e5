//! The compiled schema of one value.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashSet};

use microcluster_rules::{Pattern, Rule};
use serde_json::Value;

use crate::Cause;

#[derive(Debug, Default)]
pub(super) struct Node {
    /// Missing within alternatives, and where any value may stand.
    pub(super) kind: Option<SchemaType>,
    pub(super) int_or_string: bool,
    pub(super) nullable: bool,
    /// Unknown fields stay.
    pub(super) keeps_unknown: bool,
    /// The value is an object with `apiVersion`, `kind` and `metadata` of its own.
    pub(super) embedded: bool,
    pub(super) default: Option<Value>,
    /// About how much the default takes.
    pub(super) default_bytes: usize,
    pub(super) properties: BTreeMap<String, Node>,
    pub(super) additional: Option<Additional>,
    pub(super) items: Option<Box<Node>>,
    pub(super) list: List,
    /// The map is replaced as a whole, so that its fields have no former values.
    pub(super) atomic_map: bool,
    pub(super) limits: Option<Box<Limits>>,
    pub(super) definitions: Vec<Definition>,
    pub(super) rules: Vec<FieldRule>,
    /// Whether this node or a node below has rules.
    pub(super) has_rules: bool,
    /// Whether this node or a node below is a set, a list by keys, or an embedded object.
    pub(super) has_structure: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SchemaType {
    Array,
    Boolean,
    Integer,
    Number,
    Object,
    String,
}

/// The values of a map, whose keys the schema does not name.
#[derive(Debug)]
pub(super) enum Additional {
    /// `additionalProperties: true`
    Any,
    Node(Box<Node>),
}

#[derive(Debug, Default)]
pub(super) enum List {
    #[default]
    Atomic,
    Set,
    /// The fields that tell the elements apart.
    Map(Vec<String>),
}

/// A CEL rule as the schema has it.
#[derive(Debug)]
pub(super) struct Definition {
    pub(super) rule: String,
    pub(super) message: Option<String>,
    pub(super) message_expression: Option<String>,
    pub(super) cause: Cause,
    /// The field that errors name, relative to the value of the rule.
    pub(super) field: String,
    /// Whether `oldSelf` is an optional. The rule runs for new values too then.
    pub(super) optional_previous: Option<bool>,
    /// Whether the rule may use `oldSelf`.
    pub(super) has_previous: bool,
}

/// A compiled rule.
#[derive(Debug)]
pub(super) struct FieldRule {
    pub(super) definition: Definition,
    pub(super) rule: Rule,
    /// The rule compares with the former value.
    pub(super) uses_previous: bool,
    pub(super) message_expression: Option<Rule>,
}

/// What a value must be, beyond its type.
#[derive(Debug, Default)]
pub(super) struct Limits {
    pub(super) choices: Option<Choices>,
    pub(super) format: Option<Format>,
    pub(super) pattern: Option<(String, Pattern)>,
    pub(super) minimum: Option<Bound>,
    pub(super) maximum: Option<Bound>,
    pub(super) multiple_of: Option<f64>,
    pub(super) length: Sizes,
    pub(super) items: Sizes,
    pub(super) properties: Sizes,
    pub(super) required: Vec<String>,
    pub(super) all_of: Vec<Node>,
    pub(super) any_of: Vec<Node>,
    pub(super) one_of: Vec<Node>,
    pub(super) not: Option<Node>,
}

/// The values of an `enum`.
#[derive(Debug)]
pub(super) struct Choices {
    pub(super) all: Vec<Value>,
    /// What tells them apart, because lists can have thousands of values.
    keys: HashSet<String>,
}

impl Choices {
    pub(super) fn new(all: &[Value]) -> Self {
        Self { all: all.to_vec(), keys: all.iter().map(|value| choice_key(value).into_owned()).collect() }
    }

    pub(super) fn has(&self, value: &Value) -> bool {
        self.keys.contains(&*choice_key(value))
    }
}

/// A text that only equal values have. Numbers are the same in any notation.
fn choice_key(value: &Value) -> Cow<'_, str> {
    match value {
        Value::String(text) if !text.starts_with('\0') => text.into(),
        Value::String(text) => format!("\0s{text}").into(),
        // The sum makes 0 of -0.
        Value::Number(number) => format!("\0{}", number.as_f64().unwrap_or_default() + 0.0).into(),
        other => format!("\0{other}").into(),
    }
}

#[derive(Clone, Debug)]
pub(super) struct Format {
    pub(super) name: String,
    /// Missing for formats of numbers, and for those that are not checked.
    pub(super) is_valid: Option<fn(&str) -> bool>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Bound {
    pub(super) value: f64,
    pub(super) exclusive: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sizes {
    pub(super) least: Option<i64>,
    pub(super) most: Option<i64>,
}

impl SchemaType {
    pub(super) const ALL: [(&str, Self); 6] = [
        ("array", Self::Array),
        ("boolean", Self::Boolean),
        ("integer", Self::Integer),
        ("number", Self::Number),
        ("object", Self::Object),
        ("string", Self::String),
    ];

    pub(super) fn name(self) -> &'static str {
        Self::ALL.into_iter().find(|(_, kind)| *kind == self).map_or("", |(name, _)| name)
    }

    /// The name of a value's type.
    pub(super) fn name_of(value: &Value) -> &'static str {
        Self::ALL.into_iter().find(|(_, kind)| kind.takes(value)).map_or("null", |(name, _)| name)
    }

    pub(super) fn takes(self, value: &Value) -> bool {
        match self {
            Self::Array => value.is_array(),
            Self::Boolean => value.is_boolean(),
            Self::Integer => is_whole(value),
            Self::Number => value.is_number(),
            Self::Object => value.is_object(),
            Self::String => value.is_string(),
        }
    }
}

/// Is the value a whole number of 64 bits? `2.0` is one too.
pub(super) fn is_whole(value: &Value) -> bool {
    let is_whole = |number: f64| number.fract() == 0.0 && number.abs() < i64::MAX as f64;
    value.is_i64() || value.is_f64() && value.as_f64().is_some_and(is_whole)
}

impl Node {
    /// The node for a field of an object, or for an entry of a map.
    pub(super) fn field(&self, name: &str) -> Option<&Node> {
        self.properties.get(name).or(self.map_values())
    }

    pub(super) fn children(&self) -> impl Iterator<Item = &Node> {
        self.properties.values().chain(self.map_values()).chain(self.items.as_deref())
    }

    /// The node for the entries of a map.
    fn map_values(&self) -> Option<&Node> {
        if let Some(Additional::Node(node)) = &self.additional { Some(node) } else { None }
    }
}

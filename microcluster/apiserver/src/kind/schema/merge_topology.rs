//! Determines which parts of an object can have separate field managers. Server-side apply merges those, and replaces
//! all other values atomically.

use std::sync::LazyLock;

use serde_json::Value;

use super::node::{Additional, List, Node, SchemaType};
use crate::wire::nesting_limit::DEPTH_MAX;

/// Values further down are replaced as a whole. The record of owners is a part of the object itself, a few levels below
/// its root, and must not be deeper than objects may be.
const LEVELS_MAX: usize = DEPTH_MAX - 10;

/// What the schema says about one value. Without a schema, maps have parts and lists have none.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape<'a> {
    node: Option<&'a Node>,
    /// Whether the value is an object with metadata.
    is_object: bool,
    /// The number of values around this one.
    level: usize,
}

/// The parts of one value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Parts<'a> {
    /// The value is one part.
    Single,
    Fields,
    /// The elements of a set.
    Elements,
    /// The elements of a list, which these fields tell apart.
    Keyed(&'a [String]),
}

impl<'a> Shape<'a> {
    pub(super) fn of_root(root: &'a Node) -> Self {
        Shape { node: Some(root), is_object: true, level: 0 }
    }

    pub fn parts(self, value: &Value) -> Parts<'a> {
        if self.level >= LEVELS_MAX {
            return Parts::Single;
        }
        match (value, self.node) {
            (Value::Object(_), Some(node)) if node.atomic_map => Parts::Single,
            (Value::Object(_), _) => Parts::Fields,
            (Value::Array(_), Some(node)) => match &node.list {
                List::Atomic => Parts::Single,
                List::Set => Parts::Elements,
                List::Map(keys) => Parts::Keyed(keys),
            },
            _ => Parts::Single,
        }
    }

    /// Whether the value is always a single part, also where objects have a map or a list.
    pub fn is_single(self) -> bool {
        let is_single = |node: &Node| match node.kind {
            Some(SchemaType::Object) => node.atomic_map,
            Some(SchemaType::Array) => matches!(node.list, List::Atomic),
            Some(_) => true,
            None => node.int_or_string,
        };
        self.level >= LEVELS_MAX || self.node.is_some_and(is_single)
    }

    /// The value of a field.
    pub fn field(self, name: &str) -> Shape<'a> {
        let node = match self.node {
            _ if self.is_object && name == "metadata" => Some(&*METADATA),
            node => node.and_then(|node| node.field(name)),
        };
        self.below(node)
    }

    /// The elements of a list.
    pub fn element(self) -> Shape<'a> {
        self.below(self.node.and_then(|node| node.items.as_deref()))
    }

    /// Whether the schema names the field. Other fields are keys of a map.
    pub fn has_field(self, name: &str) -> bool {
        (self.is_object && name == "metadata") || self.node.is_some_and(|node| node.properties.contains_key(name))
    }

    /// The value of a key field that an element does not have.
    pub fn default_of(self, name: &str) -> Option<&'a Value> {
        static EMPTY: Value = Value::String(String::new());
        let fields = &self.node?.properties;
        // The only field of a `LocalObjectReference` has this default, which is not stored.
        fields.get(name)?.default.as_ref().or((fields.len() == 1).then_some(&EMPTY))
    }

    fn below(self, node: Option<&'a Node>) -> Shape<'a> {
        Shape { node, is_object: node.is_some_and(|node| node.embedded), level: self.level + 1 }
    }
}

/// The fields of the metadata that have parts.
static METADATA: LazyLock<Node> = LazyLock::new(|| {
    let text = || Node { kind: Some(SchemaType::String), ..Node::default() };
    let texts = || Node {
        kind: Some(SchemaType::Object),
        additional: Some(Additional::Node(Box::new(text()))),
        ..Node::default()
    };
    let list =
        |items, list| Node { kind: Some(SchemaType::Array), items: Some(Box::new(items)), list, ..Node::default() };
    let owner = Node { kind: Some(SchemaType::Object), atomic_map: true, ..Node::default() };
    let fields = [
        ("annotations", texts()),
        ("finalizers", list(text(), List::Set)),
        ("labels", texts()),
        ("ownerReferences", list(owner, List::Map(vec!["uid".into()]))),
    ];
    let properties = fields.into_iter().map(|(name, node)| (name.to_owned(), node)).collect();
    Node { kind: Some(SchemaType::Object), properties, ..Node::default() }
});

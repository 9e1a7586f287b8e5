//! CEL types, with the size limits that bound a rule's cost.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::names::escape;

/// The size of a text or collection that declares no maximum.
pub(crate) const UNLIMITED: u64 = u64::MAX;

/// The type of a value, with its maximum size.
#[derive(Clone, Debug)]
pub struct Type {
    pub(crate) kind: TypeKind,
    /// Bytes of a text, elements of a list, entries of a map.
    pub(crate) size_max: u64,
}

#[derive(Clone, Debug)]
pub(crate) enum TypeKind {
    /// Any type: checked while the rule runs.
    Dyn,
    /// The element of an empty list: fits every type, and takes the other one where two types meet.
    Free,
    Null,
    Bool,
    Int,
    Uint,
    Double,
    String,
    Bytes,
    Timestamp,
    Duration,
    /// The result of `type(x)`.
    Type,
    Url,
    Ip,
    Cidr,
    Quantity,
    Semver,
    Format,
    List(Arc<ListType>),
    Map(Arc<MapType>),
    Object(Arc<ObjectType>),
    Optional(Arc<Type>),
    /// A number of any type; only in signatures.
    Number,
    /// The type variable `A` or `B` of a signature.
    Variable(usize),
}

#[derive(Debug)]
pub(crate) struct ListType {
    pub(crate) element: Type,
    pub(crate) order: Order,
}

/// When two lists are equal.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum Order {
    /// The same elements in the same order.
    #[default]
    Listed,
    /// The same elements in any order.
    Set,
    /// Equal elements for the same keys, in any order.
    Keyed(Arc<[String]>),
}

#[derive(Debug)]
pub(crate) struct MapType {
    pub(crate) key: Type,
    pub(crate) value: Type,
}

#[derive(Debug)]
pub(crate) struct ObjectType {
    /// By the name that rules use, which is escaped.
    pub(crate) fields: BTreeMap<String, Field>,
}

#[derive(Debug)]
pub(crate) struct Field {
    /// The name in JSON.
    pub(crate) key: String,
    pub(crate) value: Type,
}

impl Type {
    pub(crate) const fn of(kind: TypeKind) -> Self {
        Self { kind, size_max: UNLIMITED }
    }

    /// A dynamically typed value (`dyn` in CEL).
    #[doc(alias = "dyn")]
    pub fn any() -> Self {
        Self::of(TypeKind::Dyn)
    }

    /// `true` or `false`.
    pub fn bool() -> Self {
        Self::of(TypeKind::Bool)
    }

    /// A signed 64-bit integer.
    pub fn int() -> Self {
        Self::of(TypeKind::Int)
    }

    /// A 64-bit floating-point number.
    pub fn double() -> Self {
        Self::of(TypeKind::Double)
    }

    /// A string.
    pub fn string() -> Self {
        Self::of(TypeKind::String)
    }

    /// A byte string, encoded as base64 in JSON.
    pub fn bytes() -> Self {
        Self::of(TypeKind::Bytes)
    }

    /// A timestamp. In JSON, a string such as `2024-02-29T12:30:45Z` or `2024-02-29`.
    pub fn timestamp() -> Self {
        Self::of(TypeKind::Timestamp).at_most(32)
    }

    /// A duration. In JSON, a string such as `1h30m`.
    pub fn duration() -> Self {
        Self::of(TypeKind::Duration).at_most(32)
    }

    /// A list.
    pub fn list(element: Type) -> Self {
        Self::of(TypeKind::List(Arc::new(ListType { element, order: Order::Listed })))
    }

    /// A list whose order does not matter.
    pub fn set(element: Type) -> Self {
        Self::of(TypeKind::List(Arc::new(ListType { element, order: Order::Set })))
    }

    /// An unordered list of objects that are identified by their `keys` fields.
    pub fn keyed_list(element: Type, keys: impl IntoIterator<Item = String>) -> Self {
        Self::of(TypeKind::List(Arc::new(ListType { element, order: Order::Keyed(keys.into_iter().collect()) })))
    }

    /// A map from strings to values of one type. Cost estimates treat the keys as empty, because their total size does
    /// not grow with their number.
    pub fn map(value: Type) -> Self {
        Self::map_of(Self::string().at_most(0), value)
    }

    pub(crate) fn map_of(key: Type, value: Type) -> Self {
        Self::of(TypeKind::Map(Arc::new(MapType { key, value })))
    }

    /// An object with named fields. Rules access fields by their [escaped](escape) names, and cannot access any others.
    pub fn object<N: Into<String>>(fields: impl IntoIterator<Item = (N, Type)>) -> Self {
        let field = |(name, value): (N, Type)| {
            let key = name.into();
            escape(&key).map(|name| (name, Field { key, value }))
        };
        Self::of(TypeKind::Object(Arc::new(ObjectType { fields: fields.into_iter().filter_map(field).collect() })))
    }

    /// An optional value. Rules test it with `hasValue()` before they use it.
    pub fn optional(value: Type) -> Self {
        Self::of(TypeKind::Optional(Arc::new(value)))
    }

    /// Limits the type to this many bytes, elements or entries.
    #[must_use]
    pub fn at_most(mut self, size: u64) -> Self {
        self.size_max = size;
        self
    }

    /// The type that two values have in common, if there is one. Sizes add up to the larger one.
    pub(crate) fn join(&self, other: &Type) -> Option<Type> {
        let size_max = self.size_max.max(other.size_max);
        let joined = match (&self.kind, &other.kind) {
            (TypeKind::Free, _) => return Some(other.clone()),
            (_, TypeKind::Free) => return Some(self.clone()),
            (TypeKind::Dyn, _) | (_, TypeKind::Dyn) => TypeKind::Dyn,
            (TypeKind::Null, kind) | (kind, TypeKind::Null) if kind.may_be_null() => kind.clone(),
            (TypeKind::List(a), TypeKind::List(b)) if Arc::ptr_eq(a, b) => self.kind.clone(),
            (TypeKind::List(a), TypeKind::List(b)) => {
                let order = if a.order == b.order { a.order.clone() } else { Order::Listed };
                TypeKind::List(Arc::new(ListType { element: a.element.join(&b.element)?, order }))
            }
            (TypeKind::Map(a), TypeKind::Map(b)) if Arc::ptr_eq(a, b) => self.kind.clone(),
            (TypeKind::Map(a), TypeKind::Map(b)) => {
                TypeKind::Map(Arc::new(MapType { key: a.key.join(&b.key)?, value: a.value.join(&b.value)? }))
            }
            (TypeKind::Optional(a), TypeKind::Optional(b)) => TypeKind::Optional(Arc::new(a.join(b)?)),
            (TypeKind::Object(a), TypeKind::Object(b)) => return Arc::ptr_eq(a, b).then(|| self.clone()),
            (a, b) if std::mem::discriminant(a) == std::mem::discriminant(b) => a.clone(),
            _ => return None,
        };
        Some(Type { kind: joined, size_max })
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            TypeKind::List(list) => write!(f, "list<{}>", list.element),
            TypeKind::Map(map) => write!(f, "map<{}, {}>", map.key, map.value),
            TypeKind::Optional(value) => write!(f, "optional<{value}>"),
            TypeKind::Variable(index) => f.write_str(["A", "B"][index % 2]),
            kind => f.write_str(kind.name()),
        }
    }
}

impl TypeKind {
    fn may_be_null(&self) -> bool {
        use TypeKind::*;
        matches!(self, Null | Object(_) | Timestamp | Duration | Optional(_) | Url | Ip | Cidr | Quantity | Semver)
    }

    /// The name of the type, without those of its parts.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            TypeKind::Dyn | TypeKind::Free | TypeKind::Variable(_) => "dyn",
            TypeKind::Null => "null",
            TypeKind::Bool => "bool",
            TypeKind::Int => "int",
            TypeKind::Uint => "uint",
            TypeKind::Double => "double",
            TypeKind::String => "string",
            TypeKind::Bytes => "bytes",
            TypeKind::Timestamp => "timestamp",
            TypeKind::Duration => "duration",
            TypeKind::Type => "type",
            TypeKind::Url => "url",
            TypeKind::Ip => "ip",
            TypeKind::Cidr => "cidr",
            TypeKind::Quantity => "quantity",
            TypeKind::Semver => "semver",
            TypeKind::Format => "format",
            TypeKind::List(_) => "list",
            TypeKind::Map(_) => "map",
            TypeKind::Object(_) => "object",
            TypeKind::Optional(_) => "optional",
            TypeKind::Number => "number",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joins_types_that_fit() {
        let empty = Type::list(Type::of(TypeKind::Free));
        assert_eq!(empty.join(&Type::list(Type::int())).unwrap().to_string(), "list<int>");
        assert_eq!(Type::any().join(&Type::int()).unwrap().to_string(), "dyn");
        assert!(Type::int().join(&Type::double()).is_none());
        assert!(Type::list(Type::int()).join(&Type::list(Type::string())).is_none());
    }
}

//! The type-checked syntax tree that the evaluator runs.

use crate::Pattern;
use crate::functions::Function;
use crate::types::Type;
use crate::value::Value;

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) kind: NodeKind,
    pub(crate) result: Type,
}

#[derive(Debug)]
pub(crate) enum NodeKind {
    Constant(Value<'static>),
    /// A name of the environment, by its position.
    Variable(usize),
    /// A variable of a macro, by its position among those around the node.
    Local(usize),
    Field {
        operand: Box<Node>,
        name: String,
        optional: bool,
    },
    Has {
        operand: Box<Node>,
        name: String,
    },
    Index {
        operand: Box<Node>,
        index: Box<Node>,
        optional: bool,
    },
    Call(Box<Call>),
    And(Vec<Node>),
    Or(Vec<Node>),
    Conditional(Box<[Node; 3]>),
    /// Elements, and whether each is left out where it has no value.
    List(Vec<(Node, bool)>),
    Map(Vec<(Node, Node, bool)>),
    Loop(Box<Loop>),
    /// `optional.optMap(x, result)`; the result is an optional already for `optFlatMap`.
    WithValue {
        optional: Box<Node>,
        result: Box<Node>,
        flat: bool,
    },
}

#[derive(Debug)]
pub(crate) struct Call {
    /// The functions whose parameters fit. There are several where a type is known at run time only.
    pub(crate) functions: Vec<&'static Function>,
    pub(crate) arguments: Vec<Node>,
    /// The second argument, if it is a pattern that does not change.
    pub(crate) pattern: Option<Pattern>,
    /// Whether the first argument is an optional whose value makes the second argument needless.
    pub(crate) is_lazy: bool,
}

/// A macro that goes through a list or map.
#[derive(Debug)]
pub(crate) struct Loop {
    pub(crate) kind: LoopKind,
    pub(crate) range: Node,
    /// One variable has the element of a list or the key of a map; two have the position and element, or key and value.
    pub(crate) two_variables: bool,
    /// Elements for which this is false are left out.
    pub(crate) filter: Option<Node>,
    pub(crate) body: Node,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoopKind {
    All,
    Exists,
    ExistsOne,
    /// The elements for which the body is true.
    Filter,
    /// The bodies, as a list.
    Map,
    /// The bodies by the keys of the map, or by positions.
    MapValues,
    /// The entries of the maps that the bodies are.
    MapEntries,
    /// The elements in the order of the bodies.
    SortBy,
}

impl Node {
    pub(crate) fn new(kind: NodeKind, result: Type) -> Self {
        Self { kind, result }
    }

    /// Does the node or one below use this name of the environment?
    pub(crate) fn uses(&self, position: usize) -> bool {
        matches!(self.kind, NodeKind::Variable(used) if used == position)
            || self.children().into_iter().any(|child| child.uses(position))
    }

    pub(super) fn children(&self) -> Vec<&Node> {
        match &self.kind {
            NodeKind::Constant(_) | NodeKind::Variable(_) | NodeKind::Local(_) => Vec::new(),
            NodeKind::Field { operand, .. } | NodeKind::Has { operand, .. } => vec![operand],
            NodeKind::Index { operand, index, .. } => vec![operand, index],
            NodeKind::Call(call) => call.arguments.iter().collect(),
            NodeKind::And(operands) | NodeKind::Or(operands) => operands.iter().collect(),
            NodeKind::Conditional(parts) => parts.iter().collect(),
            NodeKind::List(elements) => elements.iter().map(|(element, _)| element).collect(),
            NodeKind::Map(entries) => entries.iter().flat_map(|(key, value, _)| [key, value]).collect(),
            NodeKind::Loop(each) => [&each.range, &each.body].into_iter().chain(&each.filter).collect(),
            NodeKind::WithValue { optional, result, .. } => vec![optional, result],
        }
    }
}

//! The syntax tree of a rule, before name resolution and type checking.

use crate::CompileError;

/// How deep expressions may nest. Everything that walks the tree recurses this deep at most.
pub(crate) const HEIGHT_MAX: usize = 64;

#[derive(Debug)]
pub(crate) struct Expression {
    pub(crate) kind: ExpressionKind,
    /// The byte of the rule's text that errors point to.
    pub(crate) offset: usize,
    height: usize,
}

#[derive(Debug)]
pub(crate) enum ExpressionKind {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    Text(String),
    Bytes(Vec<u8>),
    Name(String),
    /// `operand.field`, or `operand.?field`.
    Select {
        operand: Box<Expression>,
        field: String,
        optional: bool,
    },
    /// `operand[index]`, or `operand[?index]`.
    Index {
        operand: Box<Expression>,
        index: Box<Expression>,
        optional: bool,
    },
    /// A function, a method, a macro, or an operator by its symbol.
    Call {
        receiver: Option<Box<Expression>>,
        name: String,
        arguments: Vec<Expression>,
    },
    /// All operands of a chain of `&&`.
    And(Vec<Expression>),
    /// All operands of a chain of `||`.
    Or(Vec<Expression>),
    /// `condition ? then : otherwise`.
    Conditional(Box<[Expression; 3]>),
    /// Elements; an optional one is left out where it has no value.
    List(Vec<(Expression, Optional)>),
    Map(Vec<(Expression, Expression, Optional)>),
    /// `Name{field: value}`: the name of the type, and the fields with their names as texts.
    Object(String, Vec<(Expression, Expression, Optional)>),
}

/// Whether an element is written with `?`.
pub(crate) type Optional = bool;

impl Expression {
    pub(crate) fn new(kind: ExpressionKind, offset: usize) -> Result<Self, CompileError> {
        let height = 1 + kind.children_height();
        if height > HEIGHT_MAX {
            return Err(CompileError { message: "the rule nests too deeply".into(), position: offset });
        }
        Ok(Self { kind, offset, height })
    }

    /// The text of an expression that is only names with dots between them.
    pub(crate) fn dotted(&self) -> Option<String> {
        match &self.kind {
            ExpressionKind::Name(name) => Some(name.clone()),
            ExpressionKind::Select { operand, field, optional: false } => {
                Some(format!("{}.{field}", operand.dotted()?))
            }
            _ => None,
        }
    }

    pub(crate) fn error(&self, message: impl Into<String>) -> CompileError {
        CompileError { message: message.into(), position: self.offset }
    }
}

impl ExpressionKind {
    fn children_height(&self) -> usize {
        let highest = |children: &[Expression]| children.iter().map(|child| child.height).max().unwrap_or(0);
        match self {
            Self::Select { operand, .. } => operand.height,
            Self::Index { operand, index, .. } => operand.height.max(index.height),
            Self::Call { receiver, arguments, .. } => {
                receiver.as_ref().map_or(0, |receiver| receiver.height).max(highest(arguments))
            }
            Self::And(operands) | Self::Or(operands) => highest(operands),
            Self::Conditional(parts) => highest(parts.as_slice()),
            Self::List(elements) => elements.iter().map(|(element, _)| element.height).max().unwrap_or(0),
            Self::Map(entries) | Self::Object(_, entries) => {
                entries.iter().map(|(key, value, _)| key.height.max(value.height)).max().unwrap_or(0)
            }
            _ => 0,
        }
    }
}

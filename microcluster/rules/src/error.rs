//! Compilation and evaluation errors.

/// A syntax or type error in a rule, with its position.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}, at character {}", .position + 1)]
pub struct CompileError {
    /// A description of the error.
    pub message: String,
    /// The zero-based character offset of the error.
    pub position: usize,
}

/// The reason why evaluating a rule failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvaluationError {
    /// The rule exceeded its cost budget. Unlike other errors, this one cannot be absorbed by another part of the rule.
    #[error("the rule costs more than its budget allows")]
    BudgetExceeded,
    /// The caller supplied no value for a variable of the environment.
    #[error("'{0}' has no value")]
    NoValue(String),
    /// An object field or a map key is missing.
    #[error("no such key: {0}")]
    NoSuchKey(String),
    /// An index is outside a list or string.
    #[error("index out of bounds: {0}")]
    OutOfBounds(i64),
    /// An operator or function received arguments of unsupported types. Statically known types are checked at compile
    /// time.
    #[error("'{0}' does not take these values")]
    NoSuchOverload(String),
    /// The value does not have the type that the environment declares.
    #[error("a value is not a valid {0}")]
    WrongType(&'static str),
    /// A result overflowed its type.
    #[error("the result of '{0}' is out of range")]
    Overflow(&'static str),
    /// Division or modulo by zero.
    #[error("division by zero")]
    DivisionByZero,
    /// A function received an invalid string or number.
    #[error("{0}")]
    InvalidArgument(String),
}

impl EvaluationError {
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::InvalidArgument(message.into())
    }
}

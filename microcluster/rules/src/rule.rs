//! A compiled rule, and the names that it may use.

use serde_json::Value as Json;

use crate::checker::{Node, check};
use crate::evaluate::Machine;
use crate::parser::parse;
use crate::{Budget, CompileError, EvaluationError, Type};

/// The names that a rule may use, with their types.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    names: Vec<(String, Type)>,
}

impl Environment {
    /// No names.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a name.
    #[must_use]
    pub fn with(mut self, name: impl Into<String>, value: Type) -> Self {
        self.names.push((name.into(), value));
        self
    }

    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        self.names.iter().rposition(|(known, _)| known == name)
    }

    pub(crate) fn name(&self, position: usize) -> Option<&(String, Type)> {
        self.names.get(position)
    }
}

/// A rule that has been read and whose types fit.
#[derive(Debug)]
pub struct Rule {
    root: Node,
    environment: Environment,
    cost_estimate: u64,
}

impl Rule {
    /// Reads a rule and checks its types.
    pub fn compile(text: &str, environment: &Environment) -> Result<Self, CompileError> {
        let compile = || {
            let syntax =
                |error: CompileError| CompileError { message: format!("Syntax error: {}", error.message), ..error };
            let root = check(&parse(text).map_err(syntax)?, environment)?;
            Ok(Self { cost_estimate: root.cost_estimate(), root, environment: environment.clone() })
        };
        compile().map_err(|error: CompileError| {
            let before = text.get(..error.position).unwrap_or(text);
            CompileError { position: before.chars().count(), ..error }
        })
    }

    /// Reads a rule whose result must have this type: `bool` for a condition, `string` for a message.
    pub fn compile_as(text: &str, environment: &Environment, result: &Type) -> Result<Self, CompileError> {
        let rule = Self::compile(text, environment)?;
        match std::mem::discriminant(&rule.root.result.kind) == std::mem::discriminant(&result.kind) {
            true => Ok(rule),
            false => {
                Err(CompileError { message: format!("the rule gives {}, not {result}", rule.root.result), position: 0 })
            }
        }
    }

    /// The most that a run costs, if all texts, lists and maps are as large as their types allow.
    pub fn cost_estimate(&self) -> u64 {
        self.cost_estimate
    }

    /// Does the rule use this name of its environment?
    pub fn uses(&self, name: &str) -> bool {
        self.environment.position(name).is_some_and(|position| self.root.uses(position))
    }

    /// Runs the rule. A name whose type is optional may be left out of `values`.
    pub fn evaluate(&self, values: &[(&str, &Json)], budget: &mut Budget) -> Result<Json, EvaluationError> {
        Machine::new(&self.environment, values, budget).evaluate(&self.root).map(|value| value.to_json())
    }
}

//! Compiled rules and their environments.

use std::sync::Arc;

use serde_json::Value as Json;

use crate::checker::{Node, check};
use crate::evaluate::Machine;
use crate::parser::parse;
use crate::{Budget, CompileError, EvaluationError, Type};

/// The variables that a rule may use, with their types.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    names: Vec<Arc<Name>>,
    pub(crate) is_for_admission: bool,
}

#[derive(Debug)]
pub(crate) struct Name {
    pub(crate) name: String,
    pub(crate) declared: Type,
    /// The rule that gives the value; `None` if the caller gives it.
    pub(crate) rule: Option<Node>,
}

impl Environment {
    /// Creates an empty environment.
    pub fn new() -> Self {
        Self::default()
    }

    /// Declares a variable.
    #[must_use]
    pub fn with(mut self, name: impl Into<String>, value: Type) -> Self {
        self.names.push(Arc::new(Name { name: name.into(), declared: value, rule: None }));
        self
    }

    /// Defines a variable, such as `variables.size`, as an expression over the variables declared so far. The
    /// expression is evaluated on first use, so it can only fail if a rule uses it.
    ///
    /// # Errors
    /// Fails if the expression does not compile. The environment is then unchanged.
    pub fn define(&mut self, name: impl Into<String>, text: &str) -> Result<(), CompileError> {
        let Rule { root, .. } = Rule::compile(text, self)?;
        self.names.push(Arc::new(Name { name: name.into(), declared: root.result.clone(), rule: Some(root) }));
        Ok(())
    }

    /// Enables the features that Kubernetes offers only in admission policies: `Object{…}`, `JSONPatch{…}`,
    /// `jsonpatch.escapeKey`, and the authorizer methods (see [`Rule::evaluate_authorized`]).
    #[must_use]
    pub fn for_admission(self) -> Self {
        Self { is_for_admission: true, ..self }
    }

    /// Whether a name has one dot, and the part before the dot is that of a name in the environment.
    pub(crate) fn has_prefix_of(&self, dotted: &str) -> bool {
        let prefix = dotted.rsplit_once('.').map(|(prefix, _)| prefix);
        self.names.iter().any(|known| known.name.rsplit_once('.').map(|(prefix, _)| prefix) == prefix)
    }

    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        self.names.iter().rposition(|known| known.name == name)
    }

    pub(crate) fn name(&self, position: usize) -> Option<&Name> {
        self.names.get(position).map(Arc::as_ref)
    }
}

/// A parsed and type-checked CEL expression.
#[derive(Debug)]
pub struct Rule {
    root: Node,
    environment: Environment,
    cost_estimate: u64,
}

impl Rule {
    /// Parses and type-checks a rule.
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

    /// Compiles a rule that must return the given type, such as `bool` for a condition or `string` for a message.
    pub fn compile_as(text: &str, environment: &Environment, result: &Type) -> Result<Self, CompileError> {
        let rule = Self::compile(text, environment)?;
        if std::mem::discriminant(&rule.root.result.kind) == std::mem::discriminant(&result.kind) {
            return Ok(rule);
        }
        Err(CompileError { message: format!("the rule returns {}, not {result}", rule.root.result), position: 0 })
    }

    /// Returns the worst-case cost of one evaluation, with all strings, lists and maps at their maximum sizes.
    pub fn cost_estimate(&self) -> u64 {
        self.cost_estimate
    }

    /// Returns whether the result can have this type. This is always true for a dynamically typed result.
    pub fn may_give(&self, result: &Type) -> bool {
        self.root.result.join(result).is_some()
    }

    /// Returns whether the rule uses this variable, directly or through an expression from [`Environment::define`].
    pub fn uses(&self, name: &str) -> bool {
        let Some(wanted) = self.environment.position(name) else { return false };
        let mut named_rules = self.environment.names.iter().filter_map(|name| name.rule.as_ref());
        self.root.uses(wanted) || named_rules.any(|rule| rule.uses(wanted))
    }

    /// Evaluates the rule. Variables of an optional type may be omitted from `values`.
    pub fn evaluate(&self, values: &[(&str, &Json)], budget: &mut Budget) -> Result<Json, EvaluationError> {
        self.evaluate_authorized(values, budget, &|_| false)
    }

    /// Evaluates a rule that calls an authorizer, which is a map in `values`.
    ///
    /// `authorize` receives that map with an entry for each method that the rule called:
    /// `authorizer.group('apps').check('get')` adds `group` and `verb`, and `serviceAccount` adds `accountNamespace`
    /// and `accountName`.
    pub fn evaluate_authorized(
        &self,
        values: &[(&str, &Json)],
        budget: &mut Budget,
        authorize: &dyn Fn(&Json) -> bool,
    ) -> Result<Json, EvaluationError> {
        Machine::new(&self.environment, values, budget, authorize).evaluate(&self.root).map(|value| value.to_json())
    }
}

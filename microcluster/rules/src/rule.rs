//! A compiled rule, and the names that it may use.

use std::sync::Arc;

use serde_json::Value as Json;

use crate::checker::{Node, check};
use crate::evaluate::Machine;
use crate::parser::parse;
use crate::{Budget, CompileError, EvaluationError, Type};

/// The names that a rule may use, with their types.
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
    /// No names.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a name.
    #[must_use]
    pub fn with(mut self, name: impl Into<String>, value: Type) -> Self {
        self.names.push(Arc::new(Name { name: name.into(), declared: value, rule: None }));
        self
    }

    /// Adds a name, such as `variables.size`, for the result of a rule over the names so far. That rule runs when it is
    /// used first, so its errors count only then.
    ///
    /// # Errors
    /// If the rule cannot be compiled. The environment is then as before.
    pub fn define(&mut self, name: impl Into<String>, text: &str) -> Result<(), CompileError> {
        let Rule { root, .. } = Rule::compile(text, self)?;
        self.names.push(Arc::new(Name { name: name.into(), declared: root.result.clone(), rule: Some(root) }));
        Ok(())
    }

    /// Allows what Kubernetes has in admission policies alone: `Object{…}`, `JSONPatch{…}`, `jsonpatch.escapeKey`, and
    /// the methods of an authorizer, which [`Rule::evaluate_authorized`] answers.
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

    /// Can the result have this type? It can also if its type is known only when the rule runs.
    pub fn may_give(&self, result: &Type) -> bool {
        self.root.result.join(result).is_some()
    }

    /// Does the rule use this name of its environment? The rules of [`Environment::define`] count too.
    pub fn uses(&self, name: &str) -> bool {
        let Some(wanted) = self.environment.position(name) else { return false };
        let mut named_rules = self.environment.names.iter().filter_map(|name| name.rule.as_ref());
        self.root.uses(wanted) || named_rules.any(|rule| rule.uses(wanted))
    }

    /// Runs the rule. A name whose type is optional may be left out of `values`.
    pub fn evaluate(&self, values: &[(&str, &Json)], budget: &mut Budget) -> Result<Json, EvaluationError> {
        self.evaluate_authorized(values, budget, &|_| false)
    }

    /// The same for a rule that asks an authorizer, which is a map among the `values`. `authorize` gets that map with
    /// an entry for each method that the rule has called: `authorizer.group('apps').check('get')` adds `group` and
    /// `verb`, and `serviceAccount` adds `accountNamespace` and `accountName`.
    pub fn evaluate_authorized(
        &self,
        values: &[(&str, &Json)],
        budget: &mut Budget,
        authorize: &dyn Fn(&Json) -> bool,
    ) -> Result<Json, EvaluationError> {
        Machine::new(&self.environment, values, budget, authorize).evaluate(&self.root).map(|value| value.to_json())
    }
}

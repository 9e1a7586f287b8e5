//! Evaluates validation rules against an object.

use microcluster_rules::{Budget, EvaluationError};
use serde_json::Value;

use crate::kind::schema::node::{FieldRule, Node, SchemaType};
use crate::kind::schema::old_values::{OldItems, is_unchanged};
use crate::wire::field_error::ERRORS_MAX;
use crate::wire::field_path::Path;
use crate::wire::name_syntax::reject;
use crate::{Cause, FieldError};

/// What all rules of an object may cost together, and each of them.
const OBJECT_BUDGET: u64 = 10_000_000;
const RULE_BUDGET: u64 = 1_000_000;
/// The longest message that a rule may make, in bytes.
const MESSAGE_MAX: usize = 5 * 1024;

/// Runs the rules of an object. `old` is the stored object of an update.
pub(in crate::kind::schema) fn run(root: &Node, new: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
    let mut run = Run { budget: OBJECT_BUDGET, errors };
    // The run ends early when its budget is empty; the last error says so.
    run.value(root, new, old, old.map(|old| (root, new, old)), &Path::Root).unwrap_or_default();
}

/// Runs the rules of a part of an object that is new.
pub(in crate::kind::schema) fn run_at(node: &Node, value: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let mut run = Run { budget: OBJECT_BUDGET, errors };
    run.value(node, value, None, None, path).unwrap_or_default();
}

struct Run<'e> {
    budget: u64,
    errors: &'e mut Vec<FieldError>,
}

/// The budget of the object is empty, or there are enough errors.
struct Exhausted;

/// A schema, a value and its former one: those of the rule, or of the nearest value around it that has a former one.
type Pair<'a> = Option<(&'a Node, &'a Value, &'a Value)>;

impl Run<'_> {
    fn value(
        &mut self,
        node: &Node,
        new: &Value,
        old: Option<&Value>,
        around: Pair<'_>,
        path: &Path<'_>,
    ) -> Result<(), Exhausted> {
        if !node.has_rules || new.is_null() {
            return Ok(());
        }
        let old = old.filter(|old| !old.is_null());
        let pair = old.map(|old| (node, new, old)).or(around);
        for rule in &node.rules {
            self.rule(rule, new, old, pair, path)?;
        }
        match new {
            Value::Object(fields) => {
                let old = old.and_then(Value::as_object).filter(|_| !node.atomic_map);
                for (name, value) in fields {
                    let old = old.and_then(|fields| fields.get(name));
                    match (node.properties.get(name), node.field(name)) {
                        (Some(node), _) => self.value(node, value, old, pair, &Path::Field(path, name))?,
                        (None, Some(node)) => self.value(node, value, old, pair, &Path::Key(path, name))?,
                        (None, None) => {}
                    }
                }
            }
            Value::Array(items) => {
                let Some(item_node) = node.items.as_deref().filter(|node| node.has_rules) else { return Ok(()) };
                let previous = OldItems::new(&node.list, old);
                for (index, item) in items.iter().enumerate() {
                    self.value(item_node, item, previous.find(item), pair, &Path::Index(path, index))?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn rule(
        &mut self,
        rule: &FieldRule,
        new: &Value,
        old: Option<&Value>,
        pair: Pair<'_>,
        path: &Path<'_>,
    ) -> Result<(), Exhausted> {
        let definition = &rule.definition;
        if rule.uses_previous && definition.optional_previous != Some(true) && old.is_none() {
            return Ok(());
        }
        if self.errors.len() >= ERRORS_MAX {
            return Err(Exhausted);
        }
        // A rule that compares with the former value always counts. Others are for what has changed.
        let is_exempt = || !rule.uses_previous && pair.is_some_and(|(node, new, old)| is_unchanged(node, new, old));
        let values = [("self", new), ("oldSelf", old.unwrap_or(new))];
        let values = &values[..1 + usize::from(old.is_some())];
        match self.evaluate(&rule.rule, values) {
            Ok(Value::Bool(true)) => {}
            Err(EvaluationError::BudgetExceeded) => {
                self.errors.push(path.error(Cause::Invalid, "call cost exceeds limit for the rules of this object"));
                return Err(Exhausted);
            }
            _ if is_exempt() => {}
            Ok(_) => {
                let message = self.message(rule, values);
                let mut error = FieldError::new(&definition.field, definition.cause, message).within(&path.shown());
                // Applications show the message of a rule for the whole object to their users.
                if !error.field.is_empty() {
                    let shown = (!new.is_object() && !new.is_array()).then_some(new);
                    error = reject(&error.field, error.cause, shown, &error.message);
                }
                self.errors.push(error);
            }
            Err(error) => {
                let name = definition.message.as_ref().unwrap_or(&definition.rule);
                let detail = format!("{error} evaluating rule: {name}");
                self.errors.push(reject(path, Cause::Invalid, &Value::from(SchemaType::name_of(new)), &detail));
            }
        }
        Ok(())
    }

    fn evaluate(
        &mut self,
        rule: &microcluster_rules::Rule,
        values: &[(&str, &Value)],
    ) -> Result<Value, EvaluationError> {
        let mut budget = Budget::new(self.budget.min(RULE_BUDGET));
        let result = rule.evaluate(values, &mut budget);
        self.budget -= budget.spent();
        result
    }

    /// The message that the rule makes, or the one that the schema has if the rule makes none.
    fn message(&mut self, rule: &FieldRule, values: &[(&str, &Value)]) -> String {
        let made = rule.message_expression.as_ref().and_then(|expression| self.evaluate(expression, values).ok());
        let made = made.as_ref().and_then(Value::as_str).map(str::trim);
        let usable = |message: &&str| !message.is_empty() && message.len() <= MESSAGE_MAX && !message.contains('\n');
        let message = made.filter(usable).or(rule.definition.message.as_deref());
        message.map_or_else(|| format!("failed rule: {}", rule.definition.rule), Into::into)
    }
}

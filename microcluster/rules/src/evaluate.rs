//! Evaluates a type-checked rule.

mod loops;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value as Json;

use crate::checker::{Node, NodeKind};
use crate::cost::Size;
use crate::functions::Arguments;
use crate::rule::Name;
use crate::syntax::HEIGHT_MAX;
use crate::types::TypeKind;
use crate::value::{Key, Map, Value};
use crate::{Budget, Environment, EvaluationError};

/// A named rule starts at most at this depth, so that a chain of such rules cannot overflow the stack.
const DEPTH_MAX: usize = 2 * HEIGHT_MAX;

pub(crate) type Evaluated<'a> = Result<Value<'a>, EvaluationError>;

/// The state of one run.
pub(crate) struct Machine<'a, 'b> {
    environment: &'a Environment,
    values: &'b [(&'b str, &'a Json)],
    /// The variables of the macros that are running, the innermost last.
    locals: Vec<Value<'a>>,
    budget: &'b mut Budget,
    authorize: &'b dyn Fn(&Json) -> bool,
    /// The results of the named rules that have run, by their positions.
    results: BTreeMap<usize, Evaluated<'a>>,
    /// How many nodes are being evaluated within each other.
    depth: usize,
}

impl<'a, 'b> Machine<'a, 'b> {
    pub(crate) fn new(
        environment: &'a Environment,
        values: &'b [(&'b str, &'a Json)],
        budget: &'b mut Budget,
        authorize: &'b dyn Fn(&Json) -> bool,
    ) -> Self {
        Self { environment, values, locals: Vec::new(), budget, authorize, results: BTreeMap::new(), depth: 0 }
    }

    /// The value of a node. Recurses as deep as the rule nests, so that each kind of node has a function of its own.
    pub(crate) fn evaluate(&mut self, node: &'a Node) -> Evaluated<'a> {
        let is_free = matches!(
            node.kind,
            NodeKind::Constant(_)
                | NodeKind::Has { .. }
                | NodeKind::And(_)
                | NodeKind::Or(_)
                | NodeKind::Conditional(_)
        );
        self.budget.spend(u64::from(!is_free))?;
        self.depth += 1;
        let value = match &node.kind {
            NodeKind::Constant(value) => Ok(value.clone()),
            NodeKind::Variable(position) => self.variable(*position),
            NodeKind::Local(position) => self.local(*position),
            NodeKind::Field { operand, name, optional } => self.field(operand, name, *optional),
            NodeKind::Has { operand, name } => self.has(operand, name),
            NodeKind::Index { operand, index, optional } => self.index(operand, index, *optional),
            NodeKind::Call(call) => self.call(call),
            NodeKind::And(operands) => self.logic(operands, false),
            NodeKind::Or(operands) => self.logic(operands, true),
            NodeKind::Conditional(parts) => self.conditional(parts),
            NodeKind::List(elements) => self.list(elements),
            NodeKind::Map(entries) => self.map(entries),
            NodeKind::Loop(each) => self.each(each),
            NodeKind::WithValue { optional, result, flat } => self.with_value(optional, result, *flat),
        };
        self.depth -= 1;
        value
    }

    fn variable(&mut self, position: usize) -> Evaluated<'a> {
        // The checker took the position from the same environment.
        let Some(Name { name, declared, rule }) = self.environment.name(position) else { return Ok(Value::Null) };
        if let Some(rule) = rule {
            return self.named_rule(position, rule);
        }
        let given = self.values.iter().find(|(given, _)| given == name).map(|(_, json)| *json);
        match (&declared.kind, given) {
            (TypeKind::Optional(_), None) => Ok(Value::Optional(None)),
            (TypeKind::Optional(inner), Some(json)) => Value::from_json(json, inner).map(Value::some),
            (_, Some(json)) => Value::from_json(json, declared),
            (_, None) => Err(EvaluationError::NoValue(name.clone())),
        }
    }

    /// Runs a named rule when it is used first.
    #[inline(never)]
    fn named_rule(&mut self, position: usize, rule: &'a Node) -> Evaluated<'a> {
        if let Some(result) = self.results.get(&position) {
            return result.clone();
        }
        if self.depth > DEPTH_MAX {
            return Err(EvaluationError::invalid("the variables nest too deeply"));
        }
        let locals = std::mem::take(&mut self.locals);
        let result = self.evaluate(rule);
        self.locals = locals;
        self.results.insert(position, result.clone());
        result
    }

    fn local(&self, position: usize) -> Evaluated<'a> {
        // Macros push their variables in the order in which the checker counted them.
        Ok(self.locals.get(position).cloned().unwrap_or(Value::Null))
    }

    #[inline(never)]
    fn field(&mut self, operand: &'a Node, name: &str, optional: bool) -> Evaluated<'a> {
        let (operand, optional) = match self.evaluate(operand)? {
            Value::Optional(None) => return Ok(Value::Optional(None)),
            Value::Optional(Some(value)) => ((*value).clone(), true),
            value => (value, optional),
        };
        let Value::Map(map) = operand else { return Err(EvaluationError::NoSuchOverload(".".into())) };
        found(map.field(name).transpose()?, optional, || EvaluationError::NoSuchKey(name.into()))
    }

    #[inline(never)]
    fn has(&mut self, operand: &'a Node, name: &str) -> Evaluated<'a> {
        match self.evaluate(operand)? {
            Value::Map(map) => Ok(Value::Bool(map.field(name).is_some())),
            Value::Optional(None) => Ok(Value::Bool(false)),
            Value::Optional(Some(value)) => {
                Ok(Value::Bool(matches!(&*value, Value::Map(map) if map.field(name).is_some())))
            }
            _ => Err(EvaluationError::NoSuchOverload("has".into())),
        }
    }

    #[inline(never)]
    fn index(&mut self, operand: &'a Node, index: &'a Node, optional: bool) -> Evaluated<'a> {
        let (operand, optional) = match self.evaluate(operand)? {
            Value::Optional(None) => return Ok(Value::Optional(None)),
            Value::Optional(Some(value)) => ((*value).clone(), true),
            value => (value, optional),
        };
        let index = self.evaluate(index)?;
        match (&operand, Key::new(&index)) {
            (Value::List(list), Some(Key::Number(position))) => {
                let value = usize::try_from(position).ok().and_then(|position| list.get(position)).transpose()?;
                let position = i64::try_from(position).unwrap_or(i64::MAX);
                found(value, optional, || EvaluationError::OutOfBounds(position))
            }
            (Value::Map(map), Some(key)) => {
                found(map.get(&key).transpose()?, optional, || EvaluationError::NoSuchKey(key.to_string()))
            }
            _ => Err(EvaluationError::NoSuchOverload("[]".into())),
        }
    }

    #[inline(never)]
    fn call(&mut self, call: &'a crate::checker::Call) -> Evaluated<'a> {
        let mut values = Vec::with_capacity(call.arguments.len());
        for argument in &call.arguments {
            let value = self.evaluate(argument)?;
            // A dynamically typed value that is no optional counts as present.
            if call.is_lazy && values.is_empty() && !matches!(value, Value::Optional(_)) {
                return Ok(value);
            }
            values.push(value);
            if call.is_lazy && matches!(values[..], [Value::Optional(Some(_))]) {
                break;
            }
        }
        let fits = |function: &&&crate::functions::Function| {
            function.signature.kinds().zip(&values).all(|(kind, value)| value.is(kind))
        };
        let Some(function) = call.functions.iter().find(fits) else {
            let name = call.functions.first().map_or("", |function| function.signature.name);
            return Err(EvaluationError::NoSuchOverload(name.into()));
        };
        let size = |index: usize| Size { whole: values.get(index).map_or(0, Value::size), element: 0 };
        self.budget.spend(function.cost.spent(size(0), size(1)))?;
        let name = function.signature.name;
        let (pattern, authorize) = (call.pattern.as_ref(), self.authorize);
        let mut arguments = Arguments { name, values: &values, pattern, budget: self.budget, authorize };
        (function.call)(&mut arguments)
    }

    /// `&&` or `||`. An operand that decides the result makes up for errors in the other ones.
    #[inline(never)]
    fn logic(&mut self, operands: &'a [Node], decisive: bool) -> Evaluated<'a> {
        let mut error = None;
        for operand in operands {
            if self.decides(operand, decisive, &mut error)? {
                return Ok(Value::Bool(decisive));
            }
        }
        error.map_or(Ok(Value::Bool(!decisive)), Err)
    }

    /// Is the condition the value that decides? Keeps the first error for later, but for an empty budget.
    fn decides(
        &mut self,
        condition: &'a Node,
        decisive: bool,
        error: &mut Option<EvaluationError>,
    ) -> Result<bool, EvaluationError> {
        match self.condition(condition) {
            Err(problem) if problem != EvaluationError::BudgetExceeded => {
                error.get_or_insert(problem);
                Ok(false)
            }
            result => result.map(|value| value == decisive),
        }
    }

    fn condition(&mut self, node: &'a Node) -> Result<bool, EvaluationError> {
        match self.evaluate(node)? {
            Value::Bool(value) => Ok(value),
            _ => Err(EvaluationError::NoSuchOverload("true or false".into())),
        }
    }

    fn conditional(&mut self, parts: &'a [Node; 3]) -> Evaluated<'a> {
        let [condition, then, otherwise] = parts;
        let chosen = if self.condition(condition)? { then } else { otherwise };
        self.evaluate(chosen)
    }

    #[inline(never)]
    fn list(&mut self, elements: &'a [(Node, bool)]) -> Evaluated<'a> {
        self.budget.spend(10)?;
        let mut values = Vec::with_capacity(elements.len());
        for (element, optional) in elements {
            values.extend(present(self.evaluate(element)?, *optional));
        }
        Ok(Value::list(values))
    }

    #[inline(never)]
    fn map(&mut self, entries: &'a [(Node, Node, bool)]) -> Evaluated<'a> {
        self.budget.spend(30)?;
        let mut values = BTreeMap::new();
        for (key, value, optional) in entries {
            let key = Key::new(&self.evaluate(key)?).ok_or(EvaluationError::WrongType("map key"))?;
            let value = self.evaluate(value)?;
            values.extend(present(value, *optional).map(|value| (key, value)));
        }
        Ok(Value::Map(Map::Values(Arc::new(values))))
    }

    #[inline(never)]
    fn with_value(&mut self, optional: &'a Node, result: &'a Node, flat: bool) -> Evaluated<'a> {
        let Value::Optional(value) = self.evaluate(optional)? else {
            return Err(EvaluationError::NoSuchOverload("optMap".into()));
        };
        let Some(value) = value else { return Ok(Value::Optional(None)) };
        self.locals.push((*value).clone());
        let result = self.evaluate(result);
        self.locals.pop();
        if flat { result } else { result.map(Value::some) }
    }
}

/// A field or element: as an optional, or as an error if it is missing.
fn found<'a>(value: Option<Value<'a>>, optional: bool, missing: impl FnOnce() -> EvaluationError) -> Evaluated<'a> {
    match (value, optional) {
        (Some(value @ Value::Optional(_)), _) => Ok(value),
        (Some(value), true) => Ok(Value::some(value)),
        (Some(value), false) => Ok(value),
        (None, true) => Ok(Value::Optional(None)),
        (None, false) => Err(missing()),
    }
}

/// The value that an element adds to a list or map: none for an optional without a value.
fn present(value: Value<'_>, optional: bool) -> Option<Value<'_>> {
    match value {
        Value::Optional(value) if optional => value.map(|value| (*value).clone()),
        value => Some(value),
    }
}

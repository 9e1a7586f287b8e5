//! Type-checks function and operator calls.

use super::{Call, Checker, Node, NodeKind};
use crate::cost::{Cost, Size, joined, size_of};
use crate::evaluate::Machine;
use crate::syntax::Expression;
use crate::types::{Type, TypeKind};
use crate::value::Value;
use crate::{Budget, CompileError, Environment, Pattern, PatternError, functions};

/// Functions that run when the rule comes if their arguments do not change: a mistake in these is one of the rule.
/// Other functions fail when the rule runs.
const EARLY: [&str; 9] = ["bool", "bytes", "double", "duration", "int", "string", "timestamp", "uint", "format"];

/// What finding a result early may cost.
const EARLY_BUDGET: u64 = 100_000;

impl Checker<'_> {
    pub(super) fn call(
        &mut self,
        expression: &Expression,
        receiver: Option<&Expression>,
        name: &str,
        arguments: &[Expression],
    ) -> Result<Node, CompileError> {
        if let Some(node) = self.expand(expression, receiver, name, arguments)? {
            return Ok(node);
        }
        // `sets.contains(a, b)` is a function, and no method of a variable `sets`.
        let full_name = receiver.and_then(|receiver| self.dotted(receiver)).map(|prefix| format!("{prefix}.{name}"));
        let (name, receiver) = match &full_name {
            Some(full_name) if functions::named(full_name, false).next().is_some() => (full_name.as_str(), None),
            _ => (name, receiver),
        };
        let mut nodes = Vec::with_capacity(arguments.len() + 1);
        if let Some(receiver) = receiver {
            nodes.push(self.check(receiver)?);
        }
        let mixed_before = std::mem::replace(&mut self.mixed_lists, name == "format" && receiver.is_some());
        let arguments = arguments.iter().map(|argument| self.check(argument)).collect::<Result<Vec<_>, _>>();
        self.mixed_lists = mixed_before;
        nodes.extend(arguments?);
        let is_for_admission = self.environment.is_for_admission;
        if functions::is_for_admission(name) && !is_for_admission {
            return Err(expression.error(format!("'{name}' is only available in admission rules")));
        }
        resolve(expression, (name, receiver.is_some()), nodes, if is_for_admission { no_overload } else { rejection })
    }
}

/// Chooses the functions that take these arguments.
fn resolve(
    expression: &Expression,
    (name, method): (&str, bool),
    arguments: Vec<Node>,
    rejection: fn(&str, bool, &[Type]) -> String,
) -> Result<Node, CompileError> {
    let types: Vec<_> = arguments.iter().map(|argument| argument.result.clone()).collect();
    let fitting = functions::named(name, method)
        .filter_map(|function| Some((function, function.signature.result(&types)?)))
        .collect::<Vec<_>>();
    let results = fitting.iter().map(|(_, result)| Some(result.clone()));
    let Some(result) = results.reduce(|one, other| one?.join(&other?)) else {
        return Err(expression.error(rejection(name, method, &types)));
    };
    let mut result = result.unwrap_or(Type::any());
    if let Some(size) = result_size(name, &arguments) {
        result = result.at_most(size);
        if let ("split" | "findAll", TypeKind::List(_)) = (name, &result.kind) {
            // All parts together are as long as the text.
            result = Type::list(Type::string().at_most(0)).at_most(size);
        }
    }
    let functions: Vec<_> = fitting.into_iter().map(|(function, _)| function).collect();
    let pattern = prepared_pattern(expression, &functions, &arguments)?;
    let early = EARLY.contains(&name) && arguments.iter().all(is_constant);
    let is_lazy = method && matches!(name, "or" | "orValue");
    let node = Node::new(NodeKind::Call(Box::new(Call { functions, arguments, pattern, is_lazy })), result);
    if early { run_early(expression, name, node) } else { Ok(node) }
}

fn rejection(name: &str, method: bool, types: &[Type]) -> String {
    if functions::named(name, method).next().is_none() {
        return format!("unknown {} '{name}'", if method { "method" } else { "function" });
    }
    match types {
        [] => format!("'{name}' takes arguments"),
        [types @ .., last] if !types.is_empty() => {
            let types: Vec<_> = types.iter().map(ToString::to_string).collect();
            format!("'{name}' does not take {} and {last}", types.join(", "))
        }
        _ => format!("'{name}' does not take {}", types[0]),
    }
}

/// The same in the words of Kubernetes, which programs look for in the status of a policy.
fn no_overload(name: &str, method: bool, types: &[Type]) -> String {
    if functions::named(name, method).next().is_none() {
        return rejection(name, method, types);
    }
    let is_operator = types.len() == 2 && !name.starts_with(char::is_alphabetic);
    let name = if is_operator { format!("_{name}_") } else { name.to_owned() };
    let types: Vec<_> = types.iter().map(ToString::to_string).collect();
    format!("found no matching overload for '{name}' applied to '({})'", types.join(", "))
}

/// Compiles the pattern of `matches`, `find` and `findAll` once, if it does not change.
fn prepared_pattern(
    expression: &Expression,
    functions: &[&functions::Function],
    arguments: &[Node],
) -> Result<Option<Pattern>, CompileError> {
    match arguments.get(1).map(|pattern| &pattern.kind) {
        Some(NodeKind::Constant(Value::Text(text)))
            if functions.iter().any(|function| function.cost == Cost::Search) =>
        {
            text.parse().map(Some).map_err(|error: PatternError| expression.error(error.to_string()))
        }
        _ => Ok(None),
    }
}

fn is_constant(node: &Node) -> bool {
    match &node.kind {
        NodeKind::Constant(_) => true,
        NodeKind::List(elements) => elements.iter().all(|(element, _)| is_constant(element)),
        _ => false,
    }
}

/// Replaces a conversion by its result. A format is checked alone.
fn run_early(expression: &Expression, name: &str, node: Node) -> Result<Node, CompileError> {
    let environment = Environment::new();
    let mut budget = Budget::new(EARLY_BUDGET);
    let value = Machine::new(&environment, &[], &mut budget, &|_| false).evaluate(&node);
    let value = value.map_err(|error| expression.error(error.to_string()))?;
    match value.owned() {
        Some(value) if name != "format" => Ok(Node::new(NodeKind::Constant(value), node.result)),
        _ => Ok(node),
    }
}

/// The largest size of a function's result, as far as it follows from the arguments.
fn result_size(function: &str, arguments: &[Node]) -> Option<u64> {
    let size = |index: usize| arguments.get(index).map_or(0, |argument| size_of(&argument.result));
    // A negative number stands for everything.
    let number = |index: usize| match arguments.get(index)?.kind {
        NodeKind::Constant(Value::Int(number)) => u64::try_from(number).ok(),
        _ => None,
    };
    Some(match function {
        "substring" | "trim" | "lowerAscii" | "upperAscii" | "find" | "findAll" | "reverse" | "distinct" | "sort"
        | "flatten" | "bytes" | "dyn" | "optional.unwrap" | "unwrapOpt" => size(0),
        "split" => number(2).unwrap_or(u64::MAX).min(size(0)),
        "slice" => number(2).unwrap_or(u64::MAX).min(size(0)).saturating_sub(number(1).unwrap_or(0)),
        "lists.range" => number(0)?,
        "string" if matches!(arguments.first()?.result.kind, TypeKind::String | TypeKind::Bytes) => size(0),
        // The text of a number or time is short.
        "string" => size(0).max(40),
        "strings.quote" => size(0).saturating_mul(2).saturating_add(2),
        "format" => match &arguments.get(1)?.result.kind {
            TypeKind::List(list) => size(0).saturating_add(size(1).saturating_mul(size_of(&list.element).max(40))),
            _ => return None,
        },
        "charAt" => 4,
        "+" => size(0).saturating_add(size(1)),
        "replace" => match arguments.get(1).map(|old| &old.kind) {
            Some(NodeKind::Constant(Value::Text(old))) if size(2) <= old.len() as u64 => size(0),
            Some(NodeKind::Constant(Value::Text(old))) if !old.is_empty() => {
                size(0).div_ceil(old.len() as u64).saturating_mul(size(2))
            }
            _ => size(0).saturating_add(size(0).saturating_add(1).saturating_mul(size(2))),
        },
        "join" => joined(Size::declared(&arguments.first()?.result), size(1)),
        _ => return None,
    })
}

//! Macros: calls whose arguments are unevaluated expressions, such as `list.all(x, x > 0)`.

use super::{Checker, Local, Loop, LoopKind, Node, NodeKind, declared_name, field_type};
use crate::CompileError;
use crate::signature::has_order;
use crate::syntax::{Expression, ExpressionKind};
use crate::types::{Type, TypeKind};

/// Macros that go through a list or map, each with its number of variables and whether a filter comes before the body.
const LOOPS: [(&str, LoopKind, usize, bool); 17] = [
    ("all", LoopKind::All, 1, false),
    ("all", LoopKind::All, 2, false),
    ("exists", LoopKind::Exists, 1, false),
    ("exists", LoopKind::Exists, 2, false),
    ("exists_one", LoopKind::ExistsOne, 1, false),
    ("exists_one", LoopKind::ExistsOne, 2, false),
    ("existsOne", LoopKind::ExistsOne, 2, false),
    ("filter", LoopKind::Filter, 1, false),
    ("map", LoopKind::Map, 1, false),
    ("map", LoopKind::Map, 1, true),
    ("transformList", LoopKind::Map, 2, false),
    ("transformList", LoopKind::Map, 2, true),
    ("transformMap", LoopKind::MapValues, 2, false),
    ("transformMap", LoopKind::MapValues, 2, true),
    ("transformMapEntry", LoopKind::MapEntries, 2, false),
    ("transformMapEntry", LoopKind::MapEntries, 2, true),
    ("sortBy", LoopKind::SortBy, 1, false),
];

impl Checker<'_> {
    /// The node of a macro, or `None` if the call is none.
    pub(super) fn expand(
        &mut self,
        expression: &Expression,
        receiver: Option<&Expression>,
        name: &str,
        arguments: &[Expression],
    ) -> Result<Option<Node>, CompileError> {
        let Some(receiver) = receiver else {
            return if name == "has" { self.has(expression, arguments).map(Some) } else { Ok(None) };
        };
        if let ("optMap" | "optFlatMap", [variable, result]) = (name, arguments) {
            return self.with_value(expression, receiver, variable, result, name == "optFlatMap").map(Some);
        }
        let row = LOOPS.into_iter().find(|(known, _, variables, filter)| {
            *known == name && arguments.len() == variables + 1 + usize::from(*filter)
        });
        let Some((_, kind, variables, _)) = row else { return Ok(None) };
        let (variables, expressions) = arguments.split_at(variables);
        self.each(expression, receiver, kind, variables, expressions).map(Some)
    }

    fn has(&mut self, expression: &Expression, arguments: &[Expression]) -> Result<Node, CompileError> {
        let [argument] = arguments else { return Err(expression.error("'has' takes one field")) };
        let ExpressionKind::Select { operand, field, optional: false } = &argument.kind else {
            return Err(argument.error("'has' takes a field, such as 'self.name'"));
        };
        let operand = self.operand_of(operand, field)?;
        let field = &declared_name(operand.result.unwrapped(), field);
        field_type(argument, operand.result.unwrapped(), field)?;
        Ok(Node::new(NodeKind::Has { operand: Box::new(operand), name: field.into() }, Type::bool()))
    }

    fn each(
        &mut self,
        expression: &Expression,
        range: &Expression,
        kind: LoopKind,
        variables: &[Expression],
        expressions: &[Expression],
    ) -> Result<Node, CompileError> {
        let range = self.check(range)?;
        let two_variables = variables.len() == 2;
        let (first, second) = match &range.result.kind {
            TypeKind::List(list) if two_variables => (Type::int(), list.element.clone()),
            TypeKind::List(list) => (list.element.clone(), Type::any()),
            TypeKind::Map(map) => (map.key.clone(), map.value.clone()),
            TypeKind::Dyn | TypeKind::Free => (Type::any(), Type::any()),
            _ => return Err(expression.error(format!("{} is not iterable", range.result))),
        };
        let (first, second) = (self.part(&range, first), self.part(&range, second));
        let before = self.locals.len();
        for (variable, value) in variables.iter().zip([first.clone(), second]) {
            let name = variable_name(variable)?;
            self.locals.push(Local { name: name.into(), value, is_made: false });
        }
        let checked = self.filter_and_body(kind, expressions);
        self.locals.truncate(before);
        let (filter, body) = checked?;

        let size = range.result.size_max;
        let result = match kind {
            LoopKind::All | LoopKind::Exists | LoopKind::ExistsOne => Type::bool(),
            LoopKind::Filter => Type::list(first).at_most(size),
            LoopKind::Map => Type::list(body.result.clone()).at_most(size),
            LoopKind::MapValues => Type::map_of(first, body.result.clone()).at_most(size),
            LoopKind::MapEntries if matches!(body.result.kind, TypeKind::Map(_) | TypeKind::Dyn) => {
                body.result.clone().at_most(size)
            }
            LoopKind::SortBy
                if matches!(range.result.kind, TypeKind::List(_) | TypeKind::Dyn) && has_order(&body.result.kind) =>
            {
                Type::list(first).at_most(size)
            }
            LoopKind::MapEntries => {
                return Err(expression.error(format!("'transformMapEntry' takes a map, not {}", body.result)));
            }
            LoopKind::SortBy => {
                return Err(expression.error(format!("{} cannot be sorted by {}", range.result, body.result)));
            }
        };
        Ok(Node::new(NodeKind::Loop(Box::new(Loop { kind, range, two_variables, filter, body })), result))
    }

    fn filter_and_body(
        &mut self,
        kind: LoopKind,
        expressions: &[Expression],
    ) -> Result<(Option<Node>, Node), CompileError> {
        match (kind, expressions) {
            (LoopKind::Map | LoopKind::MapValues | LoopKind::MapEntries | LoopKind::SortBy, [body]) => {
                Ok((None, self.check(body)?))
            }
            (_, [condition]) => Ok((None, self.condition(condition, "a macro")?)),
            (_, [filter, body, ..]) => Ok((Some(self.condition(filter, "a macro")?), self.check(body)?)),
            // The table of macros has no row without a body.
            (_, []) => Err(CompileError { message: "a macro has no body".into(), position: 0 }),
        }
    }

    fn with_value(
        &mut self,
        expression: &Expression,
        optional: &Expression,
        variable: &Expression,
        result: &Expression,
        flat: bool,
    ) -> Result<Node, CompileError> {
        let optional = self.check(optional)?;
        let value = match &optional.result.kind {
            TypeKind::Optional(value) => (**value).clone(),
            TypeKind::Dyn => Type::any(),
            _ => return Err(expression.error(format!("{} is not an optional", optional.result))),
        };
        self.locals.push(Local { name: variable_name(variable)?.into(), value, is_made: true });
        let checked = self.check(result);
        self.locals.pop();
        let node = checked?;
        let wrapped = match &node.result.kind {
            TypeKind::Optional(_) | TypeKind::Dyn if flat => node.result.clone(),
            _ if flat => return Err(result.error(format!("'optFlatMap' takes an optional, not {}", node.result))),
            _ => Type::optional(node.result.clone()),
        };
        let kind = NodeKind::WithValue { optional: Box::new(optional), result: Box::new(node), flat };
        Ok(Node::new(kind, wrapped))
    }
}

fn variable_name(variable: &Expression) -> Result<&str, CompileError> {
    match &variable.kind {
        ExpressionKind::Name(name) => Ok(name),
        _ => Err(variable.error("expected a variable name")),
    }
}

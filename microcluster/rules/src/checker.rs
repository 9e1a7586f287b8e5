//! Resolves the names in a rule and checks its types.

mod calls;
mod estimate;
mod macros;
mod node;

pub(crate) use node::{Call, Loop, LoopKind, Node, NodeKind};

use crate::cost::size_of;
use crate::syntax::{Expression, ExpressionKind};
use crate::types::{Type, TypeKind};
use crate::value::Value;
use crate::{CompileError, Environment, escape};

pub(crate) fn check(expression: &Expression, environment: &Environment) -> Result<Node, CompileError> {
    Checker { environment, locals: Vec::new(), mixed_lists: false }.check(expression)
}

struct Checker<'e> {
    environment: &'e Environment,
    /// The variables of the macros around the expression, the innermost last.
    locals: Vec<Local>,
    /// Whether elements of a list may have different types: those of `format` may.
    mixed_lists: bool,
}

/// A variable of a macro.
struct Local {
    name: String,
    value: Type,
    /// Whether the variable is what an expression made, and no part of a value from outside.
    is_made: bool,
}

impl Checker<'_> {
    fn check(&mut self, expression: &Expression) -> Result<Node, CompileError> {
        let constant = |kind, value, size| Ok(Node::new(NodeKind::Constant(value), Type::of(kind).at_most(size)));
        match &expression.kind {
            ExpressionKind::Null => constant(TypeKind::Null, Value::Null, 0),
            ExpressionKind::Bool(value) => constant(TypeKind::Bool, Value::Bool(*value), 0),
            ExpressionKind::Int(value) => constant(TypeKind::Int, Value::Int(*value), 0),
            ExpressionKind::Uint(value) => constant(TypeKind::Uint, Value::Uint(*value), 0),
            ExpressionKind::Double(value) => constant(TypeKind::Double, Value::Double(*value), 0),
            ExpressionKind::Text(text) => constant(TypeKind::String, Value::text(text), text.chars().count() as u64),
            ExpressionKind::Bytes(bytes) => {
                constant(TypeKind::Bytes, Value::Bytes(bytes[..].into()), bytes.len() as u64)
            }
            ExpressionKind::Name(name) => self.name(expression, name),
            ExpressionKind::Select { operand, field, optional } => self.select(expression, operand, field, *optional),
            ExpressionKind::Index { operand, index, optional } => self.index(expression, operand, index, *optional),
            ExpressionKind::Call { receiver, name, arguments } => {
                self.call(expression, receiver.as_deref(), name, arguments)
            }
            ExpressionKind::And(operands) => {
                Ok(Node::new(NodeKind::And(self.conditions(operands, "&&")?), Type::bool()))
            }
            ExpressionKind::Or(operands) => Ok(Node::new(NodeKind::Or(self.conditions(operands, "||")?), Type::bool())),
            ExpressionKind::Conditional(parts) => self.conditional(expression, parts),
            ExpressionKind::List(elements) => self.list(elements),
            ExpressionKind::Map(entries) => self.map(entries),
            ExpressionKind::Object(name, fields) => self.object(expression, name, fields),
        }
    }

    fn name(&mut self, expression: &Expression, name: &str) -> Result<Node, CompileError> {
        if let Some(position) = self.locals.iter().rposition(|local| local.name == name) {
            return Ok(Node::new(NodeKind::Local(position), self.locals[position].value.clone()));
        }
        if let Some(position) = self.environment.position(name) {
            let declared = self.environment.name(position).map_or(Type::any(), |name| name.declared.clone());
            return Ok(Node::new(NodeKind::Variable(position), declared));
        }
        type_named(name).ok_or_else(|| expression.error(format!("unknown name '{name}'")))
    }

    /// The name with dots that the expression writes, if its first part is no variable. It names a type or a function.
    fn dotted(&self, expression: &Expression) -> Option<String> {
        let name = expression.dotted()?;
        let first = name.split('.').next()?;
        let is_local = self.locals.iter().any(|local| local.name == first);
        (!is_local && self.environment.position(first).is_none()).then_some(name)
    }

    fn select(
        &mut self,
        expression: &Expression,
        operand: &Expression,
        field: &str,
        optional: bool,
    ) -> Result<Node, CompileError> {
        let dotted = self.dotted(expression);
        if let Some(node) = dotted.as_deref().and_then(type_named) {
            return Ok(node);
        }
        if let Some(name) = dotted.filter(|name| self.environment.has_prefix_of(name)) {
            return self.name(expression, &name);
        }
        let operand = self.operand_of(operand, field)?;
        let inner = operand.result.unwrapped();
        let field = &declared_name(inner, field);
        let value = self.part(&operand, field_type(expression, inner, field)?);
        let result = operand.result.wrapping(value, optional);
        Ok(Node::new(NodeKind::Field { operand: Box::new(operand), name: field.into(), optional }, result))
    }

    /// Checks the operand of a field. The prefix of a name such as `variables.size` is a map with that one entry, so
    /// that `has` and `.?` work on it.
    fn operand_of(&mut self, operand: &Expression, field: &str) -> Result<Node, CompileError> {
        let dotted = self.dotted(operand).map(|prefix| format!("{prefix}.{field}"));
        let Some(name) = dotted.filter(|name| self.environment.has_prefix_of(name)) else { return self.check(operand) };
        let value = self.name(operand, &name)?;
        let key = Node::new(NodeKind::Constant(Value::text(field)), Type::string());
        let result = Type::map(value.result.clone());
        Ok(Node::new(NodeKind::Map(vec![(key, value, false)]), result))
    }

    fn index(
        &mut self,
        expression: &Expression,
        operand: &Expression,
        index: &Expression,
        optional: bool,
    ) -> Result<Node, CompileError> {
        let (operand, index) = (self.check(operand)?, self.check(index)?);
        let value = match &operand.result.unwrapped().kind {
            TypeKind::List(list) => matches!(index.result.kind, TypeKind::Int | TypeKind::Dyn | TypeKind::Free)
                .then(|| list.element.clone()),
            TypeKind::Map(map) => map.key.join(&index.result).map(|_| map.value.clone()),
            TypeKind::Dyn | TypeKind::Free => Some(Type::any()),
            _ => None,
        };
        let value = value
            .ok_or_else(|| expression.error(format!("{} cannot be indexed by {}", operand.result, index.result)))?;
        let result = operand.result.wrapping(self.part(&operand, value), optional);
        Ok(Node::new(NodeKind::Index { operand: Box::new(operand), index: Box::new(index), optional }, result))
    }

    /// Did an expression make the value, and not only find it in a value from outside?
    fn is_made(&self, node: &Node) -> bool {
        match &node.kind {
            NodeKind::Variable(_) => false,
            NodeKind::Local(position) => self.locals[*position].is_made,
            NodeKind::Field { operand, optional, .. } | NodeKind::Index { operand, optional, .. } => {
                *optional || matches!(operand.result.kind, TypeKind::Optional(_))
            }
            _ => true,
        }
    }

    /// The type of a part of a value. Estimates take the parts of what an expression made for empty, as Kubernetes
    /// does.
    fn part(&self, whole: &Node, part: Type) -> Type {
        if self.is_made(whole) { part.at_most(0) } else { part }
    }

    fn conditions(&mut self, operands: &[Expression], symbol: &str) -> Result<Vec<Node>, CompileError> {
        operands.iter().map(|operand| self.condition(operand, symbol)).collect()
    }

    /// An expression that must be true or false.
    fn condition(&mut self, expression: &Expression, user: &str) -> Result<Node, CompileError> {
        let node = self.check(expression)?;
        match node.result.kind {
            TypeKind::Bool | TypeKind::Dyn | TypeKind::Free => Ok(node),
            _ => Err(expression.error(format!("'{user}' requires a bool, not {}", node.result))),
        }
    }

    fn conditional(&mut self, expression: &Expression, parts: &[Expression; 3]) -> Result<Node, CompileError> {
        let [condition, then, otherwise] = parts;
        let parts = [self.condition(condition, "?")?, self.check(then)?, self.check(otherwise)?];
        let (one, other) = (&parts[1].result, &parts[2].result);
        let mixed = || expression.error(format!("the branches of '? :' have different types: {one} and {other}"));
        let result = one.join(other).ok_or_else(mixed)?;
        Ok(Node::new(NodeKind::Conditional(Box::new(parts)), result))
    }

    fn list(&mut self, elements: &[(Expression, bool)]) -> Result<Node, CompileError> {
        let mut nodes = Vec::with_capacity(elements.len());
        let mut element = Type::of(TypeKind::Free).at_most(0);
        for (expression, optional) in elements {
            let node = self.element(expression, *optional)?;
            element = self.common(expression, &element, node.result.value_of(*optional))?;
            nodes.push((node, *optional));
        }
        let result = Type::list(element).at_most(elements.len() as u64);
        // A list that is the same for each run is made once.
        let constants = nodes.iter().map(|(node, optional)| match &node.kind {
            NodeKind::Constant(value) if !optional => Some(value.clone()),
            _ => None,
        });
        match constants.collect::<Option<Vec<_>>>() {
            Some(values) => Ok(Node::new(NodeKind::Constant(Value::list(values)), result)),
            None => Ok(Node::new(NodeKind::List(nodes), result)),
        }
    }

    fn map(&mut self, entries: &[(Expression, Expression, bool)]) -> Result<Node, CompileError> {
        let mut nodes = Vec::with_capacity(entries.len());
        let (mut key, mut value) = (Type::of(TypeKind::Free).at_most(0), Type::of(TypeKind::Free).at_most(0));
        for (name, expression, optional) in entries {
            let nodes_of_entry = (self.check(name)?, self.element(expression, *optional)?, *optional);
            if !matches!(
                nodes_of_entry.0.result.kind,
                TypeKind::Bool | TypeKind::Int | TypeKind::Uint | TypeKind::String | TypeKind::Dyn
            ) {
                return Err(name.error(format!("a map cannot have keys of type {}", nodes_of_entry.0.result)));
            }
            key = self.common(name, &key, &nodes_of_entry.0.result)?;
            value = self.common(expression, &value, nodes_of_entry.1.result.value_of(*optional))?;
            nodes.push(nodes_of_entry);
        }
        Ok(Node::new(NodeKind::Map(nodes), Type::map_of(key, value).at_most(entries.len() as u64)))
    }

    /// The fields of an object can have any types, because the schema of the kind checks the result of the rule.
    fn object(
        &mut self,
        expression: &Expression,
        name: &str,
        fields: &[(Expression, Expression, bool)],
    ) -> Result<Node, CompileError> {
        let is_known = name == "JSONPatch" || name.split('.').next() == Some("Object");
        if !is_known || !self.environment.is_for_admission {
            return Err(expression.error(format!("unknown type '{name}'")));
        }
        let mut nodes = Vec::with_capacity(fields.len());
        for (field, value, optional) in fields {
            nodes.push((self.check(field)?, self.element(value, *optional)?, *optional));
        }
        Ok(Node::new(NodeKind::Map(nodes), Type::any()))
    }

    /// An element of a list or map. One that is written with `?` must be an optional.
    fn element(&mut self, expression: &Expression, optional: bool) -> Result<Node, CompileError> {
        let node = self.check(expression)?;
        if optional && !matches!(node.result.kind, TypeKind::Optional(_) | TypeKind::Dyn) {
            return Err(expression.error(format!("'?' takes an optional, not {}", node.result)));
        }
        Ok(node)
    }

    /// The type of the elements so far and of one more.
    fn common(&self, expression: &Expression, known: &Type, added: &Type) -> Result<Type, CompileError> {
        match known.join(added) {
            Some(common) => Ok(common),
            None if self.mixed_lists => Ok(Type::any().at_most(size_of(known).max(size_of(added)))),
            None => Err(expression.error(format!("cannot mix {added} and {known}"))),
        }
    }
}

/// The name of a type, which `type(x)` is compared with.
fn type_named(name: &str) -> Option<Node> {
    let plain = ["bool", "int", "uint", "double", "string", "bytes", "list", "map", "type"];
    let value = match name {
        "null_type" => "null",
        "optional_type" => "optional",
        "google.protobuf.Timestamp" => "timestamp",
        "google.protobuf.Duration" => "duration",
        _ => plain.into_iter().find(|known| *known == name)?,
    };
    Some(Node::new(NodeKind::Constant(Value::Type(value)), Type::of(TypeKind::Type)))
}

/// The name under which a type has a field. After a dot, a reserved word such as `namespace` needs no escape.
fn declared_name(operand: &Type, field: &str) -> String {
    let escaped = escape(field).filter(|escaped| *escaped == format!("__{field}__"));
    escaped.filter(|_| matches!(operand.kind, TypeKind::Object(_))).unwrap_or_else(|| field.to_owned())
}

/// The type of a field. Maps have every field, as far as types tell.
fn field_type(expression: &Expression, operand: &Type, field: &str) -> Result<Type, CompileError> {
    match &operand.kind {
        TypeKind::Object(object) => {
            let field = object.fields.get(field).ok_or_else(|| expression.error(format!("undefined field '{field}'")));
            field.map(|field| field.value.clone())
        }
        TypeKind::Map(map) if matches!(map.key.kind, TypeKind::String | TypeKind::Dyn | TypeKind::Free) => {
            Ok(map.value.clone())
        }
        TypeKind::Dyn | TypeKind::Free => Ok(Type::any()),
        _ => Err(expression.error(format!("{operand} has no fields"))),
    }
}

impl Type {
    /// The type within an optional, or the type itself.
    fn unwrapped(&self) -> &Type {
        if let TypeKind::Optional(inner) = &self.kind { inner } else { self }
    }

    /// What a field or element of this type is: optional if `?` asks for it, or if this type is.
    fn wrapping(&self, value: Type, optional: bool) -> Type {
        match (&self.kind, &value.kind) {
            (_, TypeKind::Optional(_)) => value,
            (TypeKind::Optional(_), _) => Type::optional(value),
            _ if optional => Type::optional(value),
            _ => value,
        }
    }

    /// What an element adds to a list: the value within, if it is written with `?`.
    fn value_of(&self, optional: bool) -> &Type {
        if optional { self.unwrapped() } else { self }
    }
}

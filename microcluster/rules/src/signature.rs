//! Parses the signatures in the function tables, such as `(string).startsWith(string) -> bool`.
//!
//! `A` and `B` stand for any type, `T` for any ordered type, and `number` for the three numeric types.

use crate::types::{Type, TypeKind};

#[derive(Debug)]
pub(crate) struct Signature {
    pub(crate) name: &'static str,
    /// A method: the first parameter stands before the name.
    pub(crate) method: bool,
    parameters: Vec<Type>,
    result: Type,
}

/// The types that `A`, `B` and `T` stand for.
type Bindings = [Option<Type>; 3];
const VARIABLES: [&str; 3] = ["A", "B", "T"];

impl Signature {
    pub(crate) fn parse(text: &'static str) -> Option<Self> {
        let (head, result) = text.rsplit_once(" -> ")?;
        let (receiver, head) = match head.strip_prefix('(').and_then(|head| head.split_once(").")) {
            Some((receiver, head)) => (Some(receiver), head),
            None => (None, head),
        };
        let (name, parameters) = head.strip_suffix(')')?.split_once('(')?;
        let parameters = receiver.into_iter().chain(split(parameters)).map(parse_type).collect::<Option<_>>()?;
        Some(Self { name, method: receiver.is_some(), parameters, result: parse_type(result)? })
    }

    /// The type of the result for arguments of these types. `None` if the function does not take them.
    pub(crate) fn result(&self, arguments: &[Type]) -> Option<Type> {
        if arguments.len() != self.parameters.len() {
            return None;
        }
        let mut bindings = Bindings::default();
        let fits =
            self.parameters.iter().zip(arguments).all(|(parameter, argument)| bind(parameter, argument, &mut bindings));
        fits.then(|| resolve(&self.result, &bindings))
    }

    /// The kinds of the parameters, to choose among functions while a rule runs.
    pub(crate) fn kinds(&self) -> impl ExactSizeIterator<Item = &TypeKind> {
        self.parameters.iter().map(|parameter| &parameter.kind)
    }
}

/// Splits `list<A>, map<A, B>` at the commas that are not within brackets.
fn split(parameters: &'static str) -> impl Iterator<Item = &'static str> {
    let mut depth = 0;
    let parts = parameters.split(move |next| {
        depth += i32::from(next == '<') - i32::from(next == '>');
        next == ',' && depth == 0
    });
    parts.map(str::trim).filter(|part| !part.is_empty())
}

fn parse_type(text: &'static str) -> Option<Type> {
    if let Some(variable) = VARIABLES.iter().position(|variable| *variable == text) {
        return Some(Type::of(TypeKind::Variable(variable)));
    }
    if let Some((name, inner)) = text.strip_suffix('>').and_then(|text| text.split_once('<')) {
        let mut inner = split(inner).map(parse_type);
        let first = inner.next()??;
        return match name {
            "list" => Some(Type::list(first)),
            "map" => Some(Type::map_of(first, inner.next()??)),
            "optional" => Some(Type::optional(first)),
            _ => None,
        };
    }
    let kinds = [
        TypeKind::Dyn,
        TypeKind::Null,
        TypeKind::Bool,
        TypeKind::Int,
        TypeKind::Uint,
        TypeKind::Double,
        TypeKind::String,
        TypeKind::Bytes,
        TypeKind::Timestamp,
        TypeKind::Duration,
        TypeKind::Type,
        TypeKind::Url,
        TypeKind::Ip,
        TypeKind::Cidr,
        TypeKind::Quantity,
        TypeKind::Semver,
        TypeKind::Format,
        TypeKind::Number,
    ];
    kinds.into_iter().find(|kind| kind.name() == text).map(Type::of)
}

/// Does the argument fit the parameter? Notes what the variables in the parameter stand for.
fn bind(parameter: &Type, argument: &Type, bindings: &mut Bindings) -> bool {
    match (&parameter.kind, &argument.kind) {
        (TypeKind::Variable(variable), _) => {
            let bound = match &bindings[*variable] {
                Some(bound) => bound.join(argument),
                None => Some(argument.clone()),
            };
            let fits = bound.as_ref().is_some_and(|bound| VARIABLES[*variable] != "T" || has_order(&bound.kind));
            bindings[*variable] = bound;
            fits
        }
        (TypeKind::Dyn, _) | (_, TypeKind::Dyn | TypeKind::Free) => true,
        (TypeKind::Number, TypeKind::Int | TypeKind::Uint | TypeKind::Double) => true,
        (TypeKind::List(parameter), TypeKind::List(argument)) => bind(&parameter.element, &argument.element, bindings),
        (TypeKind::Map(parameter), TypeKind::Map(argument)) => {
            bind(&parameter.key, &argument.key, bindings) && bind(&parameter.value, &argument.value, bindings)
        }
        (TypeKind::Optional(parameter), TypeKind::Optional(argument)) => bind(parameter, argument, bindings),
        (TypeKind::List(_) | TypeKind::Map(_) | TypeKind::Optional(_) | TypeKind::Object(_) | TypeKind::Number, _) => {
            false
        }
        (parameter, argument) => std::mem::discriminant(parameter) == std::mem::discriminant(argument),
    }
}

/// Do values of this kind have an order?
pub(crate) fn has_order(kind: &TypeKind) -> bool {
    use TypeKind::*;
    matches!(kind, Bool | Int | Uint | Double | String | Bytes | Timestamp | Duration | Dyn | Free)
}

/// The type with its variables replaced. A variable that no argument binds stands for any type.
fn resolve(result: &Type, bindings: &Bindings) -> Type {
    match &result.kind {
        TypeKind::Variable(variable) => bindings[*variable].clone().unwrap_or(Type::of(TypeKind::Free)),
        TypeKind::List(list) => Type::list(resolve(&list.element, bindings)),
        TypeKind::Map(map) => Type::map_of(resolve(&map.key, bindings), resolve(&map.value, bindings)),
        TypeKind::Optional(value) => Type::optional(resolve(value, bindings)),
        _ => result.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_type_of_a_result() {
        let index = Signature::parse("(map<A, B>).get(A) -> optional<B>").unwrap();
        assert_eq!((index.name, index.method), ("get", true));
        let result = index.result(&[Type::map(Type::int()), Type::string()]);
        assert_eq!(result.unwrap().to_string(), "optional<int>");
        assert!(index.result(&[Type::map(Type::int()), Type::int()]).is_none());
        assert!(index.result(&[Type::map(Type::int())]).is_none());

        let order = Signature::parse("<(T, T) -> bool").unwrap();
        assert!(order.result(&[Type::string(), Type::string()]).is_some());
        assert!(order.result(&[Type::list(Type::int()), Type::list(Type::int())]).is_none());
    }
}

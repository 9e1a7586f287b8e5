//! Parses the signatures in the function tables, such as `(string).startsWith(string) -> bool`.
//!
//! `A` and `B` stand for any type, `T` for any ordered type, and `number` for the three numeric types.

use crate::types::{Kind, Type};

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
    pub(crate) fn kinds(&self) -> impl ExactSizeIterator<Item = &Kind> {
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
        return Some(Type::of(Kind::Variable(variable)));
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
        Kind::Dyn,
        Kind::Null,
        Kind::Bool,
        Kind::Int,
        Kind::Uint,
        Kind::Double,
        Kind::String,
        Kind::Bytes,
        Kind::Timestamp,
        Kind::Duration,
        Kind::Type,
        Kind::Url,
        Kind::Ip,
        Kind::Cidr,
        Kind::Quantity,
        Kind::Semver,
        Kind::Format,
        Kind::Number,
    ];
    kinds.into_iter().find(|kind| kind.name() == text).map(Type::of)
}

/// Does the argument fit the parameter? Notes what the variables in the parameter stand for.
fn bind(parameter: &Type, argument: &Type, bindings: &mut Bindings) -> bool {
    match (&parameter.kind, &argument.kind) {
        (Kind::Variable(variable), _) => {
            let bound = match &bindings[*variable] {
                Some(bound) => bound.join(argument),
                None => Some(argument.clone()),
            };
            let fits = bound.as_ref().is_some_and(|bound| VARIABLES[*variable] != "T" || has_order(&bound.kind));
            bindings[*variable] = bound;
            fits
        }
        (Kind::Dyn, _) | (_, Kind::Dyn | Kind::Free) => true,
        (Kind::Number, Kind::Int | Kind::Uint | Kind::Double) => true,
        (Kind::List(parameter), Kind::List(argument)) => bind(&parameter.element, &argument.element, bindings),
        (Kind::Map(parameter), Kind::Map(argument)) => {
            bind(&parameter.key, &argument.key, bindings) && bind(&parameter.value, &argument.value, bindings)
        }
        (Kind::Optional(parameter), Kind::Optional(argument)) => bind(parameter, argument, bindings),
        (Kind::List(_) | Kind::Map(_) | Kind::Optional(_) | Kind::Object(_) | Kind::Number, _) => false,
        (parameter, argument) => std::mem::discriminant(parameter) == std::mem::discriminant(argument),
    }
}

/// Do values of this kind have an order?
pub(crate) fn has_order(kind: &Kind) -> bool {
    use Kind::*;
    matches!(kind, Bool | Int | Uint | Double | String | Bytes | Timestamp | Duration | Dyn | Free)
}

/// The type with its variables replaced. A variable that no argument binds stands for any type.
fn resolve(result: &Type, bindings: &Bindings) -> Type {
    match &result.kind {
        Kind::Variable(variable) => bindings[*variable].clone().unwrap_or(Type::of(Kind::Free)),
        Kind::List(list) => Type::list(resolve(&list.element, bindings)),
        Kind::Map(map) => Type::map_of(resolve(&map.key, bindings), resolve(&map.value, bindings)),
        Kind::Optional(value) => Type::optional(resolve(value, bindings)),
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

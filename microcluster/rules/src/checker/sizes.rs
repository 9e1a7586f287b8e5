//! Upper bounds on the size of function results, for cost estimation.

use super::{Node, NodeKind};
use crate::cost::{Size, joined, size_of};
use crate::types::TypeKind;
use crate::value::Value;

/// The largest size of a function's result, as far as it follows from the arguments.
pub(super) fn result_size(function: &str, arguments: &[Node]) -> Option<u64> {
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

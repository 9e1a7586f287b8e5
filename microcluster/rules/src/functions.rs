//! The functions and operators that rules may use.
//!
//! Each file has a table that gives each function's signature, cost and implementation.

mod admission;
mod arguments;
mod conversion;
mod formatting;
mod lists;
mod named_formats;
mod network;
mod operators;
mod optionals;
mod quantities;
mod semantic_versions;
mod strings;
mod times;
mod urls;

use std::collections::HashMap;
use std::sync::LazyLock;

pub(crate) use admission::is_for_admission;
pub(crate) use arguments::Arguments;
pub(crate) use named_formats::NamedFormat;

use crate::EvaluationError;
use crate::cost::Cost;
use crate::signature::Signature;
use crate::value::Value;

/// A row of a table.
type Row = (&'static str, Cost, Call);
type Call = for<'a> fn(&mut Arguments<'a, '_>) -> Result<Value<'a>, EvaluationError>;

#[derive(Debug)]
pub(crate) struct Function {
    pub(crate) signature: Signature,
    pub(crate) cost: Cost,
    pub(crate) call: Call,
}

const TABLES: [&[Row]; 17] = [
    admission::ADMISSION,
    conversion::CONVERSIONS,
    formatting::FORMATTING,
    lists::LISTS,
    lists::SETS,
    named_formats::FORMATS,
    network::ADDRESSES,
    network::NETWORKS,
    operators::ARITHMETIC,
    operators::COMPARISONS,
    optionals::OPTIONALS,
    quantities::QUANTITIES,
    strings::TEXTS,
    strings::PATTERNS,
    times::TIMES,
    urls::URLS,
    semantic_versions::VERSIONS,
];

static FUNCTIONS: LazyLock<HashMap<&'static str, Vec<Function>>> = LazyLock::new(|| {
    let mut functions: HashMap<_, Vec<_>> = HashMap::new();
    for (text, cost, call) in TABLES.into_iter().flatten() {
        // A test reads all signatures.
        if let Some(signature) = Signature::parse(text) {
            functions.entry(signature.name).or_default().push(Function { signature, cost: *cost, call: *call });
        }
    }
    functions
});

/// The functions of a name: methods, or those that stand alone.
pub(crate) fn named(name: &str, method: bool) -> impl Iterator<Item = &'static Function> {
    let functions = FUNCTIONS.get(name).map_or(&[][..], Vec::as_slice);
    functions.iter().filter(move |function| function.signature.method == method)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_all_signatures() {
        for (text, ..) in TABLES.into_iter().flatten() {
            assert!(Signature::parse(text).is_some(), "{text}");
        }
    }
}

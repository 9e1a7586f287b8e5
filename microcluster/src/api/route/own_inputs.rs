//! Whether a handler honours `?target=` or `Idempotency-Key` itself: by its declaration, or through a `Query`.
//!
//! The daemon rejects a request whose target or key nothing would honour, and has to know that before the handler runs.
//! This crate's extractors are found by name, because a bound on the extractors would exclude those of other crates.

use std::any::type_name;

use crate::state::State;

/// What a handler does with the two inputs. The default is a handler that sees neither.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OwnInputs {
    pub reads_key: bool,
    pub reads_query: bool,
    /// The type name of the handler's last [`Query`](crate::Query) that can reject a request. Only such an extractor
    /// knows its fields.
    pub last_query: Option<&'static str>,
    /// How many of its extractors are a `Query` or a `List`.
    queries: u8,
}

impl OwnInputs {
    /// A service, which receives the whole request.
    pub const ALL: OwnInputs = OwnInputs { reads_key: true, reads_query: true, last_query: None, queries: 0 };

    /// Whether one `Query` is all that reads the query string, so that a parameter which it skips has no effect.
    pub fn has_sole_query(&self) -> bool {
        self.queries == 1 && self.last_query.is_some() && !self.reads_query
    }

    /// `T` is a tuple of axum's marker and the extractors.
    pub fn of<H: axum::handler::Handler<T, State>, T>(_handler: &H) -> OwnInputs {
        let mut inputs = OwnInputs::default();
        arguments(type_name::<T>()).into_iter().skip(1).for_each(|extractor| inputs.add(extractor, false));
        inputs
    }

    /// An extractor that `is_optional` cannot reject the request.
    fn add(&mut self, extractor: &'static str, is_optional: bool) {
        let path = extractor.split('<').next().unwrap_or_default();
        match (path.split("::").next().unwrap_or_default(), path.rsplit("::").next().unwrap_or_default()) {
            ("core", "Result") => arguments(extractor).into_iter().take(1).for_each(|it| self.add(it, true)),
            ("microcluster", name @ ("Query" | "List")) => {
                self.queries += 1;
                if name == "Query" && !is_optional {
                    self.last_query = Some(extractor);
                }
            }
            _ => {}
        }
    }
}

/// The elements of a tuple type, or the arguments of a generic type.
fn arguments(name: &str) -> Vec<&str> {
    let (mut found, mut depth, mut start) = (Vec::new(), 0, 0);
    for (at, mark) in name.match_indices(['(', '<', '[', ')', '>', ']', ',']) {
        let is_closing = matches!(mark, ")" | ">" | "]");
        // The arrow of a function type.
        if is_closing && name[..at].ends_with('-') {
            continue;
        }
        if depth == 1 && (is_closing || mark == ",") {
            found.push(name[start..at].trim());
            start = at + 1;
        } else if depth == 0 {
            start = at + 1;
        }
        depth += i32::from(!is_closing && mark != ",") - i32::from(is_closing);
    }
    found.retain(|argument| !argument.is_empty());
    found
}

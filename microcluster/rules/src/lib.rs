//! Validation rules and filters in the Common Expression Language (CEL), with cost limits.
//!
//! A rule is compiled once and type-checked against its variables, so mistakes surface before it sees any data. It is
//! then evaluated over JSON values, within a cost budget.
//!
//! ```
//! use microcluster_rules::{Budget, Environment, Rule, Type};
//! use serde_json::json;
//!
//! let host = Type::object([("cpus", Type::int()), ("tags", Type::list(Type::string().at_most(20)).at_most(5))]);
//! let environment = Environment::new().with("self", host);
//!
//! let rule = Rule::compile("self.cpus >= 4 && 'ssd' in self.tags", &environment)?;
//! assert!(rule.cost_estimate() < 100);
//!
//! let host = json!({"cpus": 8, "tags": ["ssd", "rack-1"]});
//! assert_eq!(rule.evaluate(&[("self", &host)], &mut Budget::new(1_000)), Ok(json!(true)));
//!
//! let error = Rule::compile("self.cpus == 'many'", &environment).unwrap_err();
//! assert_eq!(error.to_string(), "'==' does not take int and string, at character 11");
//! # Ok::<(), microcluster_rules::CompileError>(())
//! ```
//!
//! The functions and their results match the Kubernetes API server, whose responses are recorded in
//! `tests/rules.jsonl`. Declared sizes ([`Type::at_most`]) bound [`Rule::cost_estimate`], and a [`Budget`] bounds each
//! evaluation.
//!
//! This crate exists because the API server needs both type checks and cost limits.

mod budget;
mod checker;
mod cost;
mod error;
mod evaluate;
pub mod formats;
mod functions;
mod lexer;
mod names;
mod parser;
mod pattern;
mod rule;
mod signature;
mod syntax;
mod types;
mod value;

pub use budget::Budget;
pub use error::{CompileError, EvaluationError};
pub use names::escape;
pub use pattern::{Pattern, PatternError};
pub use rule::{Environment, Rule};
pub use types::Type;

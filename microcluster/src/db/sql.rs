//! Lexical analysis of SQL: tokens, statement boundaries and directives.

mod control;
mod directives;
mod names;
mod no_effect;
mod script;
mod tokens;
mod verb;

pub use control::TransactionControl;
pub(crate) use directives::{Directive, Pragma, UNCHECKED};
pub(crate) use names::{contains, created_tables, implicitly_joined, virtual_table_sources, words};
pub(crate) use no_effect::{unused_setting, unused_temporary};
pub(crate) use script::{Script, expect_one, lacks_statement, prepare_one};
pub(crate) use tokens::{Tokens, begins_with, names_last_write, token_length, tokens};
pub(crate) use verb::Verb;

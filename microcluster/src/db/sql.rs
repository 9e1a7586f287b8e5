//! Lexical analysis of SQL: tokens, statement boundaries and directives.

mod directives;
mod script;
mod tokens;

pub(crate) use directives::Directive;
pub(crate) use script::{Script, expect_one, prepare_one};
pub(crate) use tokens::{Tokens, begins_with, names_last_write, token_length, tokens};

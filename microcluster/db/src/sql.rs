//! Lexical analysis of SQL: verbs, names and directives. The tokenizer and the splitter are in the client crate.

mod anonymous_parameters;
mod control;
mod directives;
mod mistakes;
mod names;
mod no_effect;
mod removal;
mod script;
mod setting;
mod shape;
mod verb;

pub(crate) use anonymous_parameters::compile_anonymous;
pub use control::TransactionControl;
pub use directives::Pragma;
pub(crate) use directives::{Directive, UNCHECKED};
pub use microcluster_client::sql::tokens::identifier;
pub use microcluster_client::sql::tokens::tokens;
pub(crate) use microcluster_client::sql::tokens::{Tokens, begins_with};
pub use mistakes::{MIGRATION_MARKER, check_query};
pub(crate) use mistakes::{may_have_mistake, mistake, targets_read_as_strings};
pub use names::created_tables;
pub(crate) use names::{
    Word, contains, implicitly_joined, listed_tables, names_last_write, used_tables, virtual_table_sources, words,
    written_table,
};
pub(crate) use no_effect::{
    is_bare_vacuum, left_unused, unsupported_setting, unsupported_vacuum, unused_setting, unused_temporary,
};
pub(crate) use removal::{CHILDREN, Removal, after, object_name};
pub(crate) use script::{Script, expect_one, lacks_statement, prepare_one};
pub(crate) use setting::Setting;
pub(crate) use shape::{Shape, listed_rows, without_values};
pub use verb::Verb;

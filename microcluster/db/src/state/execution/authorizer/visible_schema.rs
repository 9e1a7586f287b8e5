//! Hides the tables of the cluster, its modules and its feeds from a restricted client's queries about the schema, so
//! that schema tools do not take them for the application's. This is no access control.
//!
//! The authorizer cannot filter rows. So a query gets common table expressions that shadow SQLite's tables, which works
//! wherever it names them. Writes are never rewritten, because members apply them without the permissions.
//!
//! A view on `sqlite_schema` also shows the hidden definitions, and so does a query that goes through the log with
//! a batch or an idempotency key. A rewritten query cannot use both `*` and the `rowid` of `sqlite_schema`.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use microcluster_client::sql::statements;
use microcluster_client::sql::tokens::unquoted;

use super::catalog::{Catalog, FEED_PREFIX, Object, feed_of, is_reserved};
use super::is_in;
use crate::entry::{Error, Permissions, TableAccess};
use crate::sql::{Pragma, Verb, contains, tokens};

const TABLE_LIST: &str = "pragma_table_list";
/// The tables that list objects, in a column `name`.
const LISTS: [&str; 3] = ["sqlite_master", "sqlite_schema", TABLE_LIST];
/// The pragmas that describe the object in their argument.
const LOOKUPS: &[&str] =
    &["foreign_key_list", "index_info", "index_list", "index_xinfo", "table_info", "table_list", "table_xinfo"];
const ROWID_NAMES: [&str; 3] = ["rowid", "oid", "_rowid_"];
/// `PRAGMA database_list` without the member's path.
const DATABASES: &str = "SELECT 0 AS seq, 'main' AS name, '' AS file;";
/// Each rewritten query lists the hidden names, so a script could otherwise grow a hundredfold.
const GROWTH_BYTES_MAX: usize = 4 << 20;

pub(super) struct VisibleSchema<'a> {
    catalog: &'a Catalog,
    permissions: &'a Permissions,
    /// The hidden names as an SQL list. A script can need it thousands of times.
    hidden_names: OnceCell<String>,
}

/// Whether a text can have a query that [`VisibleSchema::filter`] rewrites.
pub(crate) fn may_query_schema(sql: &str) -> bool {
    contains(sql, "sqlite_") || contains(sql, "pragma")
}

impl<'a> VisibleSchema<'a> {
    pub fn new(catalog: &'a Catalog, permissions: &'a Permissions) -> Self {
        VisibleSchema { catalog, permissions, hidden_names: OnceCell::new() }
    }

    /// Rewrites the queries of a script. `None` if none is about the schema.
    pub fn filter(&self, script: &str) -> Result<Option<String>, Error> {
        let (mut filtered, mut copied) = (String::new(), 0);
        for statement in statements(script).filter(|statement| may_query_schema(statement.text)) {
            let replacement = match Verb::of(statement.text) {
                Verb::Pragma => self.filter_pragma(statement.text),
                Verb::Other => self.filter_query(statement.text),
                _ => None,
            };
            let Some(replacement) = replacement else { continue };
            filtered.extend([&script[copied..statement.offset], &replacement]);
            copied = statement.offset + statement.text.len();
            if filtered.len() > copied + GROWTH_BYTES_MAX {
                let message = "the script has too many queries about the schema; send them in several requests";
                return Err(Error::Refused { message: message.to_owned() });
            }
        }
        Ok((copied > 0).then(|| filtered + &script[copied..]))
    }

    /// Whether the pragma describes a hidden object.
    pub fn hides(&self, pragma: &str, argument: &str) -> bool {
        let mut named = self.catalog.objects.iter().filter(|object| object.name.eq_ignore_ascii_case(argument));
        is_in(LOOKUPS, pragma) && named.any(|object| self.is_hidden(object))
    }

    fn is_hidden(&self, Object { name, table, .. }: &Object) -> bool {
        is_reserved(self.permissions, table)
            || is_reserved(self.permissions, self.catalog.owner(table))
            || feed_of(name).is_some()
            || self.catalog.is_feed(table) && self.permissions.granted_by(table, FEED_PREFIX) == TableAccess::None
    }

    fn filter_pragma(&self, sql: &str) -> Option<String> {
        let Pragma { name, value } = Pragma::parse(sql)?;
        match (name.to_ascii_lowercase().as_str(), value) {
            (name, Some(argument)) => self.hides(name, &argument).then(|| format!("PRAGMA {name}('');")),
            ("database_list", None) => Some(DATABASES.to_owned()),
            ("table_list", None) => {
                let condition = match unquoted(tokens(sql).nth(1)?.1)?.to_ascii_lowercase().as_str() {
                    "table_list" => "",
                    "main" => "AND schema = 'main'",
                    _ => return None,
                };
                Some(format!("{} {condition};", self.visible_rows(TABLE_LIST, "*")))
            }
            _ => None,
        }
    }

    fn filter_query(&self, sql: &str) -> Option<String> {
        let mut start = tokens(sql).map(|(at, token)| (at + token.len(), token.to_ascii_lowercase()));
        let (with, mut copied, separator) = match (start.next()?, start.next()?) {
            ((_, first), (end, second)) if first == "with" && second == "recursive" => (&sql[..end], end, ","),
            ((end, first), _) if first == "with" => (&sql[..end], end, ","),
            ((_, first), _) if first == "select" || first == "values" => ("WITH", 0, ""),
            _ => return None,
        };
        let (mut lists, mut rowids, mut has_wildcard) = (BTreeSet::new(), BTreeSet::new(), false);
        let (mut query, mut rest, mut previous) = (String::new(), tokens(sql), [(0, ""); 2]);
        while let Some((at, token)) = rest.next() {
            let [(schema_at, schema), (_, before)] = previous;
            previous = [previous[1], (at, token)];
            has_wildcard |= token == "*" && is_in(&["select", "distinct", "all", ",", "."], before);
            rowids.extend(ROWID_NAMES.into_iter().find(|name| spells(token, name)));
            let Some(list) = LISTS.into_iter().find(|name| spells(token, name)) else { continue };
            lists.insert(list);
            // A common table expression has no schema and no arguments. The authorizer filters a call with an argument.
            let from = if before == "." && spells(schema, "main") { schema_at } else { at };
            let mut ahead = rest.clone();
            let (qualifier, end) = match (ahead.next(), ahead.next()) {
                (Some((_, "(")), Some((closed_at, ")"))) => (" ", closed_at + 1),
                (Some((_, "(")), _) if before != "." => (" main.", at + token.len()),
                (Some((_, "(")), _) => continue,
                _ if from < at => (" ", at + token.len()),
                _ => continue,
            };
            query.extend([sql.get(copied..from)?, qualifier, token, " "]);
            copied = end;
        }
        // Neither does it have a rowid. A column can stand in for it, unless `*` would return that column.
        let rowids = rowids.into_iter().filter(|_| !has_wildcard);
        let columns = rowids.fold("*".to_owned(), |columns, name| format!("{columns}, rowid AS {name}"));
        let shadow = |list: &str| format!("{list} AS NOT MATERIALIZED ({})", self.visible_rows(list, &columns));
        let shadows: Vec<String> = lists.into_iter().map(shadow).collect();
        (!shadows.is_empty()).then(|| format!("{with} {}{separator} {query}{}", shadows.join(", "), &sql[copied..]))
    }

    fn visible_rows(&self, list: &str, columns: &str) -> String {
        let names = self.hidden_names.get_or_init(|| {
            let hidden = self.catalog.objects.iter().filter(|object| self.is_hidden(object));
            hidden.map(|object| format!("'{}'", object.name.replace('\'', "''"))).collect::<Vec<_>>().join(",")
        });
        format!("SELECT {columns} FROM main.{list} WHERE name COLLATE NOCASE NOT IN ({names})")
    }
}

/// Whether the token is this name, with or without quotes.
fn spells(token: &str, name: &str) -> bool {
    token.len() <= name.len() + 2 && unquoted(token).is_some_and(|word| word.eq_ignore_ascii_case(name))
}

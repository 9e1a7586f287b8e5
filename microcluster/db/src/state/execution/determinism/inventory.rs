//! Finds the functions and modules of a connection that are not on the allow-list: SQLite's other ones, those of the
//! application and of auto-extensions, and those that replace an allowed one.

use std::collections::{BTreeMap, BTreeSet};

use rusqlite::{Connection, Result, ffi};

use super::allow_list::{EXCLUDED_FUNCTIONS, EXCLUDED_MODULES, FUNCTIONS, TABLE_MODULES};
use super::{known_answers, math};

/// The allowed functions that are defined on each connection, by FTS5 or by this crate, with their numbers of
/// arguments. Ours take the place of an auto-extension's. `json_patch` is missing, because ours calls that one.
const REDEFINED: &[(&str, i32)] = &[
    ("highlight", -1),
    ("match", 2),
    ("snippet", -1),
    ("instr", 2),
    ("julianday", 0),
    ("ltrim", 2),
    ("random", 0),
    ("randomblob", 1),
    ("replace", 3),
    ("rtrim", 2),
    ("trim", 2),
    ("unhex", 2),
];

/// A definition, as SQLite lists it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Signature {
    /// In lower case.
    pub name: String,
    pub kind: DeclarationKind,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum DeclarationKind {
    Function { is_built_in: bool, arguments: i32, is_utf8: bool, is_deterministic: bool },
    Collation,
    Module,
}

/// Where an unlisted function or module comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// SQLite has it.
    Sqlite,
    /// The process has registered it. A function is stable if it is registered with `SQLITE_DETERMINISTIC`.
    Process { is_stable: bool },
}

/// What a connection has beyond the allow-list.
#[derive(Debug, Default)]
pub(super) struct Inventory {
    pub functions: BTreeMap<String, Origin>,
    pub modules: BTreeMap<String, Origin>,
    /// The collation of every comparison that names no other one is not SQLite's.
    pub is_binary_replaced: bool,
}

impl Inventory {
    /// Call it before the connection has this crate's functions, and before it compiles other statements.
    pub fn of(connection: &Connection) -> Result<Inventory> {
        let mut inventory = Inventory::default();
        let redefined: BTreeSet<(&str, i32)> = REDEFINED.iter().copied().chain(math::signatures()).collect();
        for Signature { name, kind } in signatures(connection)? {
            match kind {
                DeclarationKind::Function { is_built_in: true, .. } if FUNCTIONS.contains(&&*name) => {}
                DeclarationKind::Function { arguments, is_utf8: true, .. }
                    if redefined.contains(&(&*name, arguments)) => {}
                DeclarationKind::Function { is_built_in, is_deterministic, .. } => {
                    let origin = match inventory.functions.get(&name) {
                        _ if is_built_in || exclusion(&name).is_some() => Origin::Sqlite,
                        // One of its variants is enough to make a name unstable.
                        Some(unstable @ Origin::Process { is_stable: false }) => *unstable,
                        _ => Origin::Process { is_stable: is_deterministic },
                    };
                    inventory.functions.insert(name, origin);
                }
                // A new connection lists `json_each` only if it is not SQLite's.
                DeclarationKind::Module if !TABLE_MODULES.contains(&&*name) => {
                    let is_own = EXCLUDED_MODULES.contains(&&*name);
                    let origin = if is_own { Origin::Sqlite } else { Origin::Process { is_stable: true } };
                    inventory.modules.insert(name, origin);
                }
                // SQL has to name these, so the allow-list needs no help.
                DeclarationKind::Module | DeclarationKind::Collation => {}
            }
        }
        inventory.is_binary_replaced = !known_answers::are_given(connection, "binary")?;
        Ok(inventory)
    }
}

/// Why one of SQLite's functions is not on the allow-list.
pub(super) fn exclusion(name: &str) -> Option<&'static str> {
    EXCLUDED_FUNCTIONS.iter().find(|(_, names)| names.contains(&name)).map(|(reason, _)| *reason)
}

/// All functions, collations and modules of a connection.
pub(super) fn signatures(connection: &Connection) -> Result<Vec<Signature>> {
    let mut all = Vec::new();
    let mut add = |name: String, kind| all.push(Signature { name: name.to_ascii_lowercase(), kind });
    connection.pragma_query(None, "function_list", |row| {
        let (is_built_in, arguments, is_utf8) = (row.get(1)?, row.get(4)?, row.get_ref(3)?.as_str()? == "utf8");
        let is_deterministic = row.get::<_, i32>(5)? & ffi::SQLITE_DETERMINISTIC != 0;
        add(row.get(0)?, DeclarationKind::Function { is_built_in, arguments, is_utf8, is_deterministic });
        Ok(())
    })?;
    connection
        .pragma_query(None, "collation_list", |row| row.get(1).map(|name| add(name, DeclarationKind::Collation)))?;
    connection.pragma_query(None, "module_list", |row| row.get(0).map(|name| add(name, DeclarationKind::Module)))?;
    Ok(all)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::allow_list::COLLATIONS;
    use super::*;

    /// After an update of SQLite, add a new name to the allow-list or to the excluded ones.
    #[test]
    fn everything_in_sqlite_is_allowed_or_excluded() {
        let is_known = |Signature { name, kind }: &Signature| match kind {
            DeclarationKind::Function { .. } => FUNCTIONS.contains(&&**name) != exclusion(name).is_some(),
            DeclarationKind::Collation => COLLATIONS.contains(&&**name),
            DeclarationKind::Module => TABLE_MODULES.contains(&&**name) != EXCLUDED_MODULES.contains(&&**name),
        };
        let connection = Connection::open_in_memory().unwrap();
        let unknown: Vec<_> = signatures(&connection).unwrap().into_iter().filter(|found| !is_known(found)).collect();
        assert_eq!(unknown, []);
        let Inventory { functions, modules, is_binary_replaced } = Inventory::of(&connection).unwrap();
        assert!(functions.values().chain(modules.values()).all(|origin| *origin == Origin::Sqlite), "{functions:?}");
        assert!(!is_binary_replaced);
    }

    #[test]
    fn the_redefined_functions_are_those_of_a_write_connection() {
        let connection = Connection::open_in_memory().unwrap();
        super::super::install(&connection, &Arc::default(), &Arc::default()).unwrap();
        math::install(&connection).unwrap();
        let defined = signatures(&connection).unwrap().into_iter().filter_map(|Signature { name, kind }| match kind {
            DeclarationKind::Function { is_built_in: false, arguments, .. } if exclusion(&name).is_none() => {
                Some((name, arguments))
            }
            _ => None,
        });
        let defined: BTreeSet<_> = defined.collect();
        let listed = REDEFINED.iter().copied().chain(math::signatures()).chain([("json_patch", 2), ("jsonb_patch", 2)]);
        assert_eq!(defined, listed.map(|(name, arguments)| (name.to_owned(), arguments)).collect());
        assert!(defined.iter().all(|(name, _)| FUNCTIONS.contains(&&**name)));
    }
}

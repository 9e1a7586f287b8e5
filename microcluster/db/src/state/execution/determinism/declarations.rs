//! What one member declares for writes, and what it lacks compared with another.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use parking_lot::Mutex;
use rusqlite::types::Type;
use rusqlite::{Connection, Error, Result};

use super::inventory::{self, DeclarationKind, Signature};
use super::registrations::{declared_names, install_declared, registration_count};

/// SQLite's number of arguments for a function that accepts any number.
const VARIADIC: i32 = -1;

/// The numbers of arguments of each function, by name.
pub type Arities = BTreeMap<String, BTreeSet<i32>>;

/// The functions, collations, modules and tokenizers that a member declares.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Declarations {
    /// In lower case.
    pub names: BTreeSet<String>,
    /// A name without an entry is not a function, or its numbers are unknown. It matches any number.
    pub arities: Arities,
}

/// A declared name, or one of its overloads.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Declaration {
    /// In lower case.
    pub name: String,
    /// The number of arguments of the overload, or -1 if it accepts any. `None` stands for every use of the name.
    pub arguments: Option<i32>,
}

impl Declarations {
    /// The declarations of this process.
    ///
    /// # Errors
    /// The error of a registration or an auto-extension on an empty database.
    pub fn of_process() -> Result<Declarations> {
        /// The last result, and the number of registrations at that time.
        static CACHED: Mutex<Option<(usize, Declarations)>> = Mutex::new(None);
        let (names, count) = (declared_names(), registration_count());
        if names.is_empty() {
            return Ok(Declarations::default());
        }
        if let Some((_, cached)) = CACHED.lock().as_ref().filter(|(at, cached)| *at == count && cached.names == names) {
            return Ok(cached.clone());
        }
        // Only a connection knows the functions of auto-extensions.
        let connection = Connection::open_in_memory()?;
        install_declared(&connection)?;
        let mut arities = Arities::new();
        for Signature { name, kind } in inventory::signatures(&connection)? {
            if let DeclarationKind::Function { is_built_in: false, arguments, .. } = kind
                && names.contains(&name)
            {
                arities.entry(name).or_default().insert(arguments);
            }
        }
        let declarations = Declarations { names, arities };
        *CACHED.lock() = Some((count, declarations.clone()));
        Ok(declarations)
    }

    /// Parses the JSON in the columns `declarations` and `arities` of a member's row. `None` if it has no list.
    ///
    /// # Errors
    /// Fails if a column has other text.
    pub fn of_row(row: &rusqlite::Row<'_>) -> Result<Option<Declarations>> {
        let Some(names) = json_column(row, "declarations")? else { return Ok(None) };
        Ok(Some(Declarations { names, arities: json_column(row, "arities")?.unwrap_or_default() }))
    }

    /// What `other` declares, and a member with these declarations cannot run.
    #[must_use]
    pub fn lacks(&self, other: &Declarations) -> Vec<Declaration> {
        let mut lacking = Vec::new();
        for name in &other.names {
            let declaration = |arguments| Declaration { name: name.clone(), arguments };
            if self.names.contains(name) {
                let numbers = other.arities.get(name).into_iter().flatten();
                lacking.extend(numbers.filter(|it| !self.accepts(name, **it)).map(|it| declaration(Some(*it))));
            } else {
                lacking.push(declaration(None));
            }
        }
        lacking
    }

    /// Whether a member with these declarations can run `declaration`.
    #[must_use]
    pub fn has(&self, Declaration { name, arguments }: &Declaration) -> bool {
        self.names.contains(name) && arguments.is_none_or(|arguments| self.accepts(name, arguments))
    }

    /// Whether a call of the declared function `name` may have this many arguments.
    pub(super) fn accepts(&self, name: &str, arguments: i32) -> bool {
        self.arities.get(name).is_none_or(|numbers| numbers.contains(&arguments) || numbers.contains(&VARIADIC))
    }
}

impl fmt::Display for Declaration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&microcluster_client::DeclarationDifference::new(self.name.clone(), self.arguments).subject())
    }
}

/// A column that is missing until the cluster has the level that adds it.
fn json_column<T: serde::de::DeserializeOwned>(row: &rusqlite::Row<'_>, name: &str) -> Result<Option<T>> {
    let Ok(index) = row.as_ref().column_index(name) else { return Ok(None) };
    let parsed = row.get_ref(index)?.as_str_or_null()?.map(serde_json::from_str).transpose();
    parsed.map_err(|error| Error::FromSqlConversionFailure(index, Type::Text, error.into()))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// `f/1 f/2 g` declares two overloads of `f`, and `g` with unknown numbers.
    pub fn declarations(list: &str) -> Declarations {
        let mut declarations = Declarations::default();
        for entry in list.split_whitespace() {
            let (name, number) = entry.split_once('/').map_or((entry, None), |(name, number)| (name, Some(number)));
            declarations.names.insert(name.to_owned());
            if let Some(number) = number {
                declarations.arities.entry(name.to_owned()).or_default().insert(number.parse().unwrap());
            }
        }
        declarations
    }

    #[test]
    fn an_unknown_number_of_arguments_matches_any() {
        for (own, other, expected) in [
            ("f/1", "f/1", ""),
            ("f/1", "f/1 f/2 g/1", "f with 2 arguments, g"),
            ("f/2", "f/1", "f with 1 argument"),
            ("f", "f/1 f/2", ""),
            ("f/1", "f", ""),
            ("f/-1", "f/3", ""),
            ("f/3", "f/-1", "f with any number of arguments"),
        ] {
            let lacking: Vec<_> =
                declarations(own).lacks(&declarations(other)).iter().map(ToString::to_string).collect();
            assert_eq!(lacking.join(", "), expected, "{own} against {other}");
        }
    }
}

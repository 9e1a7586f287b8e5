//! Finds the tables behind a name. Writes are reported for tables, but applications also watch and read views.

use std::collections::{BTreeSet, HashMap};

use rusqlite::Connection;

use crate::sql::{used_tables, virtual_table_sources, words};
use crate::state::execution::authorizer::SHADOW_TABLES;

/// For each table and view, the names whose writes can change its rows. All are in lower case.
#[derive(Debug)]
pub(crate) struct TableSources(HashMap<String, Vec<String>>);

impl TableSources {
    pub fn load(connection: &Connection) -> rusqlite::Result<TableSources> {
        let sql = "SELECT name, type = 'view', CASE WHEN rootpage = 0 THEN sql END FROM sqlite_schema
            WHERE type IN ('table', 'view')";
        let (mut all, mut shadows) = (HashMap::new(), Vec::new());
        let mut select = connection.prepare(sql)?;
        let mut rows = select.query([])?;
        while let Some(row) = rows.next()? {
            let text = |index| row.get_ref(index).map(|value| String::from_utf8_lossy(value.as_bytes().unwrap_or(&[])));
            let (name, definition) = (text(0)?.to_lowercase(), words(&text(2)?));
            let sources = match row.get(1)? {
                true => used_tables(&definition),
                false if definition.is_empty() => Vec::new(),
                false => {
                    shadows.extend(SHADOW_TABLES.map(|(suffix, _)| (format!("{name}{suffix}"), name.clone())));
                    virtual_table_sources(&definition).unwrap_or_default()
                }
            };
            all.insert(name, sources.into_iter().map(str::to_lowercase).collect::<Vec<_>>());
        }
        // A full-text table writes its shadow tables with cached statements of its own, or only at the commit.
        for (shadow, owner) in shadows {
            all.entry(shadow).and_modify(|sources| sources.push(owner));
        }
        Ok(TableSources(all))
    }

    pub fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// The names, with all that are behind them.
    pub fn resolve(&self, names: &[String]) -> Vec<String> {
        let (mut pending, mut found): (Vec<&String>, _) = (names.iter().collect(), BTreeSet::new());
        while let Some(name) = pending.pop() {
            if found.insert(name) {
                pending.extend(self.0.get(name).into_iter().flatten());
            }
        }
        found.into_iter().cloned().collect()
    }
}

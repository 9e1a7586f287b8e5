//! A restore keeps the cluster's tables with their triggers. A migration that has created such a trigger runs again
//! after the restore of an older file, and must not find it.

use std::collections::BTreeSet;

use microcluster_client::sql::statements;

use super::SchemaUpdate;
use super::time_zones::defined;
use crate::sql::{Removal, begins_with, identifier};
use crate::state::execution::authorizer::is_cluster_table;
use crate::support::internal_handle::AsInternal;

/// The step that drops the triggers which these migrations create on the cluster's tables, unless they drop them first.
pub(super) fn removal(migrations: &[SchemaUpdate]) -> Option<SchemaUpdate> {
    let (mut seen, mut drops) = (BTreeSet::new(), String::new());
    for statement in migrations.iter().filter_map(|migration| migration.internal().text()).flat_map(statements) {
        if let Some(Removal::Trigger(name)) = Removal::of(statement.text) {
            seen.insert(name.to_ascii_lowercase());
        } else if begins_with(statement.text, &["CREATE", "TRIGGER"])
            && let Some((table, Some(name))) = defined(statement.text)
            && seen.insert(name.to_ascii_lowercase())
            && is_cluster_table(&table)
        {
            drops.push_str(&format!("DROP TRIGGER IF EXISTS {};", identifier(&name)));
        }
    }
    (!drops.is_empty()).then(|| SchemaUpdate::sql(drops))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_trigger_that_would_collide_is_dropped() {
        let create = |name, table| format!("CREATE TRIGGER {name} AFTER DELETE ON {table} BEGIN SELECT 1; END;");
        let migrations = [
            create("own", "disks") + &create("kept", "core_cluster_members"),
            format!("DROP TRIGGER Replaced; DROP TRIGGER kept; {}", create("replaced", "core_cluster_members")),
        ];
        let step = removal(&migrations.map(SchemaUpdate::sql)).unwrap();
        assert_eq!(step.internal().text(), Some("DROP TRIGGER IF EXISTS \"kept\";"));
    }
}

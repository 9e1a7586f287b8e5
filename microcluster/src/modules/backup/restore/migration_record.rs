//! A backup brings its migration record, which must fit the migrations of this release.

use super::RestoreError;
use crate::db::{Consistency, Level, Statement};
use crate::membership::tables::migrations::{Comparison, Conflict, MigrationRecord};
use crate::node::Node;

/// Checks the record of a file whose tables are at `level`. Returns the statements that install it, and the warnings
/// about edited migrations. `accepted_changes` are the IDs of the edits that the operator has confirmed.
pub(super) async fn take_over(
    node: &Node,
    mut record: MigrationRecord,
    level: &Level,
    accepted_changes: &[String],
) -> Result<(Vec<Statement>, Vec<String>), RestoreError> {
    let lists = &node.upgrades.migration_lists;
    record.learn_from(&node.system_db.read(Consistency::Local, MigrationRecord::read).await?, lists);
    let unknown = record.accept_edits(lists, level, accepted_changes);
    let Comparison { conflicts, mut warnings } = Comparison::new(lists, &record, level);
    if let Some(conflict) = conflicts.first() {
        let acceptance = record.edits_to_accept(lists, level).map(|ids| acceptance(&ids)).unwrap_or_default();
        return Err(RestoreError::Record { conflict: conflict.to_string(), way_out: acceptance + &way_out(conflict) });
    }
    warnings.extend(unknown.iter().map(|id| format!("the accepted change {id:?} matches no migration of this file")));
    Ok((record.installation(lists, level).into_iter().map(Statement::new).collect(), warnings))
}

fn acceptance(ids: &[String]) -> String {
    format!(
        "If this release has only edited those migrations, repeat the command with `--accept-change {}`; their new \
         texts then do not run. Any other change needs more work. ",
        ids.join(",")
    )
}

fn way_out(conflict: &Conflict) -> String {
    let through_a_dump = "Restore it into a new cluster with the release that made it. To bring its rows here, run the \
                          migrations that it lacks there, and restore the output of `microctl sql .dump` with \
                          --schema-version";
    match conflict {
        Conflict::Moved { .. } => through_a_dump.to_owned(),
        Conflict::Shortened { .. } | Conflict::Edited { .. } => {
            format!("{through_a_dump}. Or correct this release. {}", conflict.remedy())
        }
        Conflict::PartlySquashed { last, .. } => format!(
            "Restore it into a new cluster whose release has the separate migrations up to {last}, and restore a \
             backup of that cluster here"
        ),
    }
}

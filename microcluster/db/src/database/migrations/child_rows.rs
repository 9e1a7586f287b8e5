//! What happens to the rows that refer to a table which a migration rebuilds.

use microcluster_client::sql::statements;

use super::{SchemaUpdate, Update};
use crate::sql::{Pragma, Setting, contains};
use crate::state::rebuild_marker;
use crate::support::internal_handle::AsInternal;

/// What a migration's `DROP TABLE` does to the rows whose foreign keys have an `ON DELETE` action. See
/// [`SchemaUpdate::child_rows`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ChildRows {
    /// The migration fails if the drop would delete or change such rows, unless it drops their table next.
    #[default]
    Protect,
    /// The migration runs with foreign keys off, even if its script turns them on. The upgrade fails if it leaves a new
    /// violation.
    Keep,
    /// The drop deletes or changes the rows.
    Cascade,
}

/// Surrounds each migration with the statements that enforce its [`ChildRows`]. Only migrations have names.
pub(super) fn enforce(steps: Vec<SchemaUpdate>) -> Vec<SchemaUpdate> {
    // The marker also starts the check of the double-quoted words in copies.
    let is_checked = |text: &str| contains(text, "DROP") || text.contains('"');
    let needs_markers = steps.iter().any(|step| step.internal().text().is_none_or(is_checked));
    let mut all = Vec::new();
    for mut step in steps {
        if needs_markers && let Some(name) = step.name.as_deref() {
            all.push(rebuild_marker((step.child_rows != ChildRows::Cascade).then_some(name)).into());
        }
        if step.child_rows != ChildRows::Keep {
            all.push(step);
            continue;
        }
        if let Some(text) = step.internal().text() {
            step.update = Update::Sql(without_enabling_keys(text).into());
        }
        all.extend(["PRAGMA foreign_keys = OFF".into(), step, "PRAGMA foreign_keys = ON".into()]);
    }
    all
}

/// SQLite ignores that pragma within the transaction of a migration tool. The lines stay the same.
fn without_enabling_keys(script: &str) -> String {
    let enables =
        |pragma: Pragma| Setting::named(&pragma.name).zip(pragma.is_on()) == Some((Setting::ForeignKeys, true));
    let (mut kept, mut copied) = (String::new(), 0);
    for statement in statements(script).filter(|statement| Pragma::parse(statement.text).is_some_and(enables)) {
        kept.push_str(&script[copied..statement.offset]);
        kept.extend(statement.text.matches('\n'));
        copied = statement.offset + statement.text.len();
    }
    kept + &script[copied..]
}

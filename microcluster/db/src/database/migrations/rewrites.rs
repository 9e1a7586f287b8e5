//! How an application declares that it has edited or squashed released migrations.

use super::SchemaUpdate;
use crate::support::internal_handle::Internal;

/// The most migrations that one may squash. A larger count is a mistake, such as the timestamp of a migration's file.
const SQUASHED_MAX: u64 = 100_000;

impl SchemaUpdate {
    /// Declares that this migration replaces `count` released ones. It takes all their numbers, so the schema version
    /// and the numbers of later migrations stay the same.
    ///
    /// It runs on tables that have none of those migrations, and must have the same result. A cluster or a backup that
    /// has only some of them is rejected.
    ///
    /// ```
    /// # mod microcluster { pub use microcluster_db as db; }
    /// use microcluster::db::SchemaUpdate;
    ///
    /// let updates = [
    ///     SchemaUpdate::sql("CREATE TABLE hosts (name TEXT, rack TEXT, zone TEXT)").squashes(3),
    ///     // Migration 4.
    ///     SchemaUpdate::sql("CREATE INDEX hosts_by_zone ON hosts (zone)"),
    /// ];
    /// ```
    ///
    /// Upgrade such a cluster or backup first with a release that still has the separate migrations. If a cluster has
    /// seen several texts for one of them, `microctl status` warns until this migration accepts that change too.
    ///
    /// # Panics
    /// If `count` is 0 or above 100,000, or if a driver such as sqlx records this migration in its own table.
    #[must_use]
    #[track_caller]
    #[doc(alias = "baseline")]
    pub fn squashes(self, count: u64) -> Self {
        assert!(
            (1..=SQUASHED_MAX).contains(&count),
            "SchemaUpdate::squashes({count}): pass how many migrations this one replaces, from 1 to {SQUASHED_MAX}"
        );
        assert!(self.entry.is_none(), "SchemaUpdate::squashes: a driver records this migration; keep its list whole");
        SchemaUpdate { span: count, ..self }
    }

    /// Accepts that a cluster has run another text in place of this migration. Without that, the cluster rejects a
    /// release that changes more than the comments of an applied migration. This migration still does not run there.
    ///
    /// Copy `id` from the error or warning. It depends only on the two texts, so it is valid for every cluster with
    /// that difference, and not for a later edit. Call this once for each text that your clusters have run.
    ///
    /// If the last two applied migrations both have new texts, the release is rejected as a shortened list that has
    /// grown again, until you accept both changes. A change of indentation is not reported. If one release both edits
    /// and moves a migration, the cluster reports only the edit.
    ///
    /// If a record is older than 0.2.0, and no release since has had its text, the cluster cannot tell comments from
    /// code. It then recognises only an added header comment, and comments in a script that had none. A function that
    /// such a record has without a name can get one.
    ///
    /// Restored tables without a record, such as those of an SQL script, adopt the release's list unchecked. To load a
    /// backup whose migrations have moved, restore it into a new cluster with the release that made it, and run the
    /// migrations that it lacks there by hand. Then pipe that cluster's `microctl sql .dump` into `microctl restore -
    /// --schema-version N`.
    #[must_use]
    pub fn accept_change(mut self, id: impl Into<String>) -> Self {
        self.accepted_changes.push(id.into());
        self
    }
}

/// What the daemon knows of those declarations.
impl Internal<SchemaUpdate> {
    /// Inserts placeholders before each migration that squashes others, so that a migration's position is its number.
    pub fn numbered(list: Vec<SchemaUpdate>) -> Vec<SchemaUpdate> {
        let placeholder = |_| SchemaUpdate { span: 0, ..SchemaUpdate::sql("") };
        list.into_iter().flat_map(|update| (1..update.span).map(placeholder).chain([update])).collect()
    }

    /// Whether this entry only holds a number for a later migration that squashes it.
    pub fn is_placeholder(&self) -> bool {
        self.span == 0
    }

    /// How many numbers this migration takes.
    pub fn span(&self) -> u64 {
        self.span
    }

    /// The IDs from [`SchemaUpdate::accept_change`].
    pub fn accepted_changes(&self) -> &[String] {
        &self.accepted_changes
    }
}

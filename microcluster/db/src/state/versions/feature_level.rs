//! The feature level of a member or of the cluster: version numbers that increase with releases.

use std::fmt;

use rusqlite::Connection;
use serde::{Deserialize, Serialize};

use super::module_versions::ModuleVersions;

/// Reads the rows for [`Level::from_rows`].
pub(crate) const SELECT: &str = "SELECT kind, version FROM core_schema";

/// The level of a member or of the cluster: the lengths of the append-only lists, and the version of SQLite.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Level {
    /// Updates of the daemon's own tables.
    pub internal: u64,
    /// The application's schema updates.
    pub external: u64,
    /// API extensions.
    pub extensions: u64,
    /// The version of SQLite by which statements are applied, as SQLite numbers it.
    pub sqlite: u64,
    /// The schema updates of the application's modules.
    pub modules: ModuleVersions,
}

impl Default for Level {
    fn default() -> Self {
        Level {
            internal: 0,
            external: 0,
            extensions: 0,
            sqlite: Level::FIRST_SQLITE,
            modules: ModuleVersions::default(),
        }
    }
}

/// The values of [`Level::internal`] that enable a feature. The features of one release share a value.
impl Level {
    /// The version floor: the level of the previous release, and the lowest at which this version serves. A cluster
    /// below it is converted first, and its routes and tasks wait for that. So the features up to the floor need a
    /// check only in code that replays old entries, reads old backups, or runs before the conversion.
    pub const FLOOR: u64 = 25;

    // These decide what a log entry does, so they stay for as long as old logs and buckets are replayed.

    /// Statements behave as in `sqlite3`.
    pub const SQLITE_COMPATIBILITY: u64 = 4;
    /// The work of a request is limited, also within an SQL function.
    pub const WORK_LIMITS: u64 = 11;
    /// Writes may use savepoints, temporary tables and more pragmas.
    pub const SAVEPOINTS: u64 = 17;
    /// A write carries a secret key for its random values, and the other rules of
    /// [`Rules::SecureRandom`](crate::state::Rules::SecureRandom) apply.
    pub const SECURE_RANDOM: u64 = 19;
    /// A repetition of a keyed write renews its key.
    pub const RENEWED_KEYS: u64 = 24;

    // These stay for the records in old backups.

    /// The migration record says which of its texts have run.
    pub const MIGRATION_RUNS: u64 = 22;
    /// The migration record has checksums of the texts without their comments.
    pub const MIGRATION_CODES: u64 = 25;

    /// All that 0.3.0 sends, logs or stores, and that 0.2.0 cannot handle.
    pub const EXACT_GUARDS: u64 = 26;
}

#[allow(missing_docs)]
impl Level {
    /// The version of SQLite in the first release, and of all members and clusters that name no version.
    pub const FIRST_SQLITE: u64 = 3_054_001;

    /// Whether `other` has a higher version of anything.
    pub fn is_behind(&self, other: &Level) -> bool {
        self.internal < other.internal
            || self.external < other.external
            || self.extensions < other.extensions
            || self.sqlite < other.sqlite
            || !self.modules.lacks(&other.modules).is_empty()
    }

    /// Whether a member with this level keeps `cluster` from reaching `target`. Unlike [`Level::is_behind`], this is
    /// also true of a member that runs without a module which the upgrade adds or migrates.
    pub fn delays(&self, target: &Level, cluster: &Level) -> bool {
        Level { modules: self.modules.within(&cluster.modules), ..self.clone() }.is_behind(target)
    }

    /// Whether neither of the two is behind the other.
    pub fn is_same(&self, other: &Level) -> bool {
        !self.is_behind(other) && !other.is_behind(self)
    }

    /// The lower version of each part.
    pub fn lowest(&self, other: &Level) -> Level {
        Level { modules: self.modules.lowest(&other.modules), ..self.each(other, u64::min) }
    }

    /// The higher version of each part.
    pub fn highest(&self, other: &Level) -> Level {
        Level { modules: self.modules.highest(&other.modules), ..self.each(other, u64::max) }
    }

    /// How many schema updates the application and its modules have. With each release that adds one, the number grows.
    pub fn updates(&self) -> u64 {
        self.external + self.modules.versions().map(|(_, version)| version).sum::<u64>()
    }

    fn each(&self, other: &Level, choose: fn(u64, u64) -> u64) -> Level {
        Level {
            internal: choose(self.internal, other.internal),
            external: choose(self.external, other.external),
            extensions: choose(self.extensions, other.extensions),
            sqlite: choose(self.sqlite, other.sqlite),
            modules: ModuleVersions::default(),
        }
    }

    /// The rows of `core_schema`, except those of the modules.
    pub fn kinds(&self) -> [(&'static str, u64); 4] {
        let Level { internal, external, extensions, sqlite, .. } = *self;
        [("internal", internal), ("external", external), ("extensions", extensions), ("sqlite", sqlite)]
    }

    /// The rows of `core_schema`, with those of the modules.
    pub fn all_kinds(&self) -> impl Iterator<Item = (String, u64)> {
        let modules = self.modules.versions().map(|(module, version)| (ModuleVersions::kind(module), version));
        self.kinds().into_iter().map(|(kind, version)| (kind.to_owned(), version)).chain(modules)
    }

    pub fn from_rows(rows: impl IntoIterator<Item = (String, u64)>) -> Level {
        let mut level = Level::default();
        for (kind, version) in rows {
            match kind.as_str() {
                "internal" => level.internal = version,
                "external" => level.external = version,
                "extensions" => level.extensions = version,
                "sqlite" => level.sqlite = version,
                module => level.modules.add_row(module, version),
            }
        }
        level
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Level { internal, external, extensions, sqlite, modules } = self;
        let (major, minor, patch) = (sqlite / 1_000_000, sqlite / 1_000 % 1_000, sqlite % 1_000);
        write!(
            f,
            "internal schema {internal}, schema {external}, {extensions} API extensions, SQLite {major}.{minor}.{patch}{modules}"
        )
    }
}

/// The level of the cluster; the default if this replica does not have it yet.
pub fn level(db: &Connection) -> rusqlite::Result<Level> {
    let exists = "SELECT count(*) FROM sqlite_schema WHERE name = 'core_schema'";
    if db.query_row(exists, [], |row| row.get::<_, i64>(0))? == 0 {
        return Ok(Level::default());
    }
    let mut statement = db.prepare_cached(SELECT)?;
    let rows = statement.query_map([], from_row)?.collect::<rusqlite::Result<Vec<_>>>()?;
    Ok(Level::from_rows(rows))
}

pub(crate) fn from_row(row: &rusqlite::Row<'_>) -> rusqlite::Result<(String, u64)> {
    Ok((row.get(0)?, row.get::<_, i64>(1)?.cast_unsigned()))
}

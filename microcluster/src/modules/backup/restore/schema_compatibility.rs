//! Finds the schema version of a file to restore, and rejects one that is newer than the cluster's. A foreign file then
//! gets the application's definitions of that version.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use rusqlite::{Connection, OpenFlags};

use super::{RestoreError, Versioning, prepare};
use crate::db::{
    ApplicationFileError, AsInternal, Consistency, Definition, DumpOrigin, Level, ModuleSchemas, ModuleVersions,
    SchemaUpdate, adopt_definitions, level,
};
use crate::membership::tables::empty_schema::schema_alone;
use crate::modules::backup::schema_inference::{Definitions, Objects, Versions, named_tables};
use crate::modules::feeds::Feeds;
use crate::node::Node;
use crate::tasks::blocking;

/// The rows of `core_schema` for the tables in the file, and whether the cluster has to migrate these tables.
pub(super) fn schema_versions(level: Level, cluster: Level) -> Result<(Vec<(String, u64)>, bool), RestoreError> {
    let mut lacking = cluster.modules.lacks(&level.modules);
    lacking.retain(|module| cluster.modules.version(module) == 0);
    if !lacking.is_empty() {
        return Err(RestoreError::Module { modules: lacking.join(" and ") });
    }
    if cluster.is_behind(&level) {
        return Err(RestoreError::TooNew { found: level, cluster });
    }
    let is_of_application = |kind: &str| kind == "external" || ModuleVersions::is_kind(kind);
    Ok((level.all_kinds().filter(|(kind, _)| is_of_application(kind)).collect(), !cluster.is_same(&level)))
}

/// Rejects a stated version that contradicts the one in a cluster's file.
pub(super) fn check_recorded_version(file: &Path, stated: u64) -> Result<(), String> {
    // The preparation has the better error message for a file that cannot be read.
    match Connection::open(file).and_then(|file| level(&file)) {
        Ok(recorded) if recorded.internal > 0 && recorded.external != stated => Err(format!(
            "the file comes from a cluster and has schema version {}; omit --schema-version",
            recorded.external
        )),
        _ => Ok(()),
    }
}

/// Tables that come without the cluster's own, and what they are compared with.
struct ForeignTables {
    file: PathBuf,
    /// The versions that a dump has recorded.
    recorded: Option<Level>,
    cluster: Level,
    migrations: Vec<SchemaUpdate>,
    module_migrations: ModuleSchemas,
    /// The tables of the feeds.
    feeds: Vec<String>,
}

/// Finds the level of tables that come without the cluster's own, and gives a foreign file the application's
/// definitions. The level omits the modules whose tables are missing, so that the cluster applies their migrations. If
/// the file has changed, this also returns the warnings that now apply to it.
pub(super) async fn adopt_tables(
    node: &Node,
    feeds: &Feeds,
    file: PathBuf,
    cluster: Level,
    dump: Option<&DumpOrigin>,
    Versioning { stated_version, version, accepts_definitions, .. }: Versioning,
) -> Result<(Level, Option<Vec<String>>), RestoreError> {
    let tables = ForeignTables {
        file,
        recorded: dump.map(DumpOrigin::level),
        cluster,
        migrations: node.upgrades.external_schema.clone(),
        module_migrations: node.upgrades.module_schemas.clone(),
        feeds: feeds.tables(),
    };
    // A cluster without migrations says nothing about its tables, which any tool may have created.
    let recorded = tables.recorded.as_ref().map(|level| level.external).filter(|version| *version > 0);
    let is_import = node.upgrades.awaits_import();
    let definitions = match accepts_definitions {
        true => Definitions::Accepted,
        false if recorded.is_some() || is_import => Definitions::Original,
        false => Definitions::Migrated,
    };
    let present = match definitions {
        Definitions::Migrated => {
            Some(node.system_db.read(Consistency::Local, |db| Ok((level(db)?, Definition::all(db)?))).await?)
        }
        Definitions::Accepted | Definitions::Original => None,
    };
    let db = node.system_db.clone();
    let adopt = move || -> Result<_, RestoreError> {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY;
        let file = Connection::open_with_flags(&tables.file, flags).map_err(ApplicationFileError::from)?;
        let objects = Objects::of(&file).map_err(ApplicationFileError::from)?;
        let stated = match (stated_version.or(recorded), version) {
            (None, Some(version)) => version.read(&file),
            (stated, _) => Ok(stated),
        };
        let stated = stated.map_err(|e| RestoreError::Schema(format!("cannot read the file's schema version: {e}")))?;
        drop(file);
        let versions = Versions::of(&tables.migrations, &tables.feeds);
        let external = match stated {
            Some(version) => versions.check(&objects, version, definitions).map_err(|reason| {
                if is_import || versions.check(&objects, version, Definitions::Accepted).is_err() {
                    return reason;
                }
                format!("{reason}; correct the file or its version, or add --accept-definitions")
            }),
            None => versions.infer(&objects, tables.cluster.external, definitions),
        };
        let external = external.map_err(RestoreError::Schema)?;
        let modules = tables.modules(&objects).map_err(RestoreError::Schema)?;
        let found = Level { external, modules, ..tables.cluster.clone() };
        let Some((present_level, present)) = present else { return Ok((found, None)) };
        let _step = db.internal().steps().start("copying the rows of a restore file", 0);
        let wanted = tables.definitions(&found, &present_level, present)?;
        if !adopt_definitions(&tables.file, &wanted, &versions.others())? {
            return Ok((found, None));
        }
        let (prepared, _) = prepare(&tables.file, false, &mut |_| Ok(()))?;
        Ok((found, Some(prepared.warnings)))
    };
    let db = node.system_db.clone();
    blocking("schema version", move || db.internal().prepare_file(adopt)).await??
}

impl ForeignTables {
    /// The versions of the modules whose tables the file has. Unless a dump has recorded them, they are the cluster's.
    fn modules(&self, file: &Objects) -> Result<ModuleVersions, String> {
        // Nothing is known about the tables of a module that this daemon lacks.
        let unknown =
            self.cluster.modules.versions().filter(|(module, _)| !self.module_migrations.contains_key(*module));
        let mut modules: BTreeMap<_, _> = unknown.map(|(module, version)| (module.to_owned(), Some(version))).collect();
        for (module, updates) in &self.module_migrations {
            let version = self.recorded.as_ref().unwrap_or(&self.cluster).modules.version(module);
            // The dump of a user lacks the tables that only admins may read.
            let has_tables =
                || if self.recorded.is_some() { Ok(file.has_any_table(updates)) } else { file.has_module(updates) };
            if version > 0 && has_tables()? {
                modules.insert(module.clone(), Some(version));
            }
        }
        Ok(modules.into())
    }

    /// The definitions at the file's level. Where the migrations cannot run on their own, as after a Rust function,
    /// those of the cluster are used, if it has the same version.
    fn definitions(
        &self,
        file: &Level,
        present_level: &Level,
        present: Vec<Definition>,
    ) -> Result<Vec<Definition>, RestoreError> {
        let (mut of_modules, mut of_equal_modules) = (BTreeSet::new(), BTreeSet::new());
        for (module, updates) in &self.module_migrations {
            of_modules.extend(named_tables(updates));
            if file.modules.version(module) == present_level.modules.version(module) {
                of_equal_modules.extend(named_tables(updates));
            }
        }
        let (mut modules, application): (Vec<_>, Vec<_>) =
            present.into_iter().partition(|definition| of_modules.contains(&definition.table));
        modules.retain(|definition| of_equal_modules.contains(&definition.table));
        let migrations = usize::try_from(file.external).ok().and_then(|count| self.migrations.get(..count));
        let mut wanted = match migrations.and_then(schema_alone) {
            Some(schema) => Definition::all(&schema).map_err(ApplicationFileError::from)?,
            None if file.external == present_level.external => application,
            None => {
                return Err(RestoreError::Schema(format!(
                    "the definitions of schema version {} are unknown, because only a cluster can run one of its \
                     migrations, and this one has version {}; if the file has the application's definitions, add \
                     --accept-definitions",
                    file.external, present_level.external
                )));
            }
        };
        wanted.retain(|definition| !self.feeds.contains(&definition.table) && !of_modules.contains(&definition.table));
        wanted.append(&mut modules);
        Ok(wanted)
    }
}

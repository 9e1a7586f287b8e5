//! Finds the schema version of a file to restore, and rejects one that is newer than the cluster's.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use rusqlite::{Connection, OpenFlags};

use super::{RestoreError, Versioning};
use crate::db::{ApplicationFileError, Level, ModuleVersions, level, without_depth_limit};
use crate::modules::backup::schema_inference::{Objects, Versions};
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

/// The level of tables that do not come from a cluster, with warnings about it. It omits the modules whose tables are
/// missing, so that the cluster applies their migrations.
pub(super) async fn level_of_tables(
    node: &Node,
    file: PathBuf,
    cluster: Level,
    Versioning { version, .. }: Versioning,
) -> Result<(Level, Vec<String>), RestoreError> {
    let (schema, module_schemas) = (node.upgrades.external_schema.clone(), node.upgrades.module_schemas.clone());
    let compare = move || -> Result<_, RestoreError> {
        let file =
            Connection::open_with_flags(file, OpenFlags::SQLITE_OPEN_READ_ONLY).map_err(ApplicationFileError::from)?;
        let (objects, versions) = (Objects::of(&file).map_err(ApplicationFileError::from)?, Versions::of(&schema));
        let stated = version.map_or(Ok(None), |version| version.read(&file));
        let stated = stated.map_err(|e| RestoreError::Schema(format!("cannot read the file's schema version: {e}")))?;
        let version = match stated {
            Some(version) => versions.check(&objects, version),
            None => versions.infer(&objects, cluster.external),
        };
        let version = version.map_err(RestoreError::Schema)?;
        let mut modules = BTreeMap::new();
        for (module, version) in cluster.modules.versions() {
            let updates = module_schemas.get(module).map_or(&[][..], Vec::as_slice);
            if objects.has_module(updates).map_err(RestoreError::Schema)? {
                modules.insert(module.to_owned(), Some(version));
            }
        }
        Ok((Level { external: version, modules: modules.into(), ..cluster }, versions.warnings(&objects, version)))
    };
    blocking("schema version", move || without_depth_limit(compare)).await?
}

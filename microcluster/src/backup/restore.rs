//! Restores the product's tables in a running cluster.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use http::StatusCode;
use microcluster_client::{BackupDescription, EventKind, RestoreReport};
use tokio::sync::Mutex;

use super::product_schema::{Has, look_for};
use super::source::{SourceError, unpack};
use crate::cluster::{Node, schema};
use crate::db::{
    self, Consistency, Counter, Level, ModuleVersions, ProductFileError, Restoration, SchemaUpdate, SnapshotError,
    SqlFileError, Statement, Value, keep_product_tables, level,
};
use crate::error::{Chain, Error};
use crate::state::State;
use crate::tasks::{TaskLost, blocking};

/// The tables with the users, and with the certificate by which they know the cluster.
const USERS: &[&str] = &["core_cluster_users", "core_cluster_credentials", "core_certificates"];

/// What restores on this member need.
#[derive(Debug)]
pub(crate) struct Restores {
    /// The counters of the product.
    counters: Vec<Counter>,
    /// Held during a restore, because each needs room for a whole database.
    running: Mutex<()>,
}

/// Why the tables were not restored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestoreError {
    #[error("another restore runs on this member; wait for its end")]
    Running,
    #[error("the cluster cannot restore tables while a member has an earlier version")]
    Upgrading,
    #[error("the file cannot be restored: {}", Chain(.0))]
    Source(#[from] SourceError),
    #[error("the file cannot be restored: {}", Chain(.0))]
    Product(#[from] ProductFileError),
    #[error("the file has none of the tables that the product needs")]
    OtherTables,
    #[error("the file has no column {column}, which the product needs")]
    Lacks { column: String },
    #[error(
        "the file has tables of the module {modules}, and the daemons of this cluster have no such module; start all of \
         them with it (microclusterd: --apiserver), and try again"
    )]
    Module { modules: String },
    #[error("the file has {found}, and the cluster has {cluster}: upgrade the cluster first")]
    TooNew { found: Level, cluster: Level },
    #[error("this member keeps no tables that a restore has replaced{}", asked(.member.as_deref()))]
    NothingReplaced { member: Option<String> },
    #[error("cannot read the tables that the last restore has replaced")]
    Replaced(#[from] SnapshotError),
    #[error(transparent)]
    Cluster(#[from] db::RestoreError),
    #[error(transparent)]
    Database(#[from] db::Error),
    #[error(transparent)]
    Lost(#[from] TaskLost),
}

impl Restores {
    pub fn new(counters: Vec<Counter>) -> Restores {
        Restores { counters, running: Mutex::default() }
    }

    pub fn counters(&self) -> Vec<Counter> {
        self.counters.clone()
    }
}

/// Replaces the product's tables on all members by those in `source`: a backup, an SQLite file, or SQL text. With
/// `with_users`, a backup also brings its users, and the certificate by which they know the cluster.
pub(crate) async fn restore(
    state: &State,
    node: &Node,
    source: impl Read + Send + 'static,
    with_users: bool,
) -> Result<RestoreReport, RestoreError> {
    restore_file(state, node, with_users, move |path| Ok(unpack(source, path)?)).await
}

/// Brings back the tables that the last restore on this member has replaced.
pub(crate) async fn restore_replaced(state: &State, node: &Node) -> Result<RestoreReport, RestoreError> {
    let db = node.db.clone();
    let restored = restore_file(state, node, false, move |path| match db.copy_replaced(path)? {
        true => Ok(None),
        false => Err(RestoreError::NothingReplaced { member: None }),
    });
    match restored.await {
        Err(RestoreError::NothingReplaced { .. }) => {
            let events = node.newest_events(u64::MAX).await.unwrap_or_default();
            let last = events.into_iter().rfind(|event| event.kind == EventKind::Restore);
            Err(RestoreError::NothingReplaced { member: last.and_then(|event| event.member) })
        }
        restored => restored,
    }
}

/// Replaces the product's tables by those of the SQLite file that `fill` writes.
async fn restore_file(
    state: &State,
    node: &Node,
    with_users: bool,
    fill: impl FnOnce(&Path) -> Result<Option<BackupDescription>, RestoreError> + Send + 'static,
) -> Result<RestoreReport, RestoreError> {
    // The start of the daemon has added it.
    let restores = state.shared::<Restores>().ok_or(RestoreError::Upgrading)?;
    let _running = restores.running.try_lock().map_err(|_| RestoreError::Running)?;
    if !node.db.has_version(schema::restores_version()) {
        return Err(RestoreError::Upgrading);
    }
    let file = node.db.restore_file();
    let path = file.path();
    let prepare = move || -> Result<_, RestoreError> {
        let description = fill(&path)?;
        let contents = keep_product_tables(&path, if with_users { USERS } else { &[] }, schema::INTERNAL)?;
        Ok((description, contents))
    };
    // The file moves along, so that it is removed only after the work if the caller is dropped.
    let (file, prepared) = blocking("file of a restore", move || (file, prepare())).await?;
    let (backup, contents) = prepared?;
    let cluster = node.db.read(Consistency::Local, level).await?;
    let level = match contents.level {
        // What is not the product's is the same for all tables.
        Some(Level { external, modules, .. }) => Level { external, modules, ..cluster.clone() },
        None => level_of_tables(node, &file.path(), &cluster)?,
    };
    let mut lacking = cluster.modules.lacks(&level.modules);
    lacking.retain(|module| cluster.modules.version(module) == 0);
    if !lacking.is_empty() {
        return Err(RestoreError::Module { modules: lacking.join(" and ") });
    }
    if cluster.is_behind(&level) {
        return Err(RestoreError::TooNew { found: level, cluster });
    }
    let is_upgrading = !cluster.is_same(&level);
    let is_of_product = |kind: &str| kind == "external" || ModuleVersions::is_kind(kind);
    let schema = level.all_kinds().filter(|(kind, _)| is_of_product(kind)).collect();
    let mut then = contents.rows;
    then.push(record(backup.as_ref()));
    let counters: Vec<Counter> = restores.counters.iter().cloned().chain(node.feeds.counters()).collect();
    if with_users {
        // Clients of the lost cluster go on here, and may know numbers that are later than the backup.
        let (path, counters) = (file.path(), counters.clone());
        let jumps = move || -> rusqlite::Result<Vec<Statement>> {
            let tables = rusqlite::Connection::open(path)?;
            counters
                .iter()
                .map(|counter| counter.jump_far(&tables))
                .collect::<Result<Vec<_>, _>>()
                .map(|all| all.concat())
        };
        then.extend(blocking("counters", jumps).await?.map_err(ProductFileError::from)?);
    }
    let restoration = Restoration { file: 0, schema, counters, then };
    let held = AtomicBool::new(false);
    let reached = |step: &str| {
        if step == "restore sent" {
            // As late as possible, because the present state file can be replaced at any time.
            let hold =
                node.db.hold_state().inspect_err(|e| tracing::warn!(error = %e, "cannot keep the present tables"));
            held.store(hold.is_ok(), Ordering::Relaxed);
        }
        node.reached(step);
    };
    let restored = node.db.restore(file, restoration, reached).await.inspect_err(|_| {
        // Otherwise the next start removes it.
        let _ = node.db.forget_unreplaced();
    })?;
    let mut report = report(restored, backup, is_upgrading);
    if held.into_inner() {
        let (db, index) = (node.db.clone(), report.log_index);
        report.is_kept = match blocking("replaced tables", move || db.has_replaced(index)).await? {
            Ok(is_kept) => is_kept,
            Err(e) => {
                tracing::warn!(error = %Chain(&e), "cannot keep the replaced tables");
                false
            }
        };
    }
    Ok(report)
}

/// Says which member has the replaced tables.
fn asked(member: Option<&str>) -> String {
    member.map_or_else(String::new, |member| format!("; the last restore was done by {member}: ask that member"))
}

/// The level of tables that do not come from a cluster: that of this one, without the modules whose tables are missing.
/// Their schema updates follow.
fn level_of_tables(node: &Node, file: &Path, cluster: &Level) -> Result<Level, RestoreError> {
    let look_for = |updates: &[SchemaUpdate]| look_for(updates, file).map_err(ProductFileError::from);
    match look_for(&node.upgrades.external_schema)? {
        Has::All => {}
        Has::None => return Err(RestoreError::OtherTables),
        Has::Lacks(column) => return Err(RestoreError::Lacks { column }),
    }
    let mut modules = BTreeMap::new();
    for (module, version) in cluster.modules.versions() {
        match look_for(node.upgrades.module_schemas.get(module).map_or(&[][..], Vec::as_slice))? {
            Has::All => {
                modules.insert(module.to_owned(), Some(version));
            }
            Has::None => {}
            Has::Lacks(column) => return Err(RestoreError::Lacks { column }),
        }
    }
    Ok(Level { modules: modules.into(), ..cluster.clone() })
}

/// Records the restore in its own log entry.
fn record(backup: Option<&BackupDescription>) -> Statement {
    let (source, made_at) = match backup {
        Some(backup) => (format!("backup of {}", backup.made_by), Value::Text(backup.made_at.to_string())),
        None => ("SQLite file or SQL text".to_owned(), Value::Null),
    };
    let sql = "INSERT INTO core_cluster_restores (at, source, made_at) \
               VALUES (CAST(round(unixepoch('subsec') * 1000) AS INTEGER), ?1, ?2)";
    Statement::new(sql).bind(source).bind(made_at)
}

fn report(restored: db::Restored, backup: Option<BackupDescription>, is_upgrading: bool) -> RestoreReport {
    let mut report = RestoreReport::default();
    (report.log_index, report.late_members) = (restored.index, restored.without_file);
    (report.backup, report.is_upgrading) = (backup, is_upgrading);
    report
}

impl From<RestoreError> for Error {
    fn from(error: RestoreError) -> Error {
        let message = error.to_string();
        match error {
            RestoreError::Running => Error::conflict(message),
            RestoreError::Upgrading => Error::unavailable(message).retry_after(10),
            RestoreError::Source(error) if is_no_room(&error) => Error::new(StatusCode::INSUFFICIENT_STORAGE, message),
            RestoreError::Source(_)
            | RestoreError::Product(_)
            | RestoreError::OtherTables
            | RestoreError::Lacks { .. } => Error::bad_request(message),
            RestoreError::TooNew { .. } | RestoreError::Module { .. } => Error::conflict(message),
            RestoreError::NothingReplaced { .. } => Error::not_found(message),
            RestoreError::Replaced(SnapshotError::NoRoom { .. }) => {
                Error::new(StatusCode::INSUFFICIENT_STORAGE, message)
            }
            RestoreError::Cluster(db::RestoreError::Members { .. }) => Error::unavailable(message),
            RestoreError::Cluster(db::RestoreError::Database(error)) | RestoreError::Database(error) => error.into(),
            other => Error::internal("the restore failed; the daemon's log says why").caused_by(other),
        }
    }
}

fn is_no_room(error: &SourceError) -> bool {
    match error {
        SourceError::Room(SnapshotError::NoRoom { .. }) | SourceError::Sql(SqlFileError::Room(_)) => true,
        SourceError::Copy(error) => error.kind() == io::ErrorKind::StorageFull,
        _ => false,
    }
}

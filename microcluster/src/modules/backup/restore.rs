//! Restores the application's tables in a running cluster.
//!
//! The log entry is written only once the file's integrity and schema version are checked, and the leader and a
//! majority have stored it. A member that accepts no data for 10 s fetches the tables later. The tables kept from the
//! previous restore are deleted only once this one can no longer fail. A member whose replaced tables are corrupt
//! warns, and cannot undo the restore, so a restore is best run on an intact member.
//!
//! Until the missing migrations have run, the reads and writes of running handlers and jobs wait, and fail with
//! `Error::Busy` after the request timeout.

mod credentials;
mod declarations;
mod error;
mod go_members;
mod migration_record;
mod numbers;
mod request_records;
mod revived_access;
mod schema_compatibility;
#[cfg(feature = "internal")]
mod setup;
mod topology;
mod undo;

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use microcluster_client::{BackupDescription, RestoreOptions, RestoreReport};
use rusqlite::Connection;
use tokio::sync::{Mutex, MutexGuard};

use super::cluster_identity::ClusterIdentity;
use super::early_unpack::Source;
use super::file_version::FileVersion;
use super::{FileVersionSetting, Import};
use crate::application::{Application, Credentials};
use crate::db::{
    self, ApplicationFileError, AsInternal, Consistency, Counter, Level, PreparedFile, RestoreEpoch, RestoreParameters,
    SnapshotError, Statement, Value, keep_application_tables_after, level,
};
use crate::error::Chain;
use crate::membership::tables::migrations::MigrationRecord;
use crate::membership::tables::pending_jumps::PendingJump;
use crate::membership::tables::{machines, schema, settings, skipped_writes};
use crate::modules::feeds::Feeds;
use crate::modules::jobs::last_successes;
use crate::node::Node;
use crate::repair::storage_probe::storage_fault;
use crate::state::State;
use crate::state_files;
use crate::tasks::blocking;
use credentials::{Replaced, Rows, replace_rows};
use numbers::{Clients, Numbers};
use request_records::{Origin, RecordTransfer};
use revived_access::AccessRows;
use schema_compatibility::{adopt_tables, check_recorded_version, schema_versions};
use topology::Topology;

pub(crate) use error::{RestoreError, is_disk_full};
pub(crate) use undo::restore_replaced;

/// The tables with the users, and with the certificate by which they recognise the cluster.
const USERS: &[&str] =
    &["core_cluster_users", "core_cluster_credentials", "core_cluster_sql_grants", "core_certificates"];
/// The access that [`USERS`] grant.
const USER_ACCESS: &[&str] = &[
    "SELECT 'user ' || name || iif(member_of = '', '', ' in ' || member_of), name FROM core_cluster_users ORDER BY name",
    "SELECT kind || ' of user ' || user, fingerprint FROM core_cluster_credentials ORDER BY user",
    "SELECT 'SQL permissions of group ' || group_name, permissions FROM core_cluster_sql_grants ORDER BY 1",
];
/// A file next to the replaced state, with the credential tables that the last restore has dropped, one per line, and
/// the [digests](AccessRows::digests) of the access that it has removed.
const DROPPED_CREDENTIALS: &str = state_files::REPLACED_CREDENTIALS;
/// The most entries in each list of a report.
const REPORTED_MAX: usize = 10_000;
/// How long a restore waits for the file's missing migrations. They continue after that.
const MIGRATIONS_TIMEOUT: Duration = Duration::from_mins(10);

/// What restores on this member need.
#[derive(Debug)]
pub(crate) struct Restores {
    /// The application's counters.
    counters: Vec<Counter>,
    credentials: Arc<Credentials>,
    feeds: Arc<Feeds>,
    /// The file that a bootstrap imports.
    pub import: Option<Arc<Import>>,
    /// Finds the schema version of a restored file.
    file_version: Option<FileVersion>,
    /// Held during a restore, because each needs disk space for a whole database.
    running: Mutex<()>,
}

/// Which credentials a restore takes from its file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Takeover {
    Nothing,
    /// The users, the cluster's certificate and all credential tables, if the file comes from a cluster.
    Users,
    /// The credential tables that the last restore has dropped.
    Dropped,
}

/// How a restore finds the schema version of a file that does not come from a cluster, and which edits of migrations it
/// accepts in one that does.
#[derive(Default)]
pub(super) struct Versioning {
    /// The operator's number, which comes before the one in a dump.
    pub stated_version: Option<u64>,
    /// The application's way to read the version. Without any of these, it is inferred from the file's tables.
    pub version: Option<FileVersion>,
    pub accepted_changes: Vec<String>,
    /// Whether the operator also accepts the access that the file brings back.
    pub accepts_access: bool,
    /// Whether a foreign file keeps its own definitions.
    pub accepts_definitions: bool,
    /// Whether the operator accepts a counter that cannot jump.
    pub accepts_repeated_numbers: bool,
    /// Whether a new cluster keeps the file's [`Topology`].
    pub keeps_members: bool,
    /// Whether it reverts a failed restore, whose tables nobody needs.
    pub is_rollback: bool,
    /// The number of the cluster's last restore, if the caller has already relied on it.
    pub previous_restore: Option<i64>,
}

impl Restores {
    pub fn new(application: &Application, feeds: Arc<Feeds>) -> Restores {
        let Application { root, credentials, .. } = application;
        Restores {
            counters: root.counters.clone(),
            credentials: Arc::new(credentials.clone()),
            feeds,
            import: root.values.find(),
            file_version: root.values.find::<FileVersionSetting>().map(|setting| setting.0.clone()),
            running: Mutex::default(),
        }
    }

    fn start(&self) -> Result<MutexGuard<'_, ()>, RestoreError> {
        self.running.try_lock().map_err(|_| RestoreError::Running)
    }
}

/// Replaces the application's tables on all members with those in `source`: a backup, an SQLite file, or an SQL
/// script. With its users, a backup also brings its cluster certificate and the modules' credentials. If the migrations
/// that a file or script lacks fail, the restore is rolled back.
pub(crate) async fn restore(
    restores: &Restores,
    state: &State,
    node: &Node,
    source: Source,
    options: RestoreOptions,
) -> Result<RestoreReport, RestoreError> {
    let _running = restores.start()?;
    let RestoreOptions { with_users, schema_version: version, accepted_changes, .. } = options;
    let takeover = if with_users { Takeover::Users } else { Takeover::Nothing };
    let versioning = Versioning {
        stated_version: version,
        version: restores.file_version.clone(),
        accepted_changes,
        accepts_access: options.accepts_access,
        accepts_definitions: options.accepts_definitions,
        accepts_repeated_numbers: options.accepts_repeated_numbers,
        keeps_members: options.with_members,
        is_rollback: false,
        previous_restore: None,
    };
    let fill = move |path: &Path| {
        let backup = source.write_to(path)?;
        version.map_or(Ok(()), |version| check_recorded_version(path, version)).map_err(RestoreError::Schema)?;
        Ok(backup)
    };
    // The error of an earlier migration would be mistaken for that of this file.
    let was_stuck = node.upgrades.is_stuck();
    let report = restore_file(restores, state, node, takeover, versioning, fill).await?;
    let migrated =
        if report.is_upgrading && !was_stuck { migrate(restores, state, node, report).await } else { Ok(report) };
    let db = node.system_db.clone();
    // Otherwise the next start removes it.
    let _ = blocking("replaced tables", move || db.internal().forget_unreplaced()).await;
    let mut report = migrated?;
    report.warnings.extend(node.membership.sync_machines().await.err());
    Ok(report)
}

/// Waits for the missing migrations of a restore. Fails only after it has rolled the restore back.
async fn migrate(
    restores: &Restores,
    state: &State,
    node: &Node,
    mut report: RestoreReport,
) -> Result<RestoreReport, RestoreError> {
    let Ok(Ok(Err(reason))) = tokio::time::timeout(MIGRATIONS_TIMEOUT, node.upgrades.due_migrations()).await else {
        return Ok(report);
    };
    // A backup stays, because its rows are hard to correct anywhere else.
    if report.is_kept && report.schema_version.is_some() {
        match undo::roll_back(restores, state, node).await {
            Ok(()) => {
                // Until this member has compared the versions again, it rejects requests.
                node.upgrades.refresh().await?;
                return Err(RestoreError::Migration { reason });
            }
            Err(error) => report.warnings.push(format!("the rollback of this restore failed: {}", Chain(&error))),
        }
    }
    let undo = if report.is_kept { ", or run `microctl restore --undo`" } else { "" };
    let advice = format!("correct the restored rows with `microctl sql`{undo}");
    report.warnings.push(format!("the missing migrations fail: {reason}; {advice}"));
    Ok(report)
}

/// Runs every check of an SQLite file that needs no cluster, and reduces the file to the application's tables. With
/// `with_users`, also returns the access of the users in it. `save` gets a cluster's file while it is whole.
pub(super) fn prepare(
    file: &Path,
    with_users: bool,
    save: &mut dyn FnMut(&Connection) -> rusqlite::Result<()>,
) -> Result<(PreparedFile, AccessRows), ApplicationFileError> {
    let (kept, queries) = if with_users { (USERS, USER_ACCESS) } else { (&[][..], &[][..]) };
    // The preparation drops these tables, and has the better error message for a corrupt file.
    let users = AccessRows::read(&Connection::open(file)?, queries);
    Ok((keep_application_tables_after(file, kept, schema::INTERNAL, save)?, users?))
}

/// Replaces the application's tables with those of the SQLite file that `fill` writes. No other restore may be running.
pub(super) async fn restore_file(
    restores: &Restores,
    state: &State,
    node: &Node,
    takeover: Takeover,
    versioning: Versioning,
    fill: impl FnOnce(&Path) -> Result<Option<BackupDescription>, RestoreError> + Send + 'static,
) -> Result<RestoreReport, RestoreError> {
    let is_bootstrap = state.member().is_err();
    let replaced = replace_tables(node, restores, takeover, is_bootstrap, versioning, Box::new(fill)).await;
    if takeover == Takeover::Users {
        state.reload_server_certificates().await;
    }
    match replaced {
        Err(
            error @ (RestoreError::Source(_)
            | RestoreError::Application(_)
            | RestoreError::Schema(_)
            | RestoreError::Copy(_)
            | RestoreError::Cluster(db::RestoreError::File(_))),
        ) => Err(storage_fault(node).await.map_or(error, RestoreError::Storage)),
        restored => restored,
    }
}

/// Boxed, so that the restore is compiled once for all sources.
type Fill = Box<dyn FnOnce(&Path) -> Result<Option<BackupDescription>, RestoreError> + Send>;

async fn replace_tables(
    node: &Node,
    restores: &Restores,
    takeover: Takeover,
    is_bootstrap: bool,
    versioning: Versioning,
    fill: Fill,
) -> Result<RestoreReport, RestoreError> {
    let previous = match versioning.previous_restore {
        Some(number) => number,
        None => node.system_db.read(Consistency::Linearizable, undo::last_restore).await?,
    };
    let file = node.system_db.internal().restore_file();
    let (path, db) = (file.path(), node.system_db.clone());
    let identity = ClusterIdentity::local(node).await;
    // Only then does every schema version have the table.
    let has_machines = node.upgrades.external_schema.first().is_some_and(machines::is_created_by);
    let fill_and_prepare = move || -> Result<_, RestoreError> {
        let backup = fill(&path)?;
        if has_machines {
            go_members::convert(&path).map_err(ApplicationFileError::from)?;
        }
        let _step = db.internal().steps().start("checking the integrity of a restore file", 0);
        // The preparation drops the record, and has the better error message for a corrupt file.
        let migrations = Connection::open(&path).and_then(|file| MigrationRecord::read(&file));
        let owner = backup.as_ref().and_then(|backup| ClusterIdentity::parse(backup.owner.as_deref()?));
        let origin = match takeover == Takeover::Dropped || owner.is_some() && owner == identity {
            _ if is_bootstrap => Origin::Predecessor,
            true => Origin::OwnPast,
            false => Origin::Other,
        };
        let with_users = takeover == Takeover::Users;
        let mut records = RecordTransfer::new(origin, with_users);
        let (mut pending, mut successes) = (Vec::new(), Vec::new());
        let mut topology = Ok(Topology::default());
        let (mut prepared, access) = prepare(&path, with_users, &mut |file| {
            topology = Topology::read(file);
            pending = PendingJump::all(file)?;
            if is_bootstrap {
                successes = last_successes(file)?;
            }
            records.copy(file)
        })?;
        prepared.rows.extend(successes);
        Ok((backup, origin, migrations, records, pending, topology, (prepared, access)))
    };
    // The task owns the file, so that it is removed only after the work if the caller is cancelled.
    let db = node.system_db.clone();
    let prepare_file = move || {
        let mut corrupt = None;
        let prepared = db.internal().prepare_file(|| {
            fill_and_prepare().inspect_err(|error| {
                if let RestoreError::Replaced(SnapshotError::Damaged { reason }) = error {
                    corrupt = Some(SnapshotError::Damaged { reason: reason.clone() });
                }
            })
        });
        // The operation's own error would blame the present database.
        (file, corrupt.map_or(prepared, |corrupt| Ok(Err(corrupt.into()))))
    };
    let (file, prepared) = blocking("restore file", prepare_file).await?;
    let (backup, origin, migrations, records, pending, topology, (prepared, mut access)) = prepared??;
    let PreparedFile { level: file_level, dump, is_from_go_daemon, rows: mut then, mut warnings } = prepared;
    let of_file = ..warnings.len();
    let migrations = match file_level {
        Some(_) => migrations.map_err(ApplicationFileError::from)?,
        None => MigrationRecord::default(),
    };
    let mut report = RestoreReport::default();
    if versioning.keeps_members {
        let topology = topology.map_err(ApplicationFileError::from)?;
        then.extend(topology.keep(&node.name, &mut warnings));
        report.failure_domains = topology.failure_domains();
    } else {
        // Unreadable rows of members must not prevent the restore of the application's tables.
        let now = node.system_db.read(Consistency::Linearizable, Topology::read).await?;
        warnings.extend(topology.unwrap_or_default().difference(&now, matches!(origin, Origin::OwnPast)));
    }
    // A dump has no credentials to take over.
    let takes_credentials = if file_level.is_some() { takeover } else { Takeover::Nothing };
    let cluster = match node.upgrades.awaits_import() {
        true => node.upgrades.restorable_level().await?,
        false => node.system_db.read(Consistency::Local, level).await?,
    };
    // The migrations that follow an import are new.
    then.extend((!node.upgrades.awaits_import()).then(|| settings::note_migrations_had(&cluster)));
    let accepted_changes = versioning.accepted_changes.clone();
    let (accepts_repeats, is_rollback) = (versioning.accepts_repeated_numbers, versioning.is_rollback);
    // A new cluster has revoked nothing.
    let accepts_access = versioning.accepts_access || is_bootstrap || node.upgrades.awaits_import();
    let (file_level, schema_version) = match file_level {
        // The cluster's own tables stay, and so do their versions.
        Some(Level { external, modules, .. }) => (Level { external, modules, ..cluster }, None),
        None => {
            let (found, doubts) =
                adopt_tables(node, &restores.feeds, file.path(), cluster, dump.as_ref(), versioning).await?;
            if let Some(doubts) = doubts {
                warnings.splice(of_file, doubts);
            }
            let version = found.external;
            (found, Some(version))
        }
    };
    let (schema, is_upgrading) = schema_versions(file_level.clone(), node.upgrades.restorable_level().await?)?;
    if is_upgrading && takeover != Takeover::Dropped {
        undo::protect(node).await?;
    }
    let (installation, changes) = migration_record::take_over(node, migrations, &file_level, &accepted_changes).await?;
    then.extend(installation);
    warnings.extend(changes);

    let (replaced, granted, current) =
        keep_credentials(node, restores, file.path(), &file_level, takes_credentials).await?;
    access.append(granted);
    let (revived, removed) = (access.beyond(&current), current.beyond(&access).digests());
    if !accepts_access {
        // Nobody has revoked what only the undone restore has removed.
        let record = file.path().with_file_name(DROPPED_CREDENTIALS);
        let undone = if takeover == Takeover::Dropped { tokio::fs::read_to_string(record).await.ok() } else { None };
        revived.reject_except(&undone.unwrap_or_default()).map_err(RestoreError::Access)?;
    }
    warnings.extend(replaced.warnings);
    then.extend(replaced.statements);
    then.extend(node.system_db.read(Consistency::Local, move |db| records.statements(db)).await?);
    then.push(record(previous + 1, backup.as_ref(), is_rollback));
    // Undoing a restore would drop the writes of an application that serves the file's schema.
    let may_be_undone = schema_version.is_some() && !node.upgrades.is_stuck();
    let is_usable = !is_upgrading || is_bootstrap || !may_be_undone && node.upgrades.serves_at(&file_level);
    let is_serving = !is_upgrading && !is_bootstrap && !node.upgrades.awaits_import();
    let awaits_machines = is_serving && has_other_machines(node, file.path()).await?;
    then.push(RestoreEpoch::of_restore(!is_usable || replaced.awaits_migrations || awaits_machines));
    then.extend(backup.as_ref().and_then(|backup| skipped_writes::record(&backup.skipped_writes)));
    let is_others_dump = match dump {
        Some(dump) => !node.system_db.read(Consistency::Local, move |db| dump.is_of_cluster(db)).await?,
        None => false,
    };
    let clients = match origin {
        _ if node.upgrades.awaits_import() || is_bootstrap && is_from_go_daemon => Clients::New,
        _ if takeover == Takeover::Users => Clients::Inherited,
        Origin::Predecessor => Clients::Inherited,
        Origin::Other if backup.is_some() || is_others_dump => Clients::Inherited,
        Origin::Other | Origin::OwnPast => Clients::Own,
    };
    let counters = restores.counters.iter().cloned().chain(restores.feeds.counters()).collect();
    let numbers = Numbers { counters, pending, clients, is_upgrading, accepts_repeats };
    let numbers::Plan { counters, statements, doubts } = numbers.plan(node, file.path()).await?;
    warnings.extend(doubts);
    then.extend(statements);

    let dropped = file.path().with_file_name(DROPPED_CREDENTIALS);
    let held = OnceLock::new();
    let reached = |step: &str| {
        if step == "restore sent" && !is_rollback {
            // As late as possible, because the current state file can be replaced at any time.
            held.get_or_init(|| node.system_db.internal().hold_state());
        }
        node.reached(step);
    };
    let restore_parameters = RestoreParameters { file: 0, schema, counters, then };
    let restored = node.system_db.internal().restore(file, restore_parameters, reached).await;
    if let Err(db::RestoreError::Database(error)) = &restored
        && !matches!(error, db::Error::OutcomeUnknown { .. } | db::Error::ResultLost)
        && node.system_db.read(Consistency::Linearizable, undo::last_restore).await.is_ok_and(|last| last != previous)
    {
        // The replaced tables stay, because they may be the only copy. After an error, the next start cleans up.
        let _ = node.system_db.internal().release_held();
        return Err(RestoreError::Overlap);
    }
    let db::Restored { index, without_file } = restored.inspect_err(|_| {
        // Otherwise the next start removes it.
        let _ = node.system_db.internal().forget_unreplaced();
    })?;
    // Before the response, because the caller's next join token pins the installed certificate.
    if takeover == Takeover::Users
        && let Err(error) = node.certificates.install_everywhere(None).await
    {
        warnings.push(format!("{}; once that is fixed, take join tokens from `microctl tokens list`", Chain(&error)));
    }
    (report.log_index, report.late_members) = (index, without_file);
    (report.backup, report.is_upgrading, report.schema_version) = (backup, is_upgrading, schema_version);
    (report.warnings, report.restored_access) = (bounded(warnings), bounded(revived.descriptions()));
    if is_rollback {
        return Ok(report);
    }
    let db = node.system_db.clone();
    let keep = move || {
        // First, so that no error leaves the tables of an earlier restore to be brought back.
        match may_be_undone && is_upgrading {
            true => db.internal().set_replaced_aside()?,
            false => _ = db.internal().forget_replaced()?,
        }
        let Some(held) = held.into_inner().transpose()? else { return Ok(false) };
        std::fs::write(&dropped, [replaced.dropped, removed].concat().join("\n"))?;
        db.internal().keep_replaced(held, index)
    };
    report.is_kept = blocking("replaced tables", keep).await?.unwrap_or_else(|error| {
        tracing::warn!(error = %Chain(&error), "cannot keep the replaced tables");
        report.warnings.push(format!("this restore cannot be undone: {}", Chain(&error)));
        // Otherwise the next start removes it.
        let _ = node.system_db.internal().forget_unreplaced();
        false
    });
    if awaits_machines {
        // So that this member serves the caller's next request.
        let _ = tokio::time::timeout(MIGRATIONS_TIMEOUT, node.upgrades.due_migrations()).await;
    }
    Ok(report)
}

/// Whether the file's `core_machines` needs a correction before the application acts on it.
async fn has_other_machines(node: &Node, file: PathBuf) -> Result<bool, RestoreError> {
    let restored = blocking("restored machines", move || machines::contents(&Connection::open(file)?)).await?;
    // Unreadable rows must not prevent the restore.
    let Ok(Some(restored)) = restored else { return Ok(false) };
    Ok(Some(restored) != node.system_db.read(Consistency::Local, machines::contents).await.unwrap_or_default())
}

/// Writes the cluster's current credentials into the file. Also returns the access that the file then grants, and the
/// access that the cluster grants now.
async fn keep_credentials(
    node: &Node,
    restores: &Restores,
    file: PathBuf,
    file_level: &Level,
    takeover: Takeover,
) -> Result<(Replaced, AccessRows, AccessRows), RestoreError> {
    let credentials = Arc::clone(&restores.credentials);
    let mut tables = credentials.tables.clone();
    match takeover {
        Takeover::Nothing => {}
        Takeover::Users => tables.clear(),
        Takeover::Dropped => {
            let dropped = tokio::fs::read_to_string(file.with_file_name(DROPPED_CREDENTIALS)).await.unwrap_or_default();
            tables.retain(|table| !dropped.lines().any(|dropped| dropped == table.name));
        }
    }
    let queries = credentials.access_queries.clone();
    let read = node.system_db.read(Consistency::Linearizable, move |db| {
        let mut access = AccessRows::read(db, USER_ACCESS)?;
        access.append(AccessRows::of_cluster(db, &queries)?);
        Ok((tables.iter().map(|table| Rows::of_cluster(db, table)).collect::<Result<Vec<_>, _>>()?, access))
    });
    let (rows, current) = read.await?;
    let file_level = file_level.clone();
    let replace = move || -> Result<_, ApplicationFileError> {
        let replaced = replace_rows(&file, &rows, &file_level)?;
        Ok((replaced, AccessRows::of_file(&Connection::open(&file)?, &credentials.access_queries, &file_level)?))
    };
    let (replaced, granted) = blocking("credentials", replace).await??;
    Ok((replaced, granted, current))
}

fn bounded(mut list: Vec<String>) -> Vec<String> {
    if list.len() > REPORTED_MAX {
        let omitted = list.len() - REPORTED_MAX;
        list.truncate(REPORTED_MAX);
        list.push(format!("and {omitted} more"));
    }
    list
}

/// Records the restore in its own log entry.
fn record(number: i64, backup: Option<&BackupDescription>, is_rollback: bool) -> Statement {
    let (source, made_at) = match backup {
        Some(backup) => (format!("backup of {}", backup.made_by), Value::Text(backup.made_at.to_string())),
        None if is_rollback => (undo::ROLLBACK.to_owned(), Value::Null),
        None => ("SQLite file or SQL text".to_owned(), Value::Null),
    };
    // If another restore commits first, the primary key rejects this one on every member.
    let sql = "INSERT INTO core_cluster_restores (number, at, source, made_at) \
               VALUES (?1, CAST(round(unixepoch('subsec') * 1000) AS INTEGER), ?2, ?3)";
    Statement::new(sql).bind(number).bind(source).bind(made_at)
}

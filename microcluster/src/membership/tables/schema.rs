//! The daemon's internal tables, as an append-only list of schema migrations. Its length is the schema version.

/// The updates, oldest first. A released update never changes.
///
/// During an upgrade the new version leads, lists members and removes them while the tables are still those of the
/// previous version. So an update must keep existing columns readable, and a statement may name a new column only from
/// the next version on. Code that needs an update after [`Level::FLOOR`](crate::db::Level::FLOOR) asks
/// `Database::has_version` first.
pub(crate) const INTERNAL: &[&str] = &[
    MEMBERS_AND_TOKENS,
    CERTIFICATES,
    FAILURE_DOMAINS,
    SETTINGS,
    JOBS,
    MODULES,
    USERS,
    EVENTS,
    RESTORES,
    FLEET,
    WORK_LIMITS,
    RENEWALS,
    WRITE_LOCK,
    SQL_PERMISSIONS,
    HOSTS,
    PROBES,
    SAVEPOINTS,
    USER_IDS,
    JOIN_IDS,
    ACCESS_CHECKS,
    MIGRATION_CHECKSUMS,
    DECLARATIONS,
    DECLARED_ARITIES,
    RISING_NUMBERS,
    SAFE_DEFAULTS,
    EXACT_GUARDS,
];

/// `id` is the Raft node id. AUTOINCREMENT never reuses an id, because a member that lost its log must not vote again
/// under the same id.
///
/// `role` is a member's intended role; only Raft's membership says which members vote now.
///
/// The secret of a token is in clear text, because `tokens list` shows the whole token, as clients of this API expect.
/// It gives access to nothing that is not in this database.
const MEMBERS_AND_TOKENS: &str = "
CREATE TABLE core_cluster_members (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    name TEXT NOT NULL UNIQUE,
    address TEXT NOT NULL UNIQUE,
    certificate TEXT NOT NULL UNIQUE,
    role TEXT NOT NULL CHECK (role IN ('PENDING', 'rebuilding', 'voter', 'stand-by', 'spare', 'leaving')),
    schema_internal INTEGER NOT NULL,
    schema_external INTEGER NOT NULL,
    extensions TEXT NOT NULL,
    last_heartbeat TEXT NOT NULL,
    token_id INTEGER
);
CREATE TABLE core_token_records (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    name TEXT NOT NULL UNIQUE,
    secret TEXT NOT NULL UNIQUE,
    expires_at TEXT NOT NULL
);
";

/// The certificates that all members share: `cluster`, and those of additional servers by name. Every member has the
/// keys in files too, and only the daemon's user can read the database.
const CERTIFICATES: &str = "
CREATE TABLE core_certificates (
    name TEXT PRIMARY KEY,
    certificate TEXT NOT NULL,
    key TEXT NOT NULL,
    authority TEXT NOT NULL
);
";

/// Members of one failure domain are expected to fail together; 0 for none.
const FAILURE_DOMAINS: &str = "
ALTER TABLE core_cluster_members ADD COLUMN failure_domain INTEGER NOT NULL DEFAULT 0;
";

/// Version 4, [`Level::SQLITE_COMPATIBILITY`](crate::db::Level::SQLITE_COMPATIBILITY): the settings that all members
/// must share.
///
/// `core_cluster_settings` has the settings of the whole cluster by name.
///
/// `sqlite_version` is the version of SQLite that a member applies the log with, as SQLite numbers it; NULL if the
/// member has not recorded it. `sqlite_since` is the index of the last log entry that the member applied with the
/// cluster's version; 0 for a member that applied no entry with another version.
const SETTINGS: &str = "
CREATE TABLE core_cluster_settings (
    name TEXT PRIMARY KEY,
    value TEXT NOT NULL
);
ALTER TABLE core_cluster_members ADD COLUMN sqlite_version INTEGER;
ALTER TABLE core_cluster_members ADD COLUMN sqlite_since INTEGER NOT NULL DEFAULT 0;
";

/// `core_cluster_runner` has one row: the Raft id of the member that runs the jobs, and the term in which it took them
/// over as the leader, or 0. `generation` grows with each takeover.
///
/// `core_cluster_jobs` has the jobs that have failed at least once. `cut_off` counts the runs that were dropped before
/// they finished. `error` is NULL while the job works.
///
/// `core_cluster_presence` has the names that are present, with the period within which the next heartbeat must arrive.
/// That time is negative while the handler of the absent name runs, and can be in a row of 0.1.15 or earlier.
const JOBS: &str = "
CREATE TABLE core_cluster_runner (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    member INTEGER NOT NULL,
    term INTEGER NOT NULL,
    generation INTEGER NOT NULL
);
INSERT INTO core_cluster_runner (id, member, term, generation) VALUES (1, 0, 0, 0);
CREATE TABLE core_cluster_jobs (
    name TEXT PRIMARY KEY,
    cut_off INTEGER NOT NULL,
    failing_since TEXT,
    error TEXT
);
CREATE TABLE core_cluster_presence (
    group_name TEXT NOT NULL,
    name TEXT NOT NULL,
    period_ms INTEGER NOT NULL,
    PRIMARY KEY (group_name, name)
) WITHOUT ROWID;
";

/// Version 6: how many schema updates of each module a member has, as a JSON object; NULL if the member has not
/// recorded it. How many the cluster has applied is in `core_schema`.
const MODULES: &str = "
ALTER TABLE core_cluster_members ADD COLUMN modules TEXT;
";
/// Users are people and clients that are not members. `member_of` has the names of their groups, separated by commas.
///
/// A credential is known by the SHA-256 of the certificate or of the secret, so nothing here gives access by itself.
/// For an invitation, `access_until` is the expiry of the credential that it turns into. `made_from` is the invitation
/// of a certificate, or the token of a session. Times are in seconds since 1970.
const USERS: &str = "
CREATE TABLE core_cluster_users (
    name TEXT PRIMARY KEY,
    member_of TEXT NOT NULL
);
CREATE TABLE core_cluster_credentials (
    fingerprint TEXT PRIMARY KEY,
    user TEXT NOT NULL,
    kind TEXT NOT NULL,
    created_at INTEGER NOT NULL,
    expires_at INTEGER NOT NULL,
    access_until INTEGER,
    made_from TEXT
);
CREATE INDEX core_cluster_credentials_of_user ON core_cluster_credentials (user);
";

/// `core_cluster_events` is the history of the cluster: see `events.rs`. Triggers turn changes to the system tables
/// into events. `core_cluster_silent` has the members that have missed several heartbeats.
const EVENTS: &str = "
CREATE TABLE core_cluster_events (number INTEGER PRIMARY KEY, at INTEGER, kind TEXT, member TEXT, detail TEXT);
CREATE TABLE core_cluster_silent (member TEXT PRIMARY KEY) WITHOUT ROWID;
CREATE TRIGGER core_events_member_begun AFTER INSERT ON core_cluster_members
WHEN NEW.role IN ('voter', 'stand-by', 'spare') BEGIN
    INSERT INTO core_cluster_events (at, kind, member, detail)
    SELECT CAST(round(unixepoch('subsec') * 1000) AS INTEGER), 'member-joined', NEW.name, NEW.role;
END;
CREATE TRIGGER core_events_member_role AFTER UPDATE OF role ON core_cluster_members
WHEN NEW.role <> OLD.role AND NEW.role IN ('voter', 'stand-by', 'spare') BEGIN
    INSERT INTO core_cluster_events (at, kind, member, detail)
    SELECT CAST(round(unixepoch('subsec') * 1000) AS INTEGER),
        CASE OLD.role WHEN 'PENDING' THEN 'member-joined' WHEN 'rebuilding' THEN 'member-rebuilt' ELSE 'member-role' END,
        NEW.name, NEW.role;
END;
CREATE TRIGGER core_events_member_leaving AFTER UPDATE OF role ON core_cluster_members
WHEN NEW.role = 'leaving' AND OLD.role NOT IN ('leaving', 'PENDING') BEGIN
    INSERT INTO core_cluster_events (at, kind, member)
    SELECT CAST(round(unixepoch('subsec') * 1000) AS INTEGER), 'member-left', NEW.name;
    DELETE FROM core_cluster_silent WHERE member = NEW.name;
END;
CREATE TRIGGER core_events_silent AFTER INSERT ON core_cluster_silent BEGIN
    INSERT INTO core_cluster_events (at, kind, member)
    SELECT CAST(round(unixepoch('subsec') * 1000) AS INTEGER), 'member-silent', NEW.member;
END;
CREATE TRIGGER core_events_back AFTER DELETE ON core_cluster_silent
WHEN EXISTS (SELECT 1 FROM core_cluster_members WHERE name = OLD.member AND role <> 'leaving') BEGIN
    INSERT INTO core_cluster_events (at, kind, member)
    SELECT CAST(round(unixepoch('subsec') * 1000) AS INTEGER), 'member-back', OLD.member;
END;
CREATE TRIGGER core_events_certificate_made AFTER INSERT ON core_certificates
WHEN NEW.name <> 'cluster' BEGIN
    INSERT INTO core_cluster_events (at, kind, detail)
    SELECT CAST(round(unixepoch('subsec') * 1000) AS INTEGER), 'certificate', NEW.name;
END;
CREATE TRIGGER core_events_certificate AFTER UPDATE OF certificate ON core_certificates
WHEN NEW.certificate <> OLD.certificate BEGIN
    INSERT INTO core_cluster_events (at, kind, detail)
    SELECT CAST(round(unixepoch('subsec') * 1000) AS INTEGER), 'certificate', NEW.name;
END;
CREATE TRIGGER core_events_schema BEFORE INSERT ON core_schema
WHEN NEW.version <> (SELECT version FROM core_schema WHERE kind = NEW.kind) BEGIN
    INSERT INTO core_cluster_events (at, kind, detail)
    SELECT CAST(round(unixepoch('subsec') * 1000) AS INTEGER), 'schema', NEW.kind || ' ' || NEW.version;
END;
";
/// The restores of the application's tables. `at` is in milliseconds since 1970. `source` says where the tables are
/// from, and `made_at` when that copy was made.
const RESTORES: &str = "
CREATE TABLE core_cluster_restores (
    number INTEGER PRIMARY KEY,
    at INTEGER NOT NULL,
    source TEXT NOT NULL,
    made_at TEXT
);
";

/// Marks of members: `labels` is a JSON object or NULL, `never_votes` the decision of an operator, `machine` the
/// certificate that the member registered with.
///
/// A ticket has the SHA-256 of its secret, and the key pair by which machines recognise the cluster: the same for all
/// tickets that exist at the same time. `expires_at` and `uses_max` are 0 without a limit; `uses` counts approvals.
///
/// A registration is a machine that is not yet a member. `token` is the join token of an approved machine, while it is
/// not spent. `core_cluster_removed` has the machines of removed members. Times are in seconds since 1970.
const FLEET: &str = "
ALTER TABLE core_cluster_members ADD COLUMN labels TEXT;
ALTER TABLE core_cluster_members ADD COLUMN never_votes INTEGER NOT NULL DEFAULT 0;
ALTER TABLE core_cluster_members ADD COLUMN machine TEXT;
CREATE TABLE core_cluster_tickets (
    name TEXT PRIMARY KEY,
    secret TEXT NOT NULL UNIQUE,
    certificate TEXT NOT NULL,
    key TEXT NOT NULL,
    created_at INTEGER NOT NULL,
    expires_at INTEGER NOT NULL,
    uses_max INTEGER NOT NULL,
    uses INTEGER NOT NULL,
    labels TEXT NOT NULL,
    approve INTEGER NOT NULL
);
CREATE TABLE core_cluster_registrations (
    machine TEXT PRIMARY KEY,
    name TEXT NOT NULL,
    address TEXT NOT NULL,
    ticket TEXT NOT NULL,
    version TEXT NOT NULL,
    since INTEGER NOT NULL,
    labels TEXT NOT NULL,
    refused INTEGER NOT NULL,
    token INTEGER
);
CREATE TABLE core_cluster_removed (
    machine TEXT PRIMARY KEY,
    removed_at INTEGER NOT NULL
);
";

/// Version 11, [`Level::WORK_LIMITS`](crate::db::Level::WORK_LIMITS), also changes the way in which SQL is applied.
///
/// `core_cluster_counters` has the counters of the application as JSON, for a recovery. `core_cluster_hanging` has the
/// members that respond to the leader, but store nothing. The versions that a bootstrap records do not count as an
/// upgrade.
const WORK_LIMITS: &str = "
CREATE TABLE core_cluster_counters (counter TEXT PRIMARY KEY) WITHOUT ROWID;
CREATE TABLE core_cluster_hanging (member TEXT PRIMARY KEY) WITHOUT ROWID;
CREATE TRIGGER core_events_hanging AFTER INSERT ON core_cluster_hanging BEGIN
    INSERT INTO core_cluster_events (at, kind, member)
    SELECT CAST(round(unixepoch('subsec') * 1000) AS INTEGER), 'member-hangs', NEW.member;
END;
DROP TRIGGER core_events_schema;
CREATE TRIGGER core_events_schema BEFORE INSERT ON core_schema
WHEN NEW.version <> (SELECT version FROM core_schema WHERE kind = NEW.kind)
    AND EXISTS (SELECT 1 FROM core_cluster_members) BEGIN
    INSERT INTO core_cluster_events (at, kind, detail)
    SELECT CAST(round(unixepoch('subsec') * 1000) AS INTEGER), 'schema', NEW.kind || ' ' || NEW.version;
END;
";

/// While a member renews its own certificate, `replaced_certificate` has the previous one, and both are trusted.
const RENEWALS: &str = "
ALTER TABLE core_cluster_members ADD COLUMN replaced_certificate TEXT;
CREATE TRIGGER core_events_member_certificate AFTER UPDATE OF certificate ON core_cluster_members
WHEN NEW.certificate <> OLD.certificate BEGIN
    INSERT INTO core_cluster_events (at, kind, member, detail)
    SELECT CAST(round(unixepoch('subsec') * 1000) AS INTEGER), 'certificate', NEW.name, 'server';
END;
";

/// Version 13 changes no table. It records that all members know the write lock and its log entries.
const WRITE_LOCK: &str = "
-- The write lock.
";

/// Also records that all members enforce SQL permissions.
///
/// `core_cluster_sql_grants` has the permissions of each group as JSON. `core_cluster_idempotency_keys` is written by
/// the state machine: see `db/state/outcomes/idempotency.rs`.
const SQL_PERMISSIONS: &str = "
CREATE TABLE core_cluster_sql_grants (group_name TEXT PRIMARY KEY, permissions TEXT NOT NULL);
CREATE TABLE core_cluster_idempotency_keys (
    id INTEGER PRIMARY KEY,
    name BLOB NOT NULL UNIQUE,
    number INTEGER,
    statements INTEGER NOT NULL,
    at INTEGER NOT NULL,
    outcome BLOB NOT NULL
);
";

/// The first version in which groups can have SQL permissions.
pub(crate) fn sql_permissions_version() -> u64 {
    version_of(SQL_PERMISSIONS)
}

/// `host` is the DNS name and port of a member, or NULL. `address` is what the name last resolved to.
const HOSTS: &str = "
ALTER TABLE core_cluster_members ADD COLUMN host TEXT;
";

/// Version 16 changes no table. It records that all members know probes and the preferred failure domain.
const PROBES: &str = "
-- Probes between voters.
";

/// [`Level::SAVEPOINTS`](crate::db::Level::SAVEPOINTS) records that all members apply the SQL that frameworks send. It
/// leaves no table, but must change the schema: only then does a running member switch to the new rules.
const SAVEPOINTS: &str = "
CREATE TABLE core_cluster_rules (unused);
DROP TABLE core_cluster_rules;
";

/// Version 18. Users that are added from now on get an ID that is never reused,
/// which separates their idempotency keys from those of an earlier user with the same name.
const USER_IDS: &str = "
-- The fair write lock, and reports of progress.
CREATE TABLE core_cluster_user_ids (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT NOT NULL UNIQUE);
CREATE TRIGGER core_cluster_user_id_added AFTER INSERT ON core_cluster_users BEGIN
    REPLACE INTO core_cluster_user_ids (name) VALUES (NEW.name);
END;
CREATE TRIGGER core_cluster_user_id_removed AFTER DELETE ON core_cluster_users BEGIN
    DELETE FROM core_cluster_user_ids WHERE name = OLD.name;
END;
";

/// [`Level::SECURE_RANDOM`](crate::db::Level::SECURE_RANDOM). It must change the schema, like [`SAVEPOINTS`].
///
/// `join_id` identifies a member from its join to its departure; NULL stands for `id`. `core_cluster_departures` has
/// the newest removals. Reservations from before this level are not continued: see `changes/removal.rs`.
const JOIN_IDS: &str = "
ALTER TABLE core_cluster_members ADD COLUMN join_id INTEGER;
CREATE TABLE core_cluster_departures (
    number INTEGER PRIMARY KEY,
    join_id INTEGER NOT NULL UNIQUE,
    forced INTEGER NOT NULL
);
DELETE FROM core_cluster_settings WHERE name GLOB 'removal_of_*';
CREATE TABLE IF NOT EXISTS core_cluster_key_probe (
    id INTEGER PRIMARY KEY,
    parent INTEGER REFERENCES core_cluster_key_probe DEFERRABLE INITIALLY DEFERRED
) WITHOUT ROWID;
";

/// Version 20. `abandoned_joins.rs` describes the table.
const ACCESS_CHECKS: &str = "
CREATE TABLE core_cluster_abandoned_joins (
    number INTEGER PRIMARY KEY,
    join_id INTEGER NOT NULL,
    name TEXT NOT NULL,
    address TEXT NOT NULL,
    certificate TEXT NOT NULL
);
";

/// Version 21. `migrations.rs` describes the table.
const MIGRATION_CHECKSUMS: &str = "
CREATE TABLE core_cluster_migrations (
    module TEXT NOT NULL,
    number INTEGER NOT NULL,
    checksum TEXT NOT NULL,
    PRIMARY KEY (module, number, checksum)
) WITHOUT ROWID;
";

/// Version 22, [`Level::MIGRATION_RUNS`](crate::db::Level::MIGRATION_RUNS).
///
/// `declarations` lists the SQL functions and collations that a member declares, as a JSON array. It is NULL until the
/// member has recorded them, and after an upgrade has left the member out.
///
/// `request_records.rs` describes `core_cluster_operations`.
const DECLARATIONS: &str = "
ALTER TABLE core_cluster_migrations ADD COLUMN has_run INTEGER NOT NULL DEFAULT 1;
ALTER TABLE core_cluster_members ADD COLUMN declarations TEXT;
CREATE TABLE core_cluster_operations (
    id INTEGER PRIMARY KEY,
    owner TEXT NOT NULL,
    key TEXT,
    digest BLOB NOT NULL,
    caller TEXT NOT NULL,
    request TEXT NOT NULL,
    member TEXT NOT NULL,
    join_id INTEGER NOT NULL,
    process INTEGER NOT NULL,
    run INTEGER NOT NULL,
    lock TEXT,
    lock_group INTEGER,
    retention INTEGER NOT NULL,
    started_at INTEGER NOT NULL,
    ended_at INTEGER,
    expires_at INTEGER,
    size INTEGER NOT NULL,
    cause TEXT,
    status INTEGER,
    head TEXT,
    body BLOB,
    UNIQUE (owner, key)
);
CREATE INDEX core_cluster_operations_by_expiry ON core_cluster_operations (expires_at, run);
CREATE TABLE core_cluster_operation_usage (
    owner TEXT PRIMARY KEY,
    records INTEGER NOT NULL,
    bytes INTEGER NOT NULL
) WITHOUT ROWID;
CREATE TRIGGER core_cluster_operation_added AFTER INSERT ON core_cluster_operations BEGIN
    INSERT INTO core_cluster_operation_usage VALUES (NEW.owner, 1, NEW.size)
    ON CONFLICT DO UPDATE SET records = records + 1, bytes = bytes + NEW.size;
END;
CREATE TRIGGER core_cluster_operation_resized AFTER UPDATE OF size ON core_cluster_operations BEGIN
    UPDATE core_cluster_operation_usage SET bytes = bytes + NEW.size - OLD.size WHERE owner = NEW.owner;
END;
CREATE TRIGGER core_cluster_operation_removed AFTER DELETE ON core_cluster_operations BEGIN
    UPDATE core_cluster_operation_usage SET records = records - 1, bytes = bytes - OLD.size WHERE owner = OLD.owner;
    DELETE FROM core_cluster_operation_usage WHERE owner = OLD.owner AND records = 0;
END;
ALTER TABLE core_cluster_tickets ADD COLUMN failure_domain INTEGER;
ALTER TABLE core_certificates ADD COLUMN is_ca_enabled INTEGER NOT NULL DEFAULT 0;
";

/// Version 23: the features of 0.1.17.
const DECLARED_ARITIES: &str = "
ALTER TABLE core_certificates ADD COLUMN ca_settings TEXT NOT NULL DEFAULT '{}';
-- The numbers of arguments of the functions in `declarations`, as a JSON object. NULL while they are unknown.
ALTER TABLE core_cluster_members ADD COLUMN arities TEXT;
ALTER TABLE core_cluster_operations ADD COLUMN canonical_digest BLOB;
ALTER TABLE core_cluster_operations ADD COLUMN undone TEXT;
";

/// Version 24: the features of 0.1.18.
///
/// A [pending jump](super::pending_jumps) has a counter as JSON, and the least number that it may issue.
///
/// A definition is the `spec` of one of the application's CRDs, which was in force after the restore with that number.
const RISING_NUMBERS: &str = "
CREATE TABLE core_cluster_pending_jumps (counter TEXT PRIMARY KEY, least INTEGER NOT NULL) WITHOUT ROWID;
-- For a page of an owner's records, and for the time at which a full owner has room again.
CREATE INDEX core_cluster_operations_by_owner ON core_cluster_operations (owner);
CREATE INDEX core_cluster_operations_by_owner_expiry ON core_cluster_operations (owner, expires_at);
CREATE TABLE core_cluster_definitions (name TEXT PRIMARY KEY, restore INTEGER NOT NULL, spec TEXT NOT NULL);
";

/// Version 25: the features of 0.2.0.
const SAFE_DEFAULTS: &str = "
-- Members follow the rules of 0.2.0.
-- For a credential that its holder may renew: the admin's invitation that it descends from, and the granted seconds.
ALTER TABLE core_cluster_credentials ADD COLUMN origin TEXT;
ALTER TABLE core_cluster_credentials ADD COLUMN lifetime INTEGER;
-- The predecessors of such a credential, by which it can still be revoked.
CREATE TABLE core_cluster_replaced_credentials (
    origin TEXT NOT NULL,
    fingerprint TEXT NOT NULL,
    PRIMARY KEY (origin, fingerprint)
) WITHOUT ROWID;
CREATE TRIGGER core_cluster_credential_removed AFTER DELETE ON core_cluster_credentials
WHEN OLD.origin IS NOT NULL
    AND NOT EXISTS (SELECT 1 FROM core_cluster_credentials WHERE user = OLD.user AND origin = OLD.origin) BEGIN
    DELETE FROM core_cluster_replaced_credentials WHERE origin = OLD.origin;
END;
-- A row if an earlier version, which did not overwrite deleted rows, has written the database.
CREATE TABLE core_cluster_uncleared (unused);
INSERT INTO core_cluster_uncleared SELECT NULL FROM core_cluster_members LIMIT 1;
-- For the checksum of a migration's text, the checksum of the same script without its comments.
CREATE TABLE core_cluster_migration_code (checksum TEXT PRIMARY KEY, code TEXT NOT NULL) WITHOUT ROWID;
-- The member that runs a job which the job runner of this generation lacks. The number grows with each claim.
CREATE TABLE core_cluster_job_claims (
    job TEXT PRIMARY KEY,
    member INTEGER NOT NULL,
    generation INTEGER NOT NULL,
    number INTEGER NOT NULL
) WITHOUT ROWID;
-- The application's kinds that the built-in roles keep covering, also after the restore of a backup that lacks them.
CREATE TABLE core_cluster_granted_kinds (name TEXT PRIMARY KEY) WITHOUT ROWID;
INSERT INTO core_cluster_granted_kinds SELECT name FROM core_cluster_definitions;
-- The operator's choice for a member, and as JSON for the members that join with a token or a ticket.
ALTER TABLE core_cluster_members ADD COLUMN never_leads INTEGER NOT NULL DEFAULT 0;
ALTER TABLE core_token_records ADD COLUMN role TEXT;
ALTER TABLE core_cluster_tickets ADD COLUMN role TEXT;
-- The marks of a backup's members that have not joined this cluster yet.
CREATE TABLE core_cluster_kept_marks (name TEXT PRIMARY KEY, labels, never_votes, never_leads) WITHOUT ROWID;
";

/// [`Level::EXACT_GUARDS`](crate::db::Level::EXACT_GUARDS): the features of 0.3.0.
const EXACT_GUARDS: &str = "
-- Members follow the rules of 0.3.0.
-- The users of the newest 1,000 changes, so that a member reloads only those.
CREATE TABLE core_cluster_user_changes (number INTEGER PRIMARY KEY, name TEXT NOT NULL);
CREATE TRIGGER core_cluster_user_changes_trimmed AFTER INSERT ON core_cluster_user_changes BEGIN
    DELETE FROM core_cluster_user_changes WHERE number <= NEW.number - 1000;
END;
CREATE TRIGGER core_cluster_user_inserted AFTER INSERT ON core_cluster_users BEGIN
    INSERT INTO core_cluster_user_changes (name) VALUES (NEW.name);
END;
CREATE TRIGGER core_cluster_user_updated AFTER UPDATE ON core_cluster_users BEGIN
    INSERT INTO core_cluster_user_changes (name) VALUES (OLD.name), (NEW.name);
END;
CREATE TRIGGER core_cluster_user_deleted AFTER DELETE ON core_cluster_users BEGIN
    INSERT INTO core_cluster_user_changes (name) VALUES (OLD.name);
END;
CREATE TRIGGER core_cluster_credential_inserted AFTER INSERT ON core_cluster_credentials BEGIN
    INSERT INTO core_cluster_user_changes (name) VALUES (NEW.user);
END;
CREATE TRIGGER core_cluster_credential_updated AFTER UPDATE ON core_cluster_credentials BEGIN
    INSERT INTO core_cluster_user_changes (name) VALUES (OLD.user), (NEW.user);
END;
CREATE TRIGGER core_cluster_credential_deleted AFTER DELETE ON core_cluster_credentials BEGIN
    INSERT INTO core_cluster_user_changes (name) VALUES (OLD.user);
END;
ALTER TABLE core_cluster_operations ADD COLUMN progress TEXT;
ALTER TABLE core_cluster_operations ADD COLUMN cancel_requested_at INTEGER;
";

/// The error message for a call that needs an upgrade first.
pub(crate) const UPGRADING: &str =
    "this is available once all members have this version; `microctl cluster list` shows those that need the upgrade";

/// The first version in which the cluster has users. They also authenticate while the cluster waits for its conversion.
pub(crate) fn users_version() -> u64 {
    version_of(USERS)
}

/// Whether this replica has a table.
pub fn has_table(db: &rusqlite::Connection, name: &str) -> rusqlite::Result<bool> {
    db.query_row("SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = ?1)", [name], |row| row.get(0))
}

fn version_of(update: &str) -> u64 {
    INTERNAL.iter().position(|known| *known == update).map_or(u64::MAX, |index| index as u64 + 1)
}

/// A database with the cluster's own tables, and permission to write them. It works until the returned cluster is
/// dropped.
#[cfg(test)]
#[allow(clippy::unwrap_used)]
pub(crate) async fn database() -> (microcluster_db::internal::harness::Cluster, crate::db::Database) {
    use crate::db::AsInternal;
    let cluster = microcluster_db::internal::harness::Cluster::new(1).await;
    let db = cluster.db(1).internal().core();
    for update in INTERNAL {
        db.sql(update, vec![], crate::db::Consistency::Linearizable).await.unwrap();
    }
    (cluster, db)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::Level;

    #[test]
    fn each_level_is_the_position_of_its_update() {
        for (update, level) in [
            (SETTINGS, Level::SQLITE_COMPATIBILITY),
            (WORK_LIMITS, Level::WORK_LIMITS),
            (SAVEPOINTS, Level::SAVEPOINTS),
            (JOIN_IDS, Level::SECURE_RANDOM),
            (DECLARATIONS, Level::MIGRATION_RUNS),
            (RISING_NUMBERS, Level::RENEWED_KEYS),
            (SAFE_DEFAULTS, Level::MIGRATION_CODES),
            (EXACT_GUARDS, Level::EXACT_GUARDS),
        ] {
            assert_eq!(version_of(update), level, "{update}");
        }
        assert!(JOIN_IDS.contains(microcluster_db::internal::KEY_PROBE_TABLE));
    }
}

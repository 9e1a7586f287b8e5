//! Routes for the replicated database: SQL, backup and restore.

use std::borrow::Cow;

use http::Method;
use microcluster_client::{SqlBatch, SqlDump, SqlRequest, SqlResults};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use super::row::{delete, get, post};
use crate::api::handlers::{activity, backup, bench, control_sql, database, sql};
use crate::api::limits::body_limits::SQL_BODY_MAX;
use crate::api::openapi::Success;
use crate::api::rbac::VIEWERS;
use crate::api::route::{Phase, Route};

const TIMEOUT: &str = "How long a write may execute, in milliseconds. The default is the member's `--write-timeout`.";

const SQL_ERRORS: &[(u16, &str)] = &[
    (400, "The SQL is invalid or not allowed, the parameters do not match, or it timed out or was cancelled."),
    (409, "A unique constraint was violated, or a restore has undone the write with this `Idempotency-Key`."),
    (413, "The result is too large."),
    (422, "An earlier request has used the `Idempotency-Key` for different statements."),
    (500, "A restore has possibly undone the write with this `Idempotency-Key`, which does not run again."),
    (503, "There is no quorum, or too many requests are queued. Nothing was changed."),
    (504, "The request timed out; whether the statements ran is unknown."),
];

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/core/1.0/backup", "Back up the whole cluster", backup::backup_take)
            .target()
            .long()
            .with_secrets()
            .details(
                "Returns one file with a consistent snapshot of the database at one log entry. Writes continue during \
                 the backup. The file contains the cluster's private keys.",
            )
            .flag("local", "`1` or `true`: back up this member's local replica, even without a quorum.")
            .returns(Success::File(
                "application/gzip",
                "The backup as `tar.gz`. An incomplete transfer is aborted with an error.",
            ))
            .fails(503, "There is no quorum.")
            .fails(507, "The member's disk has filled up during the copy."),
        post("/core/1.0/backup/flush", "Upload the remaining log to S3", backup::backup_flush)
            .leader()
            .long()
            .details("Returns once the bucket can restore all writes that were acknowledged before the request.")
            .fails(409, "The leader has no bucket.")
            .fails(502, "S3 fails, or the prefix belongs to another cluster."),
        post("/core/1.0/backup/take-over", "Make this cluster the owner of its S3 prefix", backup::backup_take_over)
            .leader()
            .long()
            .details(
                "The previous owner stops writing to the prefix, and this cluster's retention applies to the existing \
                 backups. Returns once the bucket has a full backup of this cluster.",
            )
            .fails(409, "The leader has no bucket.")
            .fails(502, "S3 fails, or the leader lacks the key that the prefix needs."),
        // Phase::Member, because a restore can fix an application that waits for an upgrade.
        post("/core/1.0/restore", "Restore the application's tables", backup::backup_restore)
            .target()
            .long()
            .body_max(usize::MAX)
            .details(
                "The body is a backup, an SQLite file or an SQL script of any size. All members replace their tables \
                 atomically. Membership, certificates and keys are unchanged.",
            )
            .flag(
                "users",
                "`1` or `true`: also restore the backup's users, and the cluster certificate that they trust.",
            )
            .query(
                "schema_version",
                "How many of the application's migrations an SQLite file or SQL script has. The cluster applies the \
                 rest. By default the number is inferred from the file.",
            )
            .query("accept_change", "The IDs of edited migrations that the error of a restore names, with commas.")
            .flag("accept_access", "`1` or `true`: accept that access returns which the cluster does not grant now.")
            .flag(
                "replaced",
                "`1` or `true`, without a body: undo the last restore on this member by bringing back the tables that \
                 it replaced.",
            )
            .fails(400, "The file cannot be restored; the message says why. Nothing was changed.")
            .fails(404, "This member has no replaced tables.")
            .fails(409, "The tables are too new or bring back access, or another restore is running on this member.")
            .fails(503, "Too few members are reachable.")
            .fails(507, "The member has too little free disk space for the file."),
        post("/core/1.0/database/verify", "Verify that the members' replicas match", database::database_verify)
            .details(
                "Compares all replicas at the same log index. A member that differs from the majority is rebuilt from \
                 the others.",
            )
            .fails(503, "Too few members are reachable.")
            .fails(504, "The comparison timed out."),
        get("/core/1.0/database/progress", "List the progress of long steps", database::progress_list)
            .target()
            .without_quorum()
            .reserved()
            .groups(&[VIEWERS])
            .phase(Phase::Always)
            .details("Snapshots, verifications, backups, restores and vacuums, on all reachable members."),
        get("/core/1.0/database/activity", "List running statements and transactions", activity::activity_list)
            .admins()
            .details(
                "From all reachable members, longest first. A `write` or a `transaction` holds the cluster's write \
                 lock. Reads are listed once they have run for a few milliseconds.",
            ),
        delete("/core/1.0/database/activity/{id}", "Cancel a statement or transaction", activity::statement_cancel)
            .without_quorum()
            .admins()
            .details("Its client gets a 400, and nothing is changed.")
            .fails(404, "It has finished, or is already committed."),
        post("/core/control/bench", "Run one transaction of `microctl bench`", bench::bench_increment)
            .on_socket()
            .bounded()
            .attached()
            .untraced()
            .details("Reads and increments a row of the table `microctl_bench` in a closure transaction.")
            .query("row", "The row's id."),
        post("/core/1.0/database/repair/{name}", "Repair the replicas from one member", database::database_repair)
            .leader()
            .long()
            .details(
                "For replicas that the cluster does not repair by itself. Each request takes one step: it makes the \
                 named member the leader, or has the others rebuilt. Repeat it until `is_complete` is `true`.",
            )
            .fails(404, "There is no member of that name.")
            .fails(409, "The member is corrupt, may never vote, or is outvoted; or another differs again.")
            .fails(503, "A member cannot be compared."),
        delete(
            "/core/1.0/database/repair-warnings",
            "Dismiss the warnings about repaired replicas",
            database::repair_warnings_dismiss,
        )
        .details("For all members that were rebuilt because their rows differed. Their old databases stay."),
        get("/core/control/sql", "Dump the database as SQL over the control socket", control_sql::control_sql_dump)
            .with_secrets()
            .on_socket()
            .bounded()
            .phase(Phase::CurrentOrFailedUpgrade)
            .details("Equivalent to `GET /core/internal/sql`, for clients of the Go daemon.")
            .flag("schema", "`1` or `true`: dump only the schema.")
            .returns(Success::of::<SqlDump>())
            .fails(413, "The database is too large for one response."),
        post("/core/control/sql", "Run SQL over the control socket", control_sql::control_sql_run)
            .keyed_sql()
            .on_socket()
            .bounded()
            .phase(Phase::CurrentOrFailedUpgrade)
            .body_max(SQL_BODY_MAX)
            .untraced()
            .details(
                "For clients of the Go daemon. Values are encoded as the Go daemon encodes them: depending on a \
                 column's declared type, numbers become `true` or `false` and timestamps become RFC 3339. A blob is \
                 returned as a string if it is valid UTF-8. An empty set of rows is `null`.",
            )
            .query("timeout_ms", TIMEOUT)
            .fails_with(SQL_ERRORS),
        get("/core/internal/sql", "Dump the database as SQL", sql::database_dump)
            .with_secrets()
            .bounded()
            .sql_users()
            .phase(Phase::CurrentOrFailedUpgrade)
            .details(
                "Returns statements that recreate the application's tables in a new `sqlite3` file or in another \
                 cluster. They omit the cluster's system tables and the rows of credential tables, which only a \
                 backup has. A user who is not an admin gets only the tables that they may read.",
            )
            .flag("schema", "`1` or `true`: dump only the schema.")
            .flag(
                "stream",
                "`1` or `true`: stream the SQL script, of any size, instead of returning JSON. A complete script ends \
                 with the line `COMMIT;`.",
            )
            .flag(
                "product",
                "`1` or `true`, with `schema` and `stream`: omit the cluster's system tables from the schema.",
            )
            .returns(Success::of::<SqlDump>())
            .or_returns("application/sql", "string")
            .fails(413, "The database is too large for one response; use `stream`."),
        // Attached, because the database finishes a write without its caller.
        post("/core/internal/sql", "Run SQL", sql::statements_run)
            .keyed_sql()
            .target()
            .bounded()
            .sql_users()
            .phase(Phase::CurrentOrFailedUpgrade)
            .body_max(SQL_BODY_MAX)
            .typed_body()
            .attached()
            .untraced()
            .details(
                "All statements of a request run in one atomic transaction. Integers keep their full 64-bit \
                 precision, and results have a blob as the string `x'…'`. With the header `Idempotency-Key`, \
                 a UUID or `CLIENT:NUMBER`, a retried request returns its first response and does not run again. \
                 A write continues if its client disconnects, unless the request has the header \
                 `Microcluster-Cancel-On-Disconnect`.",
            )
            .returns(Success::of::<SqlResults>())
            .fails(403, "The user's SQL permissions do not allow a statement. Nothing was changed.")
            .query("timeout_ms", TIMEOUT)
            .flag(
                "tagged",
                "`1` or `true`: return a string that looks like a blob or an infinite number as `{\"text\": …}`.",
            )
            .fails_with(SQL_ERRORS),
        // For the prompt of `microctl sql`, and so not in the reference. Applications use Hrana.
        Route::new(Method::POST, "/core/internal/sql/session", sql::session_run)
            .bounded()
            .sql_users()
            .target()
            .phase(Phase::CurrentOrFailedUpgrade)
            .body_max(SQL_BODY_MAX)
            .attached()
            .untraced(),
    ]
}

/// One SQL script, or several statements with their own parameters.
impl JsonSchema for sql::SqlCall {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Statements".into()
    }

    fn json_schema(schemas: &mut SchemaGenerator) -> Schema {
        json_schema!({ "anyOf": [schemas.subschema_for::<SqlRequest>(), schemas.subschema_for::<SqlBatch>()] })
    }
}

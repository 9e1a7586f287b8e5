//! The routes of the replicated database: SQL, backups and restores.

use std::borrow::Cow;

use microcluster_client::{SqlBatch, SqlDump, SqlRequest, SqlResults};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use super::row::{get, post};
use crate::api::handlers::{backup, control_sql, database, sql};
use crate::api::openapi::Success;
use crate::api::routes::{Phase, Route};

const SQL_ERRORS: &[(u16, &str)] = &[
    (400, "Wrong SQL, SQL that is not allowed here, or parameters that do not fit."),
    (409, "A unique constraint, or a conflict with another transaction."),
    (413, "The result is too large."),
    (503, "No quorum, or too many requests wait already. Nothing was done."),
    (504, "A timeout; whether the statements ran is unknown."),
];

/// Enough for 16 MiB of SQL, because JSON writes a quote or a line end in two bytes.
const SQL_BODY_MAX: usize = 33 << 20;

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/core/1.0/backup", "Back up the whole cluster", backup::backup_take)
            .details(
                "One file with the database as it was at one log entry, while writes go on. It has the keys of the \
                 cluster.",
            )
            .flag("local", "`1` or `true`: what this member has, also without a quorum.")
            .answers(Success::File("application/gzip", "The backup, `tar.gz`. An incomplete one ends with an error."))
            .fails(503, "There is no quorum.")
            .fails(507, "The disk of the member has no room for a copy."),
        // Phase::Member, because a restore can mend a product that waits for an upgrade.
        post("/core/1.0/restore", "Restore the tables of the product", backup::backup_restore)
            .body_max(usize::MAX)
            .details(
                "The body is a backup, an SQLite file, or SQL text, of any length. All members replace their tables \
                 as one change; the members, their certificates and their keys stay.",
            )
            .flag(
                "users",
                "`1` or `true`: a backup also brings its users, and the certificate by which they know the cluster.",
            )
            .flag(
                "replaced",
                "`1` or `true`, without a body: the tables come back that the last restore on this member has \
                 replaced.",
            )
            .fails(400, "The file cannot be restored; the message says why. Nothing was changed.")
            .fails(404, "This member keeps no replaced tables.")
            .fails(409, "The tables are newer than the cluster, or another restore runs on this member.")
            .fails(503, "Too few members can be reached, or some have an earlier version.")
            .fails(507, "The disk of the member has no room for the file."),
        post("/core/1.0/database/verify", "Compare the databases of the members", database::database_verify)
            .details("All at the same index of the log. A member that differs from most is rebuilt from the others.")
            .fails(503, "Too few members can be reached.")
            .fails(504, "The comparison took too long."),
        get("/core/control/sql", "Show the database as SQL over the control socket", control_sql::control_sql_dump)
            .on_socket()
            .bounded()
            .phase(Phase::Repair)
            .details("The same, for clients of the Go daemon.")
            .flag("schema", "`1` or `true`: the schema alone.")
            .fails(413, "The database is too large for one answer."),
        post("/core/control/sql", "Run SQL over the control socket", control_sql::control_sql_run)
            .on_socket()
            .bounded()
            .phase(Phase::Repair)
            .body_max(SQL_BODY_MAX)
            .untraced()
            .details(
                "For clients of the Go daemon, with values as the Go daemon writes them: the declared type of a \
                 column turns numbers into `true` or `false`, and times into RFC 3339. A blob is a text if it is \
                 valid UTF-8. No rows are `null`.",
            )
            .fails_with(SQL_ERRORS),
        get("/core/internal/sql", "Show the database as SQL", sql::database_dump)
            .bounded()
            .admins()
            .phase(Phase::Repair)
            .details("Statements that restore the database in a new file of `sqlite3` or in another cluster.")
            .flag("schema", "`1` or `true`: the schema alone.")
            .flag(
                "stream",
                "`1` or `true`: the text itself instead of JSON, of any length. A complete text ends with the line \
                 `COMMIT;`.",
            )
            .flag("product", "`1` or `true`, with `stream`: without the cluster's own tables, for another cluster.")
            .answers(Success::of::<SqlDump>())
            .or_answers("application/sql", "string")
            .fails(413, "The database is too large for one answer; ask for a stream."),
        // Attached, because the database finishes a write without its caller.
        post("/core/internal/sql", "Run SQL", sql::statements_run)
            .bounded()
            .admins()
            .phase(Phase::Repair)
            .body_max(SQL_BODY_MAX)
            .attached()
            .untraced()
            .details(
                "All statements of a request are one atomic transaction. Integers are exact to 64 bits, a blob is the \
                 text `x'…'`. With the header `Idempotency-Key: CLIENT:NUMBER`, a request that is repeated gets its \
                 first answer, and does not run again.",
            )
            .answers(Success::of::<SqlResults>())
            .fails_with(SQL_ERRORS),
    ]
}

/// One text, or several statements with their own parameters.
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

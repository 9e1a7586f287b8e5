//! Routes for the records of tracked requests.

use super::row::{delete, get, post};
use crate::api::handlers::operations;
use crate::api::route::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/core/1.0/operations", "List the operations", operations::operations_list)
            .all_users()
            .bounded()
            .details(
                "Users other than admins see only their own. To get an operation's response, repeat its request with \
                 the same `Idempotency-Key`.",
            )
            .query("key", "Only the operations with this idempotency key.")
            .query("limit", "The maximum number of operations, up to 10000. Default: 100.")
            .fails(400, "The limit is invalid."),
        delete("/core/1.0/operations", "Delete a caller's finished operations", operations::operations_delete)
            .details(
                "Makes room below the caller's limit, and returns the number of deleted records. A request whose \
                 record is deleted runs again if it is repeated. Running and interrupted operations stay.",
            )
            .query("owner", "The caller: `user NAME`, `members`, `anonymous` or `client DIGEST`.")
            .query("older_than_seconds", "Only the operations that finished at least this long ago. Default: all.")
            .fails(400, "The owner is missing, or the age is invalid.")
            .fails(404, "The caller has no recorded operations."),
        get("/core/1.0/operations/support", "Show whether a route honours keys", operations::key_support_show)
            .all_users()
            .details("True if the application's route records its requests, and all members are upgraded.")
            .query("method", "The request's method, such as `POST`.")
            .query("path", "The request's path, without its query.")
            .fails(400, "A parameter is missing."),
        post("/core/1.0/operations/{id}/abandon", "Abandon a running operation", operations::operation_abandon)
            .details(
                "Marks it as interrupted, and frees its lock. Its handler can no longer write to the database, but is \
                 not stopped.",
            )
            .fails(404, "There is no operation with that ID.")
            .fails(409, "The operation has finished."),
    ]
}

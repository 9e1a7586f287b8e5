//! Starts a transaction of a session under the write lock.

use crate::database::Database;
use crate::entry::{Error, Statement};
use crate::write::AsyncTransaction;

/// Takes the write lock, and applies the session's settings.
pub(super) async fn begin(database: &Database, directives: Vec<Statement>) -> Result<AsyncTransaction, Error> {
    let transaction = database.begin().await?;
    for directive in directives {
        transaction.execute(&directive.sql, ()).await?;
    }
    Ok(transaction)
}

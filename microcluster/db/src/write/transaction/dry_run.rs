//! Runs a plain write of a [repeated access check](crate::write::repeated_check) as a transaction, because only that
//! can return its results and still be rolled back.

use std::sync::Arc;

use microcluster_client::sql::statements;

use super::{Start, Transaction, Transactions};
use crate::entry::{Body, Error, QueryResult, Statement};
use crate::sql::TransactionControl;
use crate::write::WriteContext;

impl Transactions {
    /// Returns the result of each statement of `body`.
    pub async fn dry_run(self: &Arc<Self>, caller: &WriteContext, body: Body) -> Result<Vec<QueryResult>, Error> {
        let split = |text: Statement| match text.parameters.is_empty() {
            true => statements(&text.sql).map(|statement| Statement::new(statement.text)).collect(),
            false => vec![text],
        };
        let all: Vec<Statement> = match body {
            Body::Statements(all) => all.to_vec(),
            Body::Script(script) => split(Statement::new(script)),
            Body::Parts { parts, .. } => parts.into_iter().flat_map(split).collect(),
            _ => return Err(Error::Refused { message: "an access check can write only with SQL".to_owned() }),
        };
        let execute = |transaction: &Transaction<'_>, it: &Statement| match TransactionControl::parse(&it.sql) {
            // A script may have its own `BEGIN` and `COMMIT`.
            Some(control) if !control.is_nested() => Ok(QueryResult::Changed { rows_affected: 0 }),
            _ => transaction.run.execute(&it.sql, it.parameters.clone()),
        };
        self.run(caller, Start::Locked, move |transaction| all.iter().map(|it| execute(transaction, it)).collect())
            .await
    }
}

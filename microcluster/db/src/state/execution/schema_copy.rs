//! An empty in-memory database with the replica's schema. It shows how a request changes the schema, and whether a
//! failure is independent of the state file.

use rusqlite::Connection;

use super::executor::{Executor, MachineError};
use super::replay::Rules;
use crate::entry::{Body, ClientWrite, Failure, Permissions, QueryResult, Request, RequestId, Scope, Statement};

pub(crate) struct SchemaCopy(Executor);

impl SchemaCopy {
    /// Copies the schema behind `connection`.
    pub fn of(connection: &Connection) -> rusqlite::Result<SchemaCopy> {
        let copy = Executor::open(":memory:".as_ref())?;
        copy.set_rules(Rules::of(connection)?)?;
        let mut definitions = connection.prepare(
            "SELECT sql FROM sqlite_schema WHERE sql NOT NULL
             ORDER BY CASE type WHEN 'table' THEN 1 WHEN 'index' THEN 2 WHEN 'view' THEN 3 ELSE 4 END, rowid",
        )?;
        let mut rows = definitions.query([])?;
        while let Some(row) = rows.next()? {
            // The tables of a virtual table exist already.
            drop(copy.engine().execute_batch(row.get_ref(0)?.as_str().unwrap_or_default()));
        }
        drop(rows);
        drop(definitions);
        copy.engine_execute("BEGIN", [])?;
        Ok(SchemaCopy(copy))
    }

    /// Runs a request, whose changes stay.
    pub fn run(&self, request: &Request) -> Result<Result<Vec<QueryResult>, Failure>, MachineError> {
        self.0.run(request, false)
    }

    /// Runs statements of a user.
    pub fn run_parts(
        &self,
        parts: Vec<Statement>,
        permissions: Option<Permissions>,
    ) -> Result<Result<Vec<QueryResult>, Failure>, MachineError> {
        let id = RequestId { origin: 0, sequence: 0 };
        let body = Body::Parts { parts, is_piece: false };
        let body = Body::Client(Box::new(ClientWrite { permissions, key: None, body }));
        self.run(&Request { id, answered_below: 0, time_ms: 0, seed: 0, only_in_term: None, scope: Scope::User, body })
    }

    /// The connection, to read the schema.
    pub fn connection(&self) -> &Connection {
        self.0.engine()
    }
}

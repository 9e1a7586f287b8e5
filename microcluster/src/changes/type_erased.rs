//! The type-erased histories of an application and its modules, which the daemon runs.

use std::fmt;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, try_join_all};

use super::history::History;
use crate::db::{Database, Error};

/// Histories of any changes. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Histories(Vec<Arc<dyn Run>>);

trait Run: Send + Sync {
    fn run<'a>(&'a self, database: &'a Database) -> BoxFuture<'a, Result<(), Error>>;
}

impl<T: Send + Sync + 'static> Run for History<T> {
    fn run<'a>(&'a self, database: &'a Database) -> BoxFuture<'a, Result<(), Error>> {
        History::run(self, database).boxed()
    }
}

impl Histories {
    pub fn add<T: Send + Sync + 'static>(&mut self, history: &History<T>) {
        self.0.push(Arc::new(history.clone()));
    }

    pub fn append(&mut self, mut others: Histories) {
        self.0.append(&mut others.0);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads and shortens all histories until the database is closed.
    pub async fn run(&self, database: &Database) -> Result<(), Error> {
        try_join_all(self.0.iter().map(|history| history.run(database))).await.map(|_| ())
    }
}

impl fmt::Debug for Histories {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Histories").field(&self.0.len()).finish()
    }
}

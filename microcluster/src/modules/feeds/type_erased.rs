//! The type-erased histories of an application and its modules, which the daemon runs.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, try_join_all};
use tokio::sync::Semaphore;

use super::history::{History, READERS_MAX};
use crate::application::Application;
use crate::db::{Database, Error};
use crate::module::Module;

/// Histories of any changes. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Histories(Vec<Arc<dyn Run>>);

trait Run: Send + Sync {
    fn run<'a>(
        &'a self,
        database: &'a Database,
        readers: &'a Semaphore,
        trims_after: BoxFuture<'a, ()>,
    ) -> BoxFuture<'a, Result<(), Error>>;
}

impl<T: Send + Sync + 'static> Run for History<T> {
    fn run<'a>(
        &'a self,
        database: &'a Database,
        readers: &'a Semaphore,
        trims_after: BoxFuture<'a, ()>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        self.run_sharing(database, readers, trims_after).boxed()
    }
}

/// # Histories
impl Module {
    /// Runs a history of the module's own table, like [`Builder::history`](crate::Builder::history).
    pub fn history<T: Send + Sync + 'static>(self, history: &History<T>) -> Module {
        self.counter(history.counter()).declare::<Arc<dyn Run>>(Arc::new(history.clone()))
    }
}

impl Histories {
    /// The histories of tables that the application and its modules write themselves.
    pub fn declared(application: &Application) -> Histories {
        Histories(application.declared())
    }

    pub fn add<T: Send + Sync + 'static>(&mut self, history: &History<T>) {
        self.0.push(Arc::new(history.clone()));
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads and shortens all histories until the database is closed.
    pub async fn run(&self, database: &Database) -> Result<(), Error> {
        self.run_trimming_after(database, async {}.boxed()).await
    }

    /// Like [`Histories::run`], but shortens them only once `start` has completed.
    pub async fn run_trimming_after(&self, database: &Database, start: BoxFuture<'static, ()>) -> Result<(), Error> {
        let (readers, start) = (Semaphore::new(READERS_MAX), start.shared());
        let runs: Vec<_> =
            self.0.iter().map(|history| history.run(database, &readers, start.clone().boxed())).collect();
        try_join_all(runs).await.map(|_| ())
    }
}

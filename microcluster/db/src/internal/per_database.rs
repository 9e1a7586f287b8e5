//! The owner of whatever a daemon derives from its database and keeps in memory.
//!
//! A daemon opens another database when its member moves, is rebuilt or joins another cluster. Log indexes and versions
//! can repeat there with other data, so a cache cannot tell by them that it is outdated.

use std::sync::Arc;

use parking_lot::RwLock;

use crate::database::Database;
use crate::support::internal_handle::{AsInternal, Internal};

/// A cache that starts empty for each database.
#[derive(Debug, Default)]
pub struct PerDatabase<T>(RwLock<(u64, Arc<T>)>);

impl<T: Default> PerDatabase<T> {
    /// The cache of this database. Store only what was read from the same one.
    pub fn of(&self, database: &Database) -> Arc<T> {
        self.of_serial(database.internal().serial())
    }

    fn of_serial(&self, serial: u64) -> Arc<T> {
        if let (owner, cache) = &*self.0.read()
            && *owner == serial
        {
            return Arc::clone(cache);
        }
        let mut newest = self.0.write();
        if newest.0 < serial {
            *newest = (serial, Arc::default());
        }
        // Work that still has a closed database gets a cache of its own.
        if newest.0 == serial { Arc::clone(&newest.1) } else { Arc::default() }
    }
}

impl Internal<Database> {
    /// Identifies this database within the process. One that is opened later has a higher number, and none has 0.
    pub fn serial(&self) -> u64 {
        self.inner.shared.access_index.database
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[test]
    fn a_database_never_sees_the_values_of_another() {
        let cache = PerDatabase::<Mutex<&str>>::default();
        *cache.of_serial(1).lock() = "first";
        assert_eq!(*cache.of_serial(1).lock(), "first");
        assert_eq!(std::mem::replace(&mut *cache.of_serial(2).lock(), "second"), "");
        assert_eq!(std::mem::replace(&mut *cache.of_serial(1).lock(), "late"), "");
        assert_eq!(*cache.of_serial(2).lock(), "second");
    }
}

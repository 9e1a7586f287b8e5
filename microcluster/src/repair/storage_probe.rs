//! Finds out whether a backup or a restore has failed because of the member's storage. SQLite's errors often lack that
//! of the operating system, and look like those of a bad file.

use std::fs::{self, File};
use std::io::{self, Write};

use crate::db::AsInternal;
use crate::node::Node;
use crate::tasks::blocking;

/// The error that a new file next to the database gets now, if any.
pub(crate) async fn storage_fault(node: &Node) -> Option<io::Error> {
    let probe = node.system_db.internal().restore_file();
    let try_file = move || -> io::Result<()> {
        let mut file = File::create(probe.path())?;
        file.write_all(&[0; 4096])?;
        file.sync_all()?;
        fs::read(probe.path())?;
        fs::remove_file(probe.path())
    };
    blocking("storage probe", try_file).await.ok()?.err()
}

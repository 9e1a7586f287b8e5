//! `microctl backup fetch` for a database that a rebuild has replaced.

use std::fs::File;
use std::io;
use std::path::Path;

use anyhow::Context as _;
use microcluster::NewFile;
use microcluster::db::LogEntries;
use microcluster_db::internal::offline_recovery::{Draft, OfflineError};
use microcluster_db::internal::support::tasks::blocking;

use super::bucket::private_folder;
use crate::cli::terminal::output::note;

/// Writes the database in the directory `from`, with its whole log applied, as an SQLite file.
pub(super) async fn fetch(from: &Path, to: &Path, skip: Vec<LogEntries>) -> anyhow::Result<()> {
    let (from, to, scratch) = (from.to_owned(), to.to_owned(), private_folder()?);
    let write = move || -> anyhow::Result<()> {
        let cannot = || format!("cannot write {}", to.display());
        let mut new_file = NewFile::create(&to).with_context(cannot)?;
        let draft = Draft::of_replaced(&from, scratch.path(), &skip).map_err(OfflineError::for_tool)?;
        for mut write in draft.skipped.iter().cloned() {
            write.kept_in = from.display().to_string();
            note(&format!("Warning: {write}."));
        }
        io::copy(&mut File::open(draft.path())?, &mut new_file).with_context(cannot)?;
        new_file.finish().with_context(cannot)
    };
    blocking("replay", write).await?
}

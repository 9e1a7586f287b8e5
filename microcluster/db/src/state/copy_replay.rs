//! Applies log entries to a copy of a member's state, which leaves the member's own files as they are.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use openraft::RaftLogReader;

use super::apply::{Applier, Skipping};
use super::error::ApplyError;
use super::replica::Replica;
use super::restore;
use super::snapshot::OwnState;
use super::unrepeatable_writes::UnrepeatableWrites;
use crate::entry::{Entry, is_restore};
use crate::support::progress::Meter;
use crate::support::tasks::blocking;

/// Applies `entries` to the file `copy`, which `applier` has open. A restore takes its file from `state_dir`.
pub(crate) fn apply_to_copy(
    mut applier: Applier,
    copy: &Path,
    state_dir: &Path,
    entries: &[Entry],
) -> Result<Applier, ApplyError> {
    for group in entries.chunk_by(|one, next| !is_restore(one) && !is_restore(next)) {
        match group {
            [entry] if is_restore(entry) => applier = apply_restore(applier, copy, state_dir, entry)?,
            group => drop(applier.apply(group)?),
        }
    }
    Ok(applier)
}

/// Finds all inherited writes that this binary cannot apply, so that one error can name them. `dir` has the state.
pub(super) async fn find_unrepeatable_writes(
    shared: &Arc<Replica>,
    dir: &Path,
) -> Result<Option<UnrepeatableWrites>, Box<dyn Error + Send + Sync>> {
    let mut log = shared.log.get().ok_or("the log is not open")?.clone();
    let state = OwnState::new(Arc::clone(shared));
    let state_dir = dir.to_owned();
    let copied = blocking("copy of the state", move || state.copy(&state_dir, &Meter::default()));
    let (meta, copy) = copied.await??;
    let path = copy.path().to_owned();
    let mut applier = blocking("dry run", move || Applier::open(&path)).await??;
    applier.skipping = Some(Skipping::within(&[]));
    let mut next = meta.last_log_id.map_or(0, |applied| applied.index + 1);
    let end = shared.inherited.last_index() + 1;
    while next < end {
        let entries = log.limited_get_log_entries(next, end).await?;
        next = entries.last().ok_or("the log lacks an entry")?.log_id.index + 1;
        let path = copy.path().to_owned();
        let state_dir = dir.to_owned();
        applier = blocking("dry run", move || apply_to_copy(applier, &path, &state_dir, &entries)).await??;
    }
    let writes = applier.skipping.take().and_then(Skipping::into_forbidden);
    // Closes the copy before it is removed.
    blocking("dry run", move || drop((applier, copy))).await?;
    Ok(writes)
}

/// Works on a copy of the restore file, because a restore consumes it.
fn apply_restore(mut applier: Applier, copy: &Path, state_dir: &Path, entry: &Entry) -> Result<Applier, ApplyError> {
    let needed = restore::needed_file(state_dir, entry)?;
    let file = copy.with_extension("restore");
    if needed.exists() {
        std::fs::copy(&needed, &file).map_err(ApplyError::Copy)?;
    }
    let (_, replaces) = restore::apply(&mut applier, copy, &file, entry)?;
    if replaces {
        let skipping = applier.skipping.take();
        drop(applier);
        std::fs::rename(&file, copy).map_err(ApplyError::Copy)?;
        applier = Applier::open(copy)?;
        applier.skipping = skipping;
    }
    Ok(applier)
}

//! Lets a stopped member start from its database as it is. If the only member of a cluster has lost its Raft log, that
//! is a recovery, because clients and backups may have seen writes that the database lacks.

use std::path::Path;

use super::reset_and_address::hold_member;
use super::{PreparedRecovery, RecoverError, member_config};
use crate::db::offline_recovery::Outline;
use crate::db::offline_recovery::salvage::{self, DamageReport};
use crate::error::chain;
use crate::membership::tables::members;
use crate::membership::trust_store::TrustSet;
use crate::repair::recovery_members::listed;
use crate::state_dir::StateDir;

const FROM_BACKUP: &str = "run `microctl reset`, start the daemon, and bootstrap a new cluster from a backup with \
                           `microctl init NAME ADDRESS --bootstrap --restore FILE`";

/// A member that can start after a salvage.
struct Salvageable {
    state: Outline,
    log_damage: Option<String>,
}

/// Says what corruption has affected.
pub(crate) fn inspect_database(path: &Path) -> Result<DamageReport, RecoverError> {
    let dir = hold_member(path)?;
    let Salvageable { state, log_damage } = examine(&dir)?;
    let mut report = salvage::inspect(&dir.database())?;
    report.log_damage = log_damage;
    report.applied_index = state.last.map_or(0, |last| last.index);
    Ok(report)
}

/// Accepts the database file as it is. Blocks, and needs a runtime.
pub(crate) fn salvage_database(path: &Path) -> Result<(), RecoverError> {
    let dir = hold_member(path)?;
    let Salvageable { state, log_damage } = examine(&dir)?;
    if log_damage.is_none() {
        return Ok(salvage::accept(&dir.database())?);
    }
    let recovery = PreparedRecovery::with_copy(dir, |from, _, to| Ok((salvage::copy(from, to)?, state)))?;
    let members = recovery.members().to_vec();
    recovery.commit_blocking(members).map(drop)
}

/// The next step for a member that cannot open its database, and knows no other member.
pub(crate) fn way_out(dir: &StateDir) -> String {
    match examine(dir) {
        Ok(_) => "to start from the database as it is, run `microctl cluster salvage`, which first says what may be \
                  wrong or lost"
            .to_owned(),
        Err(RecoverError::Database { source }) => chain(&*source),
        Err(error) => chain(&error),
    }
}

fn examine(dir: &StateDir) -> Result<Salvageable, RecoverError> {
    let rejected = |reason: String| RecoverError::Database { source: reason.into() };
    let hopeless = |cause: &str| {
        rejected(format!("no daemon can start from this database ({cause}). If no other member has one, {FROM_BACKUP}"))
    };
    let (state, rows) = match salvage::look(&dir.database(), members::all) {
        Err(error) if error.means_corruption() => return Err(hopeless(&chain(&error))),
        found => found?,
    };
    let log_damage = salvage::log_damage(&dir.database(), &state)?;
    if let Some(damage) = &log_damage {
        let (name, members) = (member_config(dir.path())?.name, listed(&rows, &state));
        // The lost entries may have added members.
        let trusted = TrustSet::load(&dir.truststore())?;
        if members.iter().map(|it| &it.name).chain(trusted.iter().map(|it| &it.name)).any(|other| *other != name) {
            return Err(rejected(format!(
                "{damage}. Nothing was changed, because the other members may have later writes: start the daemon, and \
                 they rebuild it. If they have no quorum, run `microctl cluster edit` on one whose files are intact. \
                 If there is none, {FROM_BACKUP}. FILE can also be state-N.db in database.removed/state"
            )));
        }
        if members.is_empty() {
            return Err(hopeless("it lists no member"));
        }
    }
    Ok(Salvageable { state, log_damage })
}

//! Regenerates a member's missing or empty `daemon.yaml` and cluster certificate from its database.

use std::path::Path;

use super::own_fingerprint;
use crate::certificates::tls::{KeyPair, SharedPair, install};
use crate::certificates::{self, CLUSTER};
use crate::config::MemberConfig;
use crate::db::offline_recovery::look;
use crate::error::Chain;
use crate::membership::tables::members;
use crate::state_dir::{FileError, StateDir, read_file};

/// Why a lost file was not regenerated. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RegenerateError {
    #[error(transparent)]
    File(#[from] FileError),
    /// Another version may be able to read the database, or this one when the disk works again.
    #[error(
        "it is missing, and cannot be restored from the database: {reason}; restore it from a copy, or discard \
         this member with `microctl reset`"
    )]
    Database { reason: String },
}

/// Regenerates the missing files if the database belongs to a member. That of an interrupted bootstrap does not.
pub(crate) fn regenerate_missing_files(dir: &StateDir) -> Result<(), RegenerateError> {
    if !dir.has_database() || dir.join_record().exists() {
        return Ok(());
    }
    if is_lost(&dir.daemon_config()) {
        let Some(config) = lost_config(dir)? else { return Ok(()) };
        dir.write_daemon_config(&config)?;
        let MemberConfig { name, address, servers, .. } = &config;
        tracing::warn!(member = %name, %address, ?servers, "restored the missing daemon.yaml from the database");
    }
    let paths = dir.key_pair(CLUSTER);
    if is_lost(&paths.certificate) || is_lost(&paths.key) {
        regenerate_cluster_certificate(dir)?;
    }
    Ok(())
}

/// A disk fault leaves a file empty or zeroed. Other invalid content may be an operator's edit, and is not overwritten.
fn is_lost(file: &Path) -> bool {
    let is_blank = |bytes: Vec<u8>| bytes.iter().all(|byte| *byte == 0 || byte.is_ascii_whitespace());
    !file.exists() || std::fs::read(file).is_ok_and(is_blank)
}

/// The configuration of the member with this database: the copy next to it, or else made from the member's row. `None`
/// after an interrupted bootstrap.
fn lost_config(dir: &StateDir) -> Result<Option<MemberConfig>, RegenerateError> {
    // The copy is written after `daemon.yaml`, so only a member has it.
    let copy = match read_file(&dir.daemon_config_copy()) {
        Err(error) if error.source.kind() == std::io::ErrorKind::InvalidData => None,
        copy => copy?,
    };
    if let Some((config, _)) = copy.and_then(|text| crate::yaml::from_str_tolerantly::<MemberConfig>(&text).ok()) {
        return Ok(Some(config));
    }
    // Earlier versions made no copy.
    let Ok(local) = own_fingerprint(dir) else { return Ok(None) };
    let (outline, rows) = match look(&dir.database(), members::all) {
        Ok(outcome) => outcome,
        // A bootstrap may have been interrupted before its database was complete.
        Err(e) if e.means_corruption() => return Ok(None),
        Err(e) => return Err(RegenerateError::Database { reason: Chain(&e).to_string() }),
    };
    // An interrupted bootstrap has one member and is in its first term. Each later start of that member begins another
    // term.
    let is_member = rows.len() > 1 || outline.vote.is_some_and(|vote| vote.leader_id.term > 1);
    let row = rows.into_iter().find(|row| row.has_certificate(local) && !row.role.is_joining());
    Ok(row.filter(|_| is_member).map(|row| MemberConfig {
        host: row.host,
        failure_domain: row.failure_domain,
        ..MemberConfig::new(row.id, row.identity.name, row.identity.address)
    }))
}

/// Regenerates the cluster's certificate from its table. If the table cannot be read, the start reports the missing
/// file.
fn regenerate_cluster_certificate(dir: &StateDir) -> Result<(), FileError> {
    let rows = match look(&dir.database(), certificates::all) {
        Ok((_, rows)) => rows,
        Err(e) => {
            tracing::warn!(error = %Chain(&e), "the cluster's certificate is missing, and the database cannot be read");
            return Ok(());
        }
    };
    let row = rows.into_iter().find(|row| row.name == CLUSTER);
    let pair = row.and_then(|row| {
        let pair = KeyPair::parse(&row.certificate, &row.key).ok()?;
        Some(SharedPair { pair, authority: row.authority })
    });
    if let Some(pair) = pair {
        install(dir, CLUSTER, &pair, true)?;
        tracing::warn!("the cluster's certificate or its key was missing, and was restored from the database");
    }
    Ok(())
}

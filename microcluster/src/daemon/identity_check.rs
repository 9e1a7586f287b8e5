//! Checks before a member starts that the cluster will recognise it, and that no other daemon runs as the same member.

use std::time::Duration;

use super::StartError;
use crate::certificates::tls::{self, KeyPair, LoadError};
use crate::config::MemberConfig;
use crate::db::offline_recovery::look;
use crate::error::chain;
use crate::membership::changes::already_running;
use crate::membership::local::{Peers, dns};
use crate::membership::tables::members::{self, MemberRow};
use crate::membership::trust_store::{Trust, TrustSet};
use crate::node::Node;
use crate::state::State;
use crate::state_dir::{SERVER_TRUSTED, StateDir};
use crate::tasks::blocking;

/// Timeout of the TLS handshake with this member's recorded address. A start may wait this long.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// What the state directory of a member holds.
pub(crate) struct StoredMember {
    pub config: MemberConfig,
    pub cluster: KeyPair,
    pub trusted: TrustSet,
}

impl StoredMember {
    /// What a running member has stored.
    pub fn of(node: &Node) -> StoredMember {
        let trusted = (*node.trust.current()).clone();
        StoredMember { config: node.config.current(), cluster: node.cluster_certificate.current(), trusted }
    }
}

/// Loads the member's key pair. With a pair other than the recorded one, the others would tell the member that it does
/// not belong to the cluster, and it would discard its membership.
pub(super) fn load_certificate(dir: &StateDir, member: &StoredMember) -> Result<KeyPair, StartError> {
    let copy = tls::load(dir, SERVER_TRUSTED).ok().flatten();
    let is_known = |pair: &KeyPair| {
        let certificate = pair.fingerprint();
        // Check both the trust store and the member's row, because either may lag behind a rotation.
        member.trusted.get(&certificate).is_some_and(|known| known.name == member.config.name)
            || stored_row(dir, member.config.id).map_or_else(
                || member.trusted.named(&member.config.name).is_none(),
                |row| row.has_certificate(certificate),
            )
    };
    let problem = match tls::load(dir, "server") {
        Ok(Some(pair)) if is_known(&pair) => return Ok(pair),
        // Versions before 0.1.4 kept no copy, and let the only member of a cluster run with any certificate.
        Ok(Some(pair)) if copy.is_none() && member.trusted.iter().count() == 1 => {
            tracing::warn!("the cluster has recorded another server.crt; run `microctl certificates set server`");
            return Ok(pair);
        }
        Ok(Some(_)) => "it was replaced, but the other members know this member by its previous certificate".to_owned(),
        Ok(None) => "it and its key are missing".to_owned(),
        Err(LoadError::KeyPair { source, .. }) => source.to_string(),
        Err(LoadError::Half { missing, .. }) => format!("{} is missing", missing.display()),
        Err(LoadError::File(error)) if error.source.kind() == std::io::ErrorKind::InvalidData => chain(&error),
        Err(error) => return Err(error.into()),
    };
    let restore = match copy.filter(is_known) {
        Some(_) => format!("Copy {SERVER_TRUSTED}.crt and {SERVER_TRUSTED}.key to server.crt and server.key"),
        None => "Restore the previous server.crt and server.key".to_owned(),
    };
    let reason = format!(
        "{problem}. Nothing was changed. {restore}; to rotate the certificate, provide the new pair as \
         server_next.crt and server_next.key"
    );
    Err(StartError::Content { path: dir.key_pair("server").certificate, reason })
}

/// Fails if a daemon with this member's certificate responds at its recorded address. This runs before Raft starts,
/// because two daemons with one id could vote twice.
pub(super) async fn check_not_running(state: &State, member: &StoredMember) -> Result<(), StartError> {
    let (id, name) = (member.config.id, &member.config.name);
    let Some(address) = member.trusted.named(name).map(|own| own.address) else { return Ok(()) };
    // In this case, binding the address detects another daemon.
    if address == state.settings().listens_on(member.config.address) && dns::is_local(address) {
        return Ok(());
    }
    let peers = Peers::new(&state.server_certificate().current().identity(), Trust::new(member.trusted.clone()));
    let peers = peers.map_err(|e| StartError::Tls { reason: e.to_string() })?;
    if !peers.identify(address, PROBE_TIMEOUT).await.is_ok_and(|found| found == *name) {
        return Ok(());
    }
    // A copy that `cluster edit` gave another address is a cluster of its own. Only its trust store is outdated.
    let dir = state.dir().clone();
    if blocking("own row", move || stored_row(&dir, id)).await?.is_some_and(|row| row.identity.address != address) {
        return Ok(());
    }
    Err(StartError::Content { path: state.dir().path().to_owned(), reason: already_running(name, address) })
}

/// A member's row in the closed database, if that can be read.
fn stored_row(dir: &StateDir, id: u64) -> Option<MemberRow> {
    let database = Some(dir.database()).filter(|database| database.exists())?;
    look(&database, members::all).ok()?.1.into_iter().find(|row| row.id == id)
}

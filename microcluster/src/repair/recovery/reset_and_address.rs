//! Offline changes to the state directory of a stopped daemon: reset and address change.

use std::net::TcpStream;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use microcluster_client::{Address, HostAddress, Name, ResetRequest};

use super::{MembersError, RecoverError, finish, local, member_config, regenerate_missing_files};
use crate::state_dir::{StateDir, data_copies, failed};
use crate::state_files;

/// Timeout of the check whether another member still listens at its address.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of a reset.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[doc(alias = "ResetResult")]
pub struct Forgotten {
    /// The name of the member. `None` if the daemon was not a member.
    pub name: Option<Name>,
    /// Where the database is kept. `None` if there was none, or it was deleted.
    pub kept: Option<PathBuf>,
    /// The other files and directories that may have a cluster's rows and keys: backups, and databases that earlier
    /// resets have kept. No reset deletes them, because they may be the last copies.
    pub other_copies: Vec<PathBuf>,
}

impl Forgotten {
    /// The result of a finished reset. Blocks.
    pub(crate) fn new(state_dir: &Path, name: Option<Name>, kept: Option<PathBuf>) -> Forgotten {
        let mut other_copies = data_copies(state_dir);
        other_copies.retain(|copy| Some(copy) != kept.as_ref());
        Forgotten { name, kept, other_copies }
    }
}

/// The result of changing a member's address.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Readdressed {
    /// The member.
    pub name: Name,
    /// Its previous address.
    pub before: Address,
    /// Whether the daemon is running, in which case the cluster already has the new address. Otherwise
    /// the member announces it at its next start.
    pub is_running: bool,
}

/// Makes a state directory ready to join or to begin a cluster.
pub(crate) fn reset(path: &Path, request: ResetRequest) -> Result<Forgotten, RecoverError> {
    let dir = hold(path)?;
    // A decided recovery first, because its database replaces the old one.
    finish(&dir)?;
    let name = member_config(dir.path()).ok().map(|config| config.name);
    let has_database = dir.has_database();
    if !has_database && name.is_none() && !dir.join_record().exists() {
        dir.set_aside_cluster_pair()?;
    }
    let place = dir.kept_database();
    // The daemon's next start runs the hook. Either file shows a member, because the other may be lost.
    let was_member = dir.daemon_config().exists() || dir.known_members().exists();
    let record_hook = || if was_member { dir.set_pending_post_remove(Some(true)) } else { Ok(()) };
    let recorded = record_hook();
    if request.delete_data { dir.mark_reset() } else { dir.mark_reset_keeping_database() }?;
    dir.reset()?;
    // A full disk must not prevent the reset, which may free space.
    recorded.or_else(|_| record_hook())?;
    Ok(Forgotten::new(dir.path(), name, (has_database && !request.delete_data).then_some(place)))
}

/// Gives a member another cluster address. When it starts, it resolves a DNS name and tells the cluster.
pub(crate) fn readdress(path: &Path, to: HostAddress) -> Result<Readdressed, RecoverError> {
    let dir = hold(path)?;
    let not_member = |reason: &str| RecoverError::NotMember { path: path.to_owned(), reason: reason.to_owned() };
    if dir.is_resetting() {
        return Err(not_member("it was removed from its cluster"));
    }
    finish(&dir)?;
    regenerate_missing_files(&dir)?;
    if dir.join_record().exists() {
        return Err(not_member("it was still joining; run `microctl reset`, and join with a new token"));
    }
    let mut config = member_config(dir.path())?;
    let before = config.address;
    let Some(address) = to.address() else {
        config.host = Some(to);
        dir.write_daemon_config(&config)?;
        return Ok(Readdressed { name: config.name, before, is_running: false });
    };
    // This only finds duplicates, so it is skipped if the database cannot be read.
    let members = local(dir.path()).map(|known| known.members).unwrap_or_default();
    if let Some(other) = members.into_iter().find(|other| other.name != config.name && other.address == address)
        // The address of a stopped member is free, as when two members swap theirs.
        && TcpStream::connect_timeout(&address.socket_addr(), PROBE_TIMEOUT).is_ok()
    {
        return Err(MembersError::AddressTwice { one: other.name, other: config.name, address }.into());
    }
    (config.address, config.host) = (address, None);
    dir.write_daemon_config(&config)?;
    Ok(Readdressed { name: config.name, before, is_running: false })
}

pub(super) fn hold_member(path: &Path) -> Result<StateDir, RecoverError> {
    let dir = hold(path)?;
    finish(&dir)?;
    member_config(dir.path()).map(|_| dir)
}

/// Locks a state directory. The calling user must be its owner.
fn hold(path: &Path) -> Result<StateDir, RecoverError> {
    if !path.try_exists().map_err(failed("inspect", path))? {
        return Err(RecoverError::NotMember { path: path.to_owned(), reason: "it does not exist".to_owned() });
    }
    check_owner(path)?;
    Ok(StateDir::open(path)?)
}

/// Checks that the daemon will be able to use the files that this user writes.
pub(super) fn check_owner(path: &Path) -> Result<(), RecoverError> {
    // The first start of the daemon makes this file. Without it no daemon was here.
    let lock = path.join(state_files::LOCK);
    let folder = if lock.exists() { &lock } else { path };
    let owner = std::fs::metadata(folder).map_err(failed("inspect", folder))?.uid();
    if owner == rustix::process::geteuid().as_raw() {
        return Ok(());
    }
    Err(RecoverError::OtherUser { path: path.to_owned(), owner })
}

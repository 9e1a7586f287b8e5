//! A user that runs unattended: it keeps its credential, and its knowledge of the cluster, up to date.
//!
//! A worker trusts the cluster key only once, to learn the members' certificates when it accepts its invitation. A
//! worker that has missed the replacement of all members that it knew, at most 16, learns no further certificates, and
//! needs a new invitation before the next rotation of the cluster certificate.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use http::Method;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::client::known_cluster::{KnownCluster, RESPONSE_TIMEOUT, accept, generate_identity};
use crate::{Client, Error, Fingerprint, Identity, Invitation, Name, Secret, WhoAmI};

/// The connection of a machine that works for a cluster without being a member. It is a user with a certificate, and
/// holds neither the database nor the cluster's key.
///
/// Take a new [`Worker::client`] for each request, and call [`Worker::refresh`] in a loop of its own.
#[derive(Debug)]
pub struct Worker {
    user: Name,
    path: PathBuf,
    /// Locked, because a second process would renew the certificate too, and so lock this one out.
    dir: File,
    /// The content of the file.
    stored: Mutex<Stored>,
    /// Locked while the cluster replaces the certificate.
    client: Mutex<Client>,
}

/// An error of a [`Worker`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WorkerError {
    /// A call has failed. After a 403, the worker needs a new invitation.
    #[error(transparent)]
    Cluster(#[from] Error),
    /// The renewal of the certificate has failed. The next [`Worker::refresh`] completes it.
    #[error("cannot renew the worker's certificate: {0}")]
    Renewal(#[source] Error),
    /// The worker still has access and renews its certificate, but cannot learn a new cluster certificate.
    #[error("the cluster responds, but no member that this worker knows does; if that lasts, use a new invitation")]
    UnknownMembers,
    /// The worker cannot use its directory.
    #[error("cannot keep the worker's credential in its directory: {0}")]
    Directory(#[from] io::Error),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Stored {
    cluster: KnownCluster,
    identity: Identity,
    /// The successor of `identity`. Never discarded, because the cluster may have accepted it without a response.
    next: Option<Identity>,
}

impl Worker {
    /// Accepts the invitation, and stores a new private key in `dir`. Later calls with the same invitation continue
    /// with that key, and need no connection.
    ///
    /// # Errors
    /// If another worker uses `dir`, or the first call cannot accept the invitation. The call can be repeated.
    pub async fn open(dir: impl AsRef<Path>, invitation: &Invitation) -> Result<Worker, WorkerError> {
        DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        // One file for each invitation, so that a used one cannot replace a valid credential.
        let id = Fingerprint::of_der(invitation.secret.expose().as_bytes()).to_string();
        let (path, dir) = (dir.as_ref().join(format!("{id:.12}.json")), File::open(&dir)?);
        // Some file systems have no locks.
        if let Err(TryLockError::WouldBlock) = dir.try_lock() {
            return Err(io::Error::other("another worker uses it; give each its own directory and invitation").into());
        }
        let mut stored: Stored = match fs::read(&path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                let identity = generate_identity(invitation.user.as_str())?;
                Stored { cluster: KnownCluster::of(invitation), identity, next: None }
            }
            // Without the text of the parser, which may quote the key.
            read => serde_json::from_slice(&read?)
                .map_err(|_| io::Error::other(format!("{} is corrupt; use a new invitation", path.display())))?,
        };
        if stored.cluster.members.is_empty() {
            // Stored first, because an invitation is accepted once.
            write(&dir, &path, &stored)?;
            let client = stored.client(&stored.identity)?;
            accept(&client, &invitation.secret).await?;
            // Only this once does the cluster's key vouch for members.
            stored.cluster.follow(&current_caller(&client).await?);
            if stored.cluster.members.is_empty() {
                return Err(WorkerError::UnknownMembers);
            }
            write(&dir, &path, &stored)?;
        }
        let client = Mutex::new(stored.client(&stored.identity)?);
        Ok(Worker { user: invitation.user.clone(), path, dir, stored: Mutex::new(stored), client })
    }

    /// A client with the current certificate, which fails over between the current members. The next renewal revokes
    /// it, and stops its open requests and streams.
    pub async fn client(&self) -> Client {
        self.client.lock().await.clone()
    }

    /// Learns the current members and cluster certificate from a member that the worker knows, and renews the worker's
    /// certificate if that is allowed and due. It may be cancelled at any point.
    ///
    /// Call it about every ten seconds, and at least six times within the certificate's lifetime.
    ///
    /// # Errors
    /// See [`WorkerError`]. The next call continues where this one has failed.
    pub async fn refresh(&self) -> Result<(), WorkerError> {
        let mut stored = self.stored.lock().await;
        let mut new = stored.clone();
        let mut followed = new.follow().await;
        if followed.as_ref().is_err_and(is_rejection)
            && let Some(next) = new.next.take()
        {
            // The response to the last renewal may have been lost.
            new.identity = next;
            followed = new.follow().await;
        }
        let (caller, is_from_member) = followed?;
        if caller.is_renewal_due && new.next.is_none() {
            new.next = Some(generate_identity(self.user.as_str())?);
        }
        self.replace(&mut stored, &mut *self.client.lock().await, new)?;
        if let Some(next) = stored.next.clone().filter(|_| caller.is_renewal_due) {
            let old = self.client().await.timeout(RESPONSE_TIMEOUT);
            let invited = old.query::<Secret>(Method::POST, "/core/1.0/whoami/renewal", ()).await;
            let secret = invited.map_err(WorkerError::Renewal)?;
            let (successor, mut client) = (stored.client(&next)?.timeout(RESPONSE_TIMEOUT), self.client.lock().await);
            accept(&successor, &secret).await.map_err(WorkerError::Renewal)?;
            let renewed = Stored { cluster: stored.cluster.clone(), identity: next, next: None };
            self.replace(&mut stored, &mut client, renewed)?;
        }
        if is_from_member { Ok(()) } else { Err(WorkerError::UnknownMembers) }
    }

    fn replace(&self, stored: &mut Stored, client: &mut Client, new: Stored) -> Result<(), WorkerError> {
        if *stored != new {
            // The client follows the cluster even if the disk is full.
            *client = new.client(&new.identity)?;
            write(&self.dir, &self.path, &new)?;
            *stored = new;
        }
        Ok(())
    }
}

impl Stored {
    fn client(&self, identity: &Identity) -> Result<Client, Error> {
        Client::any_as(self.cluster.endpoints(), identity, &self.cluster.trust())
    }

    /// Updates `cluster`. Also returns whether a known member has responded.
    async fn follow(&mut self) -> Result<(WhoAmI, bool), Error> {
        let mut rejection: Option<Error> = None;
        for member in self.cluster.member_clients(Some(&self.identity))? {
            match current_caller(&member).await {
                Ok(caller) => {
                    self.cluster.pin_certificate(&member).await?;
                    self.cluster.follow(&caller);
                    return Ok((caller, true));
                }
                Err(error) => rejection = rejection.or(Some(error).filter(is_rejection)),
            }
        }
        rejection.map_or(Ok(()), Err)?;
        // The cluster's key may have leaked, so it vouches for addresses, but for no certificate.
        let caller = current_caller(&self.client(&self.identity)?).await?;
        self.cluster.follow_addresses(&caller.members);
        Ok((caller, false))
    }
}

/// Needs a quorum, because a stale member may name a certificate that the cluster has replaced. Omits the cluster's CA,
/// which would keep a replaced certificate trusted.
async fn current_caller(client: &Client) -> Result<WhoAmI, Error> {
    let caller: WhoAmI = client.query(Method::GET, "/core/1.0/whoami?linearizable=1", ()).await?;
    Ok(WhoAmI { cluster_authority: None, ..caller })
}

fn is_rejection(error: &Error) -> bool {
    matches!(error.code(), Some(401 | 403))
}

/// Replaces the file atomically. It blocks, because a cancelled write could overtake a later one.
fn write(dir: &File, path: &Path, stored: &Stored) -> io::Result<()> {
    let temporary = path.with_extension("new");
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    file.write_all(&serde_json::to_vec(stored)?)?;
    file.sync_all()?;
    fs::rename(temporary, path)?;
    dir.sync_all()
}

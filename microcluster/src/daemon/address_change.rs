//! Moves a running member to another address, and explains the fix when the machine has lost the
//! member's address.
//!
//! The member is ready only once the cluster has recorded the new address. It can take the address of a stopped member,
//! and the two then swap addresses in the member list until the stopped one returns. Several members can move at the
//! same time if each can still reach a member that has not moved.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use microcluster_client::Address;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tracing::{Instrument, Span};

use super::identity_check::StoredMember;
use super::{Core, CoreShared, StartError};
use crate::api::listener;
use crate::config::MemberConfig;
use crate::error::{Chain, Fatal};
use crate::membership::changes::QUEUE_TIMEOUT;
use crate::membership::local::dns::Advertised;
use crate::membership::observation::trust::was_removed;
use crate::node::Node;
use crate::repair::rebuild::CorruptMember;
use crate::state::{InitError, Lifecycle, OnRejection};
use crate::support::logging::escape::shell_word;
use crate::tasks::blocking;

/// How long the cluster may take to store a new address, apart from any wait in a queue. After that, the member returns
/// to its old address.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(20);
/// The HTTP status when a member keeps its old address.
const CONFLICT: u16 = 409;

impl Core {
    /// Moves this member to another address, if it can listen there.
    pub(super) async fn begin_readdress(
        &self,
        to: Advertised,
        on_rejection: OnRejection,
        span: Span,
        response: oneshot::Sender<Result<(), InitError>>,
    ) {
        let shared = self.shared.clone();
        let (node, tcp) = match shared.begin_address(&to).await {
            Ok(Some(begun)) => begun,
            Ok(None) => return drop(response.send(Ok(()))),
            Err(e) => return drop(response.send(Err(e))),
        };
        // Set this before spawning the task, so that no removal or rebuild can start concurrently.
        shared.state.set_lifecycle(Lifecycle::Initialising(Some(node.clone())));
        let readdress = async move { drop(response.send(shared.readdress(&node, to, on_rejection, tcp).await)) };
        self.shared.spawn_transition("readdress", readdress.instrument(span));
    }
}

impl CoreShared {
    /// Returns the error of a member that cannot listen on its address. If the cluster has removed the member
    /// meanwhile, it forgets the cluster instead, and can join again.
    pub(super) async fn cannot_listen(
        &self,
        member: &CorruptMember,
        address: SocketAddr,
        source: io::Error,
    ) -> Result<(), StartError> {
        if was_removed(&member.peers, member.cluster, member.others.iter().copied()).await {
            let dir = self.state.dir().clone();
            tracing::warn!(
                member = %member.name,
                %address,
                error = %source,
                place = %dir.kept_database().display(),
                "this member cannot listen on its address and was removed from its cluster; resetting it and \
                 keeping its data"
            );
            self.state.set_lifecycle(Lifecycle::Resetting);
            blocking("reset marker", move || dir.mark_reset_keeping_database()).await??;
            self.reset(true).await;
            return Ok(());
        }
        if source.kind() != io::ErrorKind::AddrNotAvailable {
            return Err(StartError::Listen { address, source });
        }
        let own = member.others.iter().find_map(|other| own_ip_towards(*other).ok().filter(|ip| !ip.is_unspecified()));
        let own = own.map(|ip| SocketAddr::new(ip, address.port()));
        Err(StartError::AddressGone { address, own, state_dir: self.state.dir().path().to_owned() })
    }

    /// Listens on the new address, unless it overlaps the member's current listener. `None` if nothing changes.
    async fn begin_address(&self, to: &Advertised) -> Result<Option<(Arc<Node>, Option<TcpListener>)>, InitError> {
        let (node, settings) = (self.state.node()?, self.state.settings());
        if advertised(&node) == *to {
            return Ok(None);
        }
        let address = settings.listens_on(to.address);
        if address == settings.listens_on(node.address) {
            return Ok(Some((node, None)));
        }
        let tcp = listener::bind(address.socket_addr()).await;
        Ok(Some((node, Some(tcp.map_err(|source| InitError::Listen { address, source })?))))
    }

    /// Restarts this member at another address.
    async fn readdress(
        self: &Arc<Self>,
        node: &Arc<Node>,
        to: Advertised,
        on_rejection: OnRejection,
        tcp: Option<TcpListener>,
    ) -> Result<(), InitError> {
        let (before, address) = (node.address, to.address);
        tracing::info!(%before, %address, "moving this member to another address");
        let rejected = match self.resume_at(node, to, tcp).await {
            Ok(_) if on_rejection == OnRejection::Retry => return Ok(()),
            Ok(node) => match node.config.wait_until_announced(ANNOUNCE_TIMEOUT, QUEUE_TIMEOUT).await {
                Ok(()) => return Ok(()),
                Err(reason) => reason,
            },
            Err(e) => Chain(&e).to_string(),
        };
        tracing::warn!(%before, %address, reason = rejected, "reverting this member to its old address");
        if let Err(e) = self.resume_at(node, advertised(node), None).await {
            self.give_up(Fatal::new("cannot revert this member to its old address").caused_by(e)).await;
        }
        let message = format!("the member keeps its address {before} and cannot move to {address}: {rejected}");
        Err(InitError::Rejected { code: CONFLICT, message, retry_after: None })
    }

    /// Stops the running parts of this member, and starts them again at an address.
    async fn resume_at(
        self: &Arc<Self>,
        node: &Arc<Node>,
        Advertised { address, host }: Advertised,
        tcp: Option<TcpListener>,
    ) -> Result<Arc<Node>, StartError> {
        let config = MemberConfig { address, host, ..node.config.current() };
        let (cluster, trusted) = (node.cluster_certificate.current(), (*node.trust.current()).clone());
        let running = self.running.lock().await.as_ref().map(|running| running.node.clone());
        if let Some(running) = running {
            running.graceful_stop.transfer_leadership().await;
        }
        self.state.set_lifecycle(Lifecycle::Initialising(None));
        self.stop_member(self.state.settings().drain_timeout).await;
        let (dir, stored) = (self.state.dir().clone(), config.clone());
        blocking("daemon.yaml", move || dir.write_daemon_config(&stored)).await??;
        self.start_member(StoredMember { config, cluster, trusted }, tcp).await?;
        self.state.node().map_err(|_| StartError::Stopped)
    }
}

fn advertised(node: &Node) -> Advertised {
    Advertised { address: node.address, host: node.config.current().host }
}

/// The address of this machine from which packets to another member would leave. Sends nothing.
pub(crate) fn own_ip_towards(other: Address) -> io::Result<IpAddr> {
    let any: IpAddr = if other.ip().is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(other.socket_addr())?;
    Ok(socket.local_addr()?.ip())
}

/// The error for an address that the machine has lost, with the commands that help.
pub(super) fn address_gone(address: &SocketAddr, present: Option<&SocketAddr>, state_dir: &Path) -> String {
    let (ip, dir) = (address.ip(), shell_word(state_dir.display()));
    let new = present.map_or_else(|| format!("IP:{}", address.port()), ToString::to_string);
    format!(
        "cannot listen on {address}: this machine no longer has the address {ip}. If its address has changed \
         permanently, run `microctl --state-dir {dir} cluster readdress {new}` and start the daemon again, which \
         notifies the other members. With a DNS name instead of the IP address, it follows later changes by itself. To \
         leave the cluster instead, run `microctl --state-dir {dir} reset`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_names_the_command_with_the_present_address() {
        let (before, now) = (SocketAddr::from(([10, 0, 0, 3], 9000)), SocketAddr::from(([10, 0, 0, 33], 9000)));
        let said = address_gone(&before, Some(&now), Path::new("/var/lib/x"));
        for expected in [
            "no longer has the address 10.0.0.3",
            "--state-dir /var/lib/x cluster readdress 10.0.0.33:9000`",
            "/var/lib/x reset`",
        ] {
            assert!(said.contains(expected), "{said}");
        }
        assert!(address_gone(&before, None, Path::new("/x y")).contains("'/x y' cluster readdress IP:9000`"));
        let local = Address::from(SocketAddr::from(([127, 0, 0, 1], 9)));
        assert_eq!(own_ip_towards(local).ok(), Some(Ipv4Addr::LOCALHOST.into()));
    }
}

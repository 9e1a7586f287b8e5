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

use microcluster_client::Address;
use tokio::net::TcpListener;

use super::identity_check::StoredMember;
use super::turn::{Change, Halt, MemberContacts, Outcome, Turn};
use super::{CoreShared, StartError};
use crate::api::listener;
use crate::config::MemberConfig;
use crate::error::{Chain, Fatal};
use crate::membership::local::dns::Advertised;
use crate::membership::observation::trust::was_removed;
use crate::node::Node;
use crate::state::InitError;
use crate::support::logging::escape::shell_word;
use crate::tasks::blocking;

impl CoreShared {
    /// Returns the error of a member that cannot listen on its address. If the cluster has removed the member
    /// meanwhile, it forgets the cluster instead, and can join again.
    pub(super) async fn cannot_listen(
        &self,
        member: &MemberContacts,
        address: SocketAddr,
        source: io::Error,
    ) -> Result<Turn, StartError> {
        if was_removed(&member.peers, member.cluster, member.others.iter().copied()).await {
            tracing::warn!(member = %member.name, %address, error = %source, "this member cannot listen");
            return Ok(Turn::Change(Change::Leave));
        }
        if source.kind() != io::ErrorKind::AddrNotAvailable {
            return Err(StartError::Listen { address, source });
        }
        let own = member.others.iter().find_map(|other| own_ip_towards(*other).ok().filter(|ip| !ip.is_unspecified()));
        let own = own.map(|ip| SocketAddr::new(ip, address.port()));
        Err(StartError::AddressGone { address, own, state_dir: self.state.dir().path().to_owned() })
    }

    /// Listens on the new address, unless it overlaps the member's current listener. `None` if nothing changes.
    pub(super) async fn prepare_move(&self, to: Advertised) -> Result<Option<Change>, InitError> {
        let (node, settings) = (self.state.member()?, self.state.settings());
        if node.advertised() == to {
            return Ok(None);
        }
        let address = settings.listens_on(to.address);
        if address == settings.listens_on(node.address) {
            return Ok(Some(Change::Move(node, to, None)));
        }
        let bound = listener::bind(address.socket_addr()).await;
        let tcp = bound.map_err(|source| InitError::Listen { address, source })?;
        Ok(Some(Change::Move(node, to, Some(tcp))))
    }

    /// Restarts this member at another address, or at its old one if that fails.
    pub(super) async fn readdress(
        &self,
        node: Arc<Node>,
        to: Advertised,
        tcp: Option<TcpListener>,
    ) -> Result<Outcome, Halt> {
        let (before, address) = (node.address, to.address);
        tracing::info!(%before, %address, "moving this member to another address");
        node.graceful_stop.transfer_leadership().await;
        let reason = match self.resume_at(&node, to, tcp).await {
            Ok(next) => return Ok(Outcome::done(next)),
            // A task has panicked.
            Err(e @ StartError::Stopped) => return Err(Fatal::new("the move cannot continue").caused_by(e).into()),
            Err(e) => Chain(&e).to_string(),
        };
        tracing::warn!(%before, %address, reason, "reverting this member to its old address");
        let reverted = self.resume_at(&node, node.advertised(), None).await;
        let next = reverted.map_err(|e| Fatal::new("cannot revert this member to its old address").caused_by(e))?;
        Ok(Outcome::failed(next, InitError::address_kept(before, address, &reason)))
    }

    /// Stops the running parts of this member, and starts them again at an address.
    async fn resume_at(
        &self,
        node: &Node,
        Advertised { address, host }: Advertised,
        tcp: Option<TcpListener>,
    ) -> Result<Turn, StartError> {
        let mut member = StoredMember::of(node);
        member.config = MemberConfig { address, host, ..member.config };
        self.stop_member(self.state.settings().drain_timeout).await;
        let (dir, config) = (self.state.dir().clone(), member.config.clone());
        blocking("daemon.yaml", move || dir.write_daemon_config(&config)).await??;
        self.start_member(member, tcp).await
    }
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

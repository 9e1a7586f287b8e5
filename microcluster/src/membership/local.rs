//! The context that all components of a member share: its identity, its replica and its connections to its peers.

pub mod dns;
mod peer_addresses;
mod peer_connections;
pub mod phase;
pub mod proxy_pool;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use microcluster_client::{Address, Client, HostAddress, Name, Role, Timestamp};
use tokio::sync::Notify;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout_at};

pub(crate) use self::peer_connections::Peers;
use crate::certificates::tls::CertificateCell;
use crate::db::{self, AsInternal, Condition, Consistency, Database, Fact, Impairment, NodeId, Status};
use crate::membership::tables::departures::Roster;
use crate::membership::tables::members::{self, MemberRow, RowRole};
use crate::membership::tables::versions::Versions;
use crate::membership::trust_store::Trust;
use crate::state_dir::StateDir;
use crate::test_breakpoints;

/// How long the list of members waits for the leader before it shows the local replica.
pub(crate) const LINEARIZE_TIMEOUT: Duration = Duration::from_millis(900);

/// The maximum number of members whose addresses are sent to a client.
const CONTACTS_MAX: usize = 16;

/// This daemon as a member or an admitted joiner.
pub(crate) struct LocalMember {
    pub id: NodeId,
    pub name: Name,
    pub address: Address,
    /// The address to listen on, which differs from `address` behind NAT.
    pub listens_on: Address,
    pub versions: Versions,
    pub dir: StateDir,
    /// The database handle that may write system tables.
    pub system_db: Database,
    pub trust: Trust,
    pub peers: Peers,
    pub cluster_certificate: CertificateCell,
    /// Wakes the membership reconciler.
    pub reconcile_due: Notify,
    /// Added to the time after which an unresponsive member counts as down.
    pub extra_response_time: Duration,
}

impl LocalMember {
    /// A breakpoint for tests, which can pause or kill the daemon after this step. It does nothing otherwise.
    pub(crate) fn reached(&self, step: &str) {
        test_breakpoints::reached(step, self.dir.path());
    }

    /// The id of a member by its name, from the local replica.
    pub async fn id_of(&self, name: &Name) -> Result<Option<NodeId>, db::Error> {
        let rows = self.system_db.read(Consistency::Local, members::all).await?;
        Ok(rows.into_iter().find(|row| row.identity.name == *name).map(|row| row.id))
    }

    /// This member's role and how many members there are, from the local replica.
    pub async fn own_role(&self) -> Result<(Role, u64), db::Error> {
        let rows = self.system_db.read(Consistency::Local, members::all).await?;
        let voters = self.system_db.status().voters;
        let own_row = rows.iter().find(|row| row.id == self.id);
        let role = own_row.map_or(Role::Pending, |row| row.role(&voters));
        Ok((role, rows.len() as u64))
    }

    /// Whether the removal of this member is reserved, committed or complete.
    pub async fn is_being_removed(&self, consistency: Consistency) -> Result<bool, db::Error> {
        let roster = self.system_db.read(consistency, Roster::read).await?;
        let own = roster.rows.iter().find(|row| row.id == self.id);
        Ok(own.is_none_or(|row| row.role == RowRole::Leaving || roster.is_reserved(row)))
    }

    /// Whether the cluster has a quorum, and this member's condition, after a fresh probe. A follower asks the leader
    /// for its commit index, because that leader may have lost its quorum, and waits until it has applied that index.
    pub async fn probe_condition(&self) -> (bool, Condition) {
        let (status, condition) = (self.system_db.status(), self.replica_condition());
        // A member that cannot apply an entry reports that instead.
        if !status.has_quorum || status.is_leader() || condition.detail(Fact::Shortage).is_some() {
            return (status.has_quorum, condition);
        }
        let deadline = Instant::now() + self.system_db.internal().extend_timeout(LINEARIZE_TIMEOUT);
        let Ok(Ok(index)) = timeout_at(deadline, self.system_db.internal().read_index()).await else {
            return (false, self.replica_condition());
        };
        let mut applied = self.system_db.applied_index_watch();
        let is_late = !matches!(timeout_at(deadline, applied.wait_for(|applied| *applied >= index)).await, Ok(Ok(_)));
        let condition = self.replica_condition();
        // An unwritable log comes first, because a log write that keeps failing also looks like lag.
        let fact = Fact::UnwritableLog;
        let cause = condition.detail(fact).map(|detail| Impairment { fact, detail }.predicate());
        let cause = cause.or_else(|| condition.detail(Fact::Slow)).unwrap_or_else(|| "is catching up".to_owned());
        (true, condition.with(Fact::Lagging, is_late.then_some(cause)))
    }

    /// What the database knows to be wrong with this member's replica.
    pub fn replica_condition(&self) -> Condition {
        self.system_db.internal().condition()
    }

    /// Catches up with the leader. `timeout` is for a LAN, and grows with the distance to the leader.
    pub async fn linearize_within(&self, timeout: Duration) -> Result<Result<(), db::Error>, Elapsed> {
        tokio::time::timeout(self.system_db.internal().extend_timeout(timeout), self.system_db.linearize()).await
    }

    /// A client of a member. For this member it uses the listen address, because the cluster address may be unreachable
    /// from this machine.
    pub fn client(&self, address: Address) -> Client {
        let trusted = self.trust.current();
        if !trusted.at(address).map_or(address == self.address, |member| member.name == self.name) {
            return self.peers.client(address);
        }
        let listening = self.listens_on.socket_addr();
        let ip = match listening.ip() {
            IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
            ip => ip,
        };
        self.peers.client_at(Some(&self.name), SocketAddr::new(ip, listening.port()).into())
    }

    /// The addresses that a client should store: those of this member, the voters and some others, then their names.
    pub fn contact_addresses(&self) -> Vec<HostAddress> {
        let (trusted, voters) = (self.trust.current(), self.system_db.status().voters);
        let mut members: Vec<_> = trusted.members().collect();
        members.sort_by_key(|member| {
            (member.name != self.name, !member.id.is_some_and(|id| voters.contains(&id)), member.id)
        });
        members.truncate(CONTACTS_MAX);
        let addresses = members.iter().map(|member| HostAddress::from(member.address));
        addresses.chain(members.iter().filter_map(|member| member.host.clone())).collect()
    }

    /// A client of the leader, if another member leads.
    pub fn leader_client(&self, status: &Status) -> Option<Client> {
        let leader = status.leader.filter(|leader| *leader != self.id)?;
        self.peers.client_of_peer(status.nodes.get(&leader)?)
    }

    /// Reads the member rows with linearizable consistency.
    pub(crate) async fn member_rows(&self) -> Result<Vec<MemberRow>, db::Error> {
        self.system_db.read(Consistency::Linearizable, members::all).await
    }

    /// The cluster time. Use it in every comparison with a timestamp from another member or from the database.
    pub fn now(&self) -> Timestamp {
        self.system_db.now().into()
    }

    /// Wakes the reconciler, because the membership may need a change.
    pub fn wake_reconciler(&self) {
        self.reconcile_due.notify_one();
    }

    /// The addresses of the members, with this one first.
    pub async fn member_addresses(&self) -> Result<Vec<Address>, db::Error> {
        Ok(self.full_members().await?.into_iter().map(|row| row.identity.address).collect())
    }

    /// The rows of the full members from the local replica, this member's first.
    pub(crate) async fn full_members(&self) -> Result<Vec<MemberRow>, db::Error> {
        let mut rows = self.system_db.read(Consistency::Local, members::all).await?;
        rows.retain(|row| row.role.is_full());
        rows.sort_by_key(|row| row.id != self.id);
        Ok(rows)
    }
}

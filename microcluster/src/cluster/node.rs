//! This daemon as a cluster member. `Node` holds the member's components, each implemented in its own module.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use microcluster_client::{Address, Client, HostAddress, Name, Role};

use super::certificates::Certificates;
use super::fleet::Fleet;
use super::hook_calls::NodeHooks;
use super::liveness::Liveness;
use super::member_config::CurrentConfig;
use super::members::{self, MemberRow};
use super::membership::MembershipChanges;
use super::trust::{Peers, TrustKeeper};
use super::upgrade::{Upgrades, Versions};
use super::users::Users;
use crate::changes::{Feeds, History};
use crate::config::{MemberConfig, RoleFlags};
use crate::db::{self, Consistency, Database, Level, ModuleSchemas, NodeId, SchemaUpdate, Status};
use crate::events::{self, StoredEvent};
use crate::state_dir::StateDir;
use crate::tasks::Tasks;
use crate::test_breakpoints;
use crate::tls::CertificateCell;
use crate::trust::Trust;

/// How long the list of members waits for the leader before it shows the local replica.
pub(super) const LINEARIZE_TIMEOUT: Duration = Duration::from_millis(900);

/// Most members that a client is told of.
const CONTACTS_MAX: usize = 16;

/// This daemon as a member or an admitted joiner.
pub(crate) struct Node {
    pub id: NodeId,
    pub name: Name,
    pub address: Address,
    /// The address to listen on, which differs from `address` behind NAT.
    listens_on: Address,
    pub versions: Versions,
    /// `daemon.yaml`.
    pub config: CurrentConfig,
    pub(super) dir: StateDir,
    /// The database with the right to write the cluster's own tables.
    pub db: Database,
    /// The database for everything else.
    pub database: Database,
    pub trust: Trust,
    pub peers: Peers,
    /// The Raft connections from other members.
    transports: Tasks,
    /// The product's feeds.
    pub feeds: Feeds,
    /// The product's hooks.
    pub(super) hooks: Arc<dyn NodeHooks>,
    /// The events of the cluster.
    pub(super) events: History<StoredEvent>,
    pub(super) liveness: Liveness,
    pub(super) changes: MembershipChanges,
    pub(super) trust_keeper: TrustKeeper,
    pub certificates: Certificates,
    pub fleet: Fleet,
    /// The valid credentials of users.
    pub users: Users,
    pub upgrades: Upgrades,
}

/// What a `Node` is made of.
pub(crate) struct NodeParts {
    pub config: MemberConfig,
    pub listens_on: Address,
    pub versions: Versions,
    /// The lowest level of a cluster in which this member serves.
    pub serves_since: Level,
    pub role_flags: RoleFlags,
    pub pending_timeout: Duration,
    pub external_schema: Vec<SchemaUpdate>,
    pub feeds: Feeds,
    pub module_schemas: ModuleSchemas,
    pub db: Database,
    pub trust: Trust,
    pub peers: Peers,
    pub cluster_certificate: CertificateCell,
    pub server_certificate: CertificateCell,
    pub dir: StateDir,
    pub hooks: Arc<dyn NodeHooks>,
}

impl Node {
    pub fn new(parts: NodeParts) -> Arc<Node> {
        let NodeParts { config, listens_on, versions, feeds, db, trust, peers, dir, hooks, .. } = parts;
        // Not from the status, which Raft has not filled yet.
        let applied_at_start = (*db.changes().borrow()).max(1);
        let MemberConfig { id, name, address, .. } = config.clone();
        Arc::new(Node {
            id,
            name,
            address,
            listens_on,
            versions,
            config: CurrentConfig::new(dir.clone(), config, listens_on),
            dir,
            db: db.core(),
            database: db,
            peers,
            transports: Tasks::new("Raft transports"),
            feeds,
            hooks,
            events: events::history(),
            liveness: Liveness::default(),
            changes: MembershipChanges::new(parts.pending_timeout, parts.role_flags),
            trust_keeper: TrustKeeper::new(trust.current()),
            trust,
            certificates: Certificates::new(parts.cluster_certificate, parts.server_certificate),
            fleet: Fleet::default(),
            users: Users::default(),
            upgrades: Upgrades::new(applied_at_start, parts.serves_since, parts.external_schema, parts.module_schemas),
        })
    }

    /// Stops here in a test that has a breakpoint after this step.
    pub(crate) fn reached(&self, step: &str) {
        test_breakpoints::reached(step, self.dir.path());
    }

    /// The tasks that serve the Raft connections from other members.
    pub fn transports(&self) -> &Tasks {
        &self.transports
    }

    /// The id of a member by its name, from the local replica.
    pub async fn id_of(&self, name: &Name) -> Result<Option<NodeId>, db::Error> {
        let rows = self.db.read(Consistency::Local, members::all).await?;
        Ok(rows.into_iter().find(|row| row.identity.name == *name).map(|row| row.id))
    }

    /// This member's role and how many members there are, from the local replica.
    pub async fn own_role(&self) -> Result<(Role, u64), db::Error> {
        let rows = self.db.read(Consistency::Local, members::all).await?;
        let voters = self.db.status().voters;
        let own_row = rows.iter().find(|row| row.id == self.id);
        let role = own_row.map_or(Role::Pending, |row| row.role(&voters));
        Ok((role, rows.len() as u64))
    }

    /// Whether the cluster has a quorum. A follower asks the leader, because it may follow a leader that has lost its
    /// quorum.
    pub async fn has_quorum(&self) -> bool {
        let status = self.db.status();
        if !status.has_quorum || status.is_leader() {
            return status.has_quorum;
        }
        matches!(tokio::time::timeout(self.db.extend_timeout(LINEARIZE_TIMEOUT), self.db.linearize()).await, Ok(Ok(())))
    }

    /// A client of a member. For this member it uses the address to listen on, because the cluster address may not work
    /// from the inside.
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
        let (trusted, voters) = (self.trust.current(), self.db.status().voters);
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

    /// Reads the rows, linearizable.
    pub(super) async fn rows(&self) -> Result<Vec<MemberRow>, db::Error> {
        self.db.read(Consistency::Linearizable, members::all).await
    }
}

//! The composition root of a member: creates its components and gives each the others that it uses.
//!
//! Each component holds the components that it uses, never the `Node`. Only the handle `system_db` may write system
//! tables; `app_db` is the application's. The one exception is a request's record, which the daemon adds to an `app_db`
//! transaction.

pub(crate) mod metrics;

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use crate::certificates::Certificates;
use crate::certificates::tls::{CertificateCell, TicketKey};
use crate::config::{MemberConfig, RoleFlags};
use crate::db::{Condition, Database, Fact};
use crate::membership::changes::{Announcer, MembershipChanges};
use crate::membership::graceful_stop::GracefulStop;
use crate::membership::health_probe::HealthProbe;
use crate::membership::hooks::calls::{HookCalls, NodeHooks};
use crate::membership::hooks::known_members::KnownMembers;
use crate::membership::join::admission::Joins;
use crate::membership::join::tokens::JoinTokens;
use crate::membership::local::LocalMember;
use crate::membership::local::dns::Advertised;
use crate::membership::local::phase::NodePhase;
use crate::membership::member_config::CurrentConfig;
use crate::membership::observation::liveness::Liveness;
use crate::membership::observation::trust::TrustRefresher;
use crate::membership::settings::SettingsStore;
use crate::membership::upgrade::{Replica, UpgradeParts, Upgrades};
use crate::repair::permits::RebuildPermits;
use crate::repair::source_check::SourceCheck;
use crate::tasks::Tasks;
use crate::users::Users;

/// The components of a member. It dereferences to the context that they share.
pub(crate) struct Node {
    pub local: Arc<LocalMember>,
    /// The database handle for the application's tables. It cannot write system tables.
    pub app_db: Database,
    /// The tasks that serve the Raft connections from other members.
    pub transports: Tasks,
    /// Says which kinds of the application's background work may run.
    pub phase: NodePhase,
    pub config: Arc<CurrentConfig>,
    pub liveness: Arc<Liveness>,
    pub health_probe: HealthProbe,
    pub source_check: Arc<SourceCheck>,
    pub rebuild_permits: RebuildPermits,
    pub hooks: Arc<HookCalls>,
    pub known_members: KnownMembers,
    pub trust_refresher: Arc<TrustRefresher>,
    pub settings: Arc<SettingsStore>,
    pub membership: Arc<MembershipChanges>,
    pub graceful_stop: GracefulStop,
    pub announcer: Arc<Announcer>,
    pub certificates: Arc<Certificates>,
    pub tokens: Arc<JoinTokens>,
    pub joins: Joins,
    /// The certificate that machines with a ticket see on the cluster address.
    pub ticket_key: TicketKey,
    pub users: Arc<Users>,
    pub upgrades: Arc<Upgrades>,
}

/// What a `Node` is made of.
pub(crate) struct NodeParts {
    pub local: Arc<LocalMember>,
    pub config: MemberConfig,
    pub role_flags: RoleFlags,
    pub pending_timeout: Duration,
    pub application: UpgradeParts,
    pub server_certificate: CertificateCell,
    pub hooks: Arc<dyn NodeHooks>,
}

impl Node {
    pub fn new(parts: NodeParts) -> Node {
        let local = parts.local.clone();
        let app_db = parts.application.app_db.clone();
        let config = Arc::new(CurrentConfig::new(local.dir.clone(), parts.config.clone(), local.listens_on));
        let liveness = Arc::new(Liveness::new(local.clone()));
        let tokens = Arc::new(JoinTokens::new(local.clone()));
        let settings = Arc::new(SettingsStore::new(local.clone(), parts.role_flags));
        let hooks = Arc::new(HookCalls::new(local.clone(), liveness.clone(), parts.hooks.clone()));
        let trust_refresher = Arc::new(TrustRefresher::new(local.clone(), liveness.clone()));
        let membership = Arc::new(MembershipChanges::new(
            local.clone(),
            liveness.clone(),
            trust_refresher.clone(),
            settings.clone(),
            hooks.clone(),
            parts.pending_timeout,
        ));
        let announcer = Arc::new(Announcer::new(local.clone(), config.clone(), membership.clone()));
        let upgrades = Arc::new(Upgrades::new(
            local.clone(),
            liveness.clone(),
            membership.clone(),
            announcer.clone(),
            parts.application,
        ));
        let certificates =
            Arc::new(Certificates::new(local.clone(), trust_refresher.clone(), parts.server_certificate));
        let joins =
            Joins::new(local.clone(), membership.clone(), trust_refresher.clone(), certificates.clone(), hooks.clone());
        let source_check = Arc::new(SourceCheck::new(local.clone(), upgrades.clone()));
        Node {
            rebuild_permits: RebuildPermits::new(local.clone(), source_check.clone()),
            source_check,
            health_probe: HealthProbe::new(app_db.clone(), upgrades.clone()),
            graceful_stop: GracefulStop::new(membership.clone(), upgrades.clone()),
            known_members: KnownMembers::new(local.clone()),
            users: Arc::new(Users::new(local.clone())),
            transports: Tasks::new("Raft transports"),
            phase: NodePhase::default(),
            app_db,
            ticket_key: TicketKey::default(),
            local,
            config,
            liveness,
            tokens,
            settings,
            hooks,
            trust_refresher,
            membership,
            announcer,
            upgrades,
            certificates,
            joins,
        }
    }

    pub fn advertised(&self) -> Advertised {
        Advertised { address: self.address, host: self.config.current().host }
    }

    /// Whether the cluster has a quorum, and this member's whole condition. Asks the leader.
    pub async fn quorum_and_condition(&self) -> (bool, Condition) {
        let (has_quorum, condition) = self.local.probe_condition().await;
        let upgrade = self.upgrades.check(Replica::Serving).err().map(|waits| waits.to_string());
        (has_quorum, condition.with(Fact::WaitsForUpgrade, upgrade))
    }
}

impl Deref for Node {
    type Target = LocalMember;

    fn deref(&self) -> &LocalMember {
        &self.local
    }
}

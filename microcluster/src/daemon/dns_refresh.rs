//! Keeps the address of a member with a DNS name equal to what that name resolves to.
//!
//! The member resolves the name at startup, every 10 s, and every second while it has no quorum. The others resolve it
//! again whenever a connection to the member fails. Of several addresses, the member prefers one that its machine has
//! and that is not a loopback address.

use std::sync::Arc;
use std::time::{Duration, Instant};

use microcluster_client::HostAddress;

use super::StartError;
use crate::config::MemberConfig;
use crate::membership::local::dns::{self, Advertised};
use crate::node::Node;
use crate::state::{InitError, Order, State};
use crate::supervisor::{Attempt, FirstRun, Period, Periodic, RetryPolicy, Schedule, Task};
use crate::tasks::blocking;

/// How long a member that cannot listen waits for its DNS record to catch up, before the start fails.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the name is resolved while the member has no quorum, or cannot listen.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How often it is resolved otherwise.
const INTERVAL: Duration = Duration::from_secs(10);

/// Updates the address in `config` before the member starts. A DNS outage stops the start only if the machine has lost
/// the stored address too.
pub(super) async fn resolve_at_start(state: &State, config: &mut MemberConfig) -> Result<(), StartError> {
    let Some(name) = config.host.clone() else { return Ok(()) };
    let (listen, before) = (state.settings().listen, config.address);
    let (begun, mut has_warned) = (Instant::now(), false);
    let address = loop {
        let error = match dns::own_address(&name, listen, Some(before)).await {
            Ok(address) if dns::should_move(before, address) => break address,
            Ok(address) => dns::elsewhere(&name, &[address]),
            Err(error) => error,
        };
        if listen.is_some() || dns::is_local(before) {
            return Ok(());
        }
        if begun.elapsed() >= START_TIMEOUT {
            return Err(StartError::Host { reason: error });
        }
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(%error, timeout = ?START_TIMEOUT, "waiting for this member's DNS name to resolve to it");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    };
    tracing::info!(host = %name, %before, %address, "this member's DNS name resolves to a new address");
    config.address = address;
    let (dir, stored) = (state.dir().clone(), config.clone());
    Ok(blocking("daemon.yaml", move || dir.write_daemon_config(&stored)).await??)
}

/// Moves a running member whenever its name resolves to another address, until the tasks are stopped.
pub(super) async fn follow_host(state: State, node: Arc<Node>, task: Arc<Task>) {
    let Some(name) = node.config.current().host else { return };
    let is_announced = is_announced(&node).await;
    task.repeat(NameLookup { state, node, name, is_announced }).await;
}

struct NameLookup {
    state: State,
    node: Arc<Node>,
    name: HostAddress,
    is_announced: bool,
}

impl Periodic for NameLookup {
    const SCHEDULE: Schedule = Schedule {
        first_run: FirstRun::WhenDue,
        policy: RetryPolicy { warn_after: Duration::ZERO, ..RetryPolicy::DEFAULT },
        ..Schedule::ESSENTIAL
    };

    fn period(&self) -> Period {
        Period::After(if self.is_announced { INTERVAL } else { RETRY_INTERVAL })
    }

    async fn run(&mut self) -> Attempt {
        let attempt = move_if_changed(&self.state, &self.node, &self.name).await.into();
        self.is_announced = is_announced(&self.node).await;
        attempt
    }
}

/// Whether the member has a quorum, and the cluster has its address.
async fn is_announced(node: &Node) -> bool {
    node.system_db.status().has_quorum && node.announcer.check_recorded().await.is_ok()
}

async fn move_if_changed(state: &State, node: &Node, name: &HostAddress) -> Result<(), InitError> {
    let address = dns::own_address(name, state.settings().listen, Some(node.address)).await.map_err(InitError::Host)?;
    if !dns::should_move(node.address, address) {
        return Ok(());
    }
    // Unlike an operator's move, this one is not reverted if the cluster rejects it: the member keeps announcing it.
    state.order(Order::Move(Advertised { address, host: Some(name.clone()) })).await.map(drop)
}

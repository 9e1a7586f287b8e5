//! Runs hooks on the members from the leader: before and after a removal, and for a new member.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use http::{Method, StatusCode};
use microcluster_client::{Client, Empty, Error as ClientError, Hook, Name, NewMemberHook, RemovalHook};
use serde::{Deserialize, Serialize};

use crate::db::{Consistency, Database, ResponseTimeout};
use crate::error::Error;
use crate::membership::local::LocalMember;
use crate::membership::observation::liveness::{Liveness, RoleChanges};
use crate::membership::tables::departures::Roster;
use crate::membership::tables::members::{self, JoinId, MemberRow, RowRole};
use crate::tasks::join_all;

/// The time that a member gets to close all its connections.
const SECOND_PING_DELAY: Duration = Duration::from_millis(500);
/// Timeout of a request for the status of a member.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a response may take in addition to the hook.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait for a member that is starting, and the pause between two checks.
const UP_TIMEOUT: Duration = Duration::from_secs(5);
const UP_PAUSE: Duration = Duration::from_millis(50);

/// Runs the application's hooks on this member, for its node.
pub(crate) trait NodeHooks: Send + Sync {
    /// Runs a hook that other members can request.
    fn run(&self, hook: Hook) -> BoxFuture<'_, Result<(), HookError>>;
    /// Runs `on_new_member` or `post_remove` about the member `join`, unless the application was already notified.
    fn announce(&self, hook: Hook, join: JoinId) -> BoxFuture<'_, Result<(), HookError>>;
    /// Runs `on_heartbeat`.
    fn heartbeat(&self, roles: RoleChanges) -> BoxFuture<'_, Result<(), HookError>>;
    /// Describes the running hook, if it blocks its thread in a way that needs attention.
    fn blocked(&self) -> Option<String>;
    /// Whether the application has no hooks.
    fn is_empty(&self) -> bool;
    /// Whether the daemon is stopping, so that no further hook starts.
    fn is_stopping(&self) -> bool;
    /// The timeout of a hook, which is the same on all members because they run the same application.
    fn timeout(&self) -> Duration;
}

/// Why a hook failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HookError {
    #[error("the hook {hook} failed: {error}")]
    Failed { hook: &'static str, error: Error },
    #[error("the hook {hook} panicked; see the daemon's log for the cause")]
    Panicked { hook: &'static str },
    #[error("the hook {hook} timed out after {limit:?}")]
    TooLong { hook: &'static str, limit: Duration },
    #[error("the hook {hook} did not start, because {running} was still running after {waited:?}")]
    Busy { hook: &'static str, running: &'static str, waited: Duration },
    #[error("the hook {hook} was cancelled because the daemon is stopping")]
    Stopped { hook: &'static str },
    #[error("the hook {hook} cannot run while the member {reason}")]
    Unavailable { hook: &'static str, reason: &'static str },
    #[error("there is no hook {hook}; the hooks are {}", Hook::NAMES.join(", "))]
    Unknown { hook: String },
    /// The response of another member, with its HTTP status.
    #[error("on {member}: {message}")]
    Elsewhere { member: Name, code: Option<u16>, message: String },
}

impl HookError {
    /// The application chooses the status for a failure of its hook. A panic or a timeout is an internal error.
    pub fn status(&self) -> StatusCode {
        match self {
            HookError::Failed { error, .. } => error.status(),
            HookError::Panicked { .. } | HookError::TooLong { .. } => StatusCode::INTERNAL_SERVER_ERROR,
            HookError::Busy { .. } | HookError::Stopped { .. } => StatusCode::SERVICE_UNAVAILABLE,
            HookError::Unavailable { .. } => StatusCode::CONFLICT,
            HookError::Unknown { .. } => StatusCode::NOT_FOUND,
            HookError::Elsewhere { code, .. } => {
                code.and_then(|code| StatusCode::from_u16(code).ok()).unwrap_or(StatusCode::SERVICE_UNAVAILABLE)
            }
        }
    }

    /// The error of `pre_remove` on a member whose application has not started with its new version.
    pub const AWAITS_UPGRADE: HookError =
        HookError::Unavailable { hook: "pre_remove", reason: "is waiting for an upgrade" };
}

/// The response to a joiner that asks for its confirmation.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Confirmation {
    /// The error of the hook that failed. The joiner has to undo its join.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<HookRejection>,
}

/// The failure of a hook in a response.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HookRejection {
    pub code: u16,
    pub message: String,
}

/// A removal for which `post_remove` is due.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Departed {
    pub force: bool,
    pub join: JoinId,
}

/// Whether a member has run a hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HookCall {
    Ran,
    /// The member is down, or has stopped responding.
    Skipped,
}

/// Runs the application's hooks on this member and on others.
pub(crate) struct HookCalls {
    local: Arc<LocalMember>,
    pub(super) system_db: Database,
    pub(super) liveness: Arc<Liveness>,
    pub runner: Arc<dyn NodeHooks>,
    /// Held during a round of `post_remove`, so that waiting does not use up the timeout of the next one.
    departures: tokio::sync::Mutex<()>,
}

impl HookCalls {
    pub fn new(local: Arc<LocalMember>, liveness: Arc<Liveness>, runner: Arc<dyn NodeHooks>) -> HookCalls {
        HookCalls {
            system_db: local.system_db.clone(),
            local,
            liveness,
            runner,
            departures: tokio::sync::Mutex::default(),
        }
    }

    /// Runs a hook on this member. `join` is the member that the hook is about, if the leader has named it.
    pub async fn run_here(&self, hook: Hook, join: Option<JoinId>) -> Result<(), HookError> {
        match join {
            Some(join) => self.runner.announce(hook, join).await,
            None => self.runner.run(hook).await,
        }
    }

    /// Runs `on_new_member` on all members at the same time.
    ///
    /// Members that are down are skipped, because they must not prevent joins; they find the new member in the list
    /// later. The join fails if the hook fails or times out on a member that is alive.
    pub async fn on_new_member(&self, rows: &[MemberRow], joiner: &MemberRow) -> Result<(), HookError> {
        let hook = Hook::OnNewMember(NewMemberHook { new_member: joiner.identity.clone() });
        let others = rows.iter().filter(|row| row.role.is_full() && row.id != joiner.id);
        let calls = others.map(async |row| {
            self.wait_for_post_join(row).await;
            self.run_while_member(row, &hook, Some(joiner.join)).await
        });
        first_failure(join_all(calls).await)
    }

    /// Runs `pre_remove` on a member.
    pub async fn pre_remove(&self, row: &MemberRow, force: bool) -> Result<HookCall, HookError> {
        if row.role == RowRole::Rebuilding {
            return Err(HookError::Unavailable { hook: "pre_remove", reason: "is being rebuilt" });
        }
        if !row.role.is_full() {
            // A joiner was never a member, so it runs no `pre_remove`.
            return Ok(HookCall::Ran);
        }
        self.wait_for_post_join(row).await;
        self.run_on(row, &Hook::PreRemove(RemovalHook { force }), None).await
    }

    /// Tells the operator what a forced removal overrides, given the outcome of `pre_remove`.
    pub fn override_warning(&self, member: &Name, outcome: Result<HookCall, HookError>) -> Option<String> {
        let reason = match outcome {
            Ok(HookCall::Ran) => return None,
            _ if self.runner.is_empty() => return None,
            Ok(HookCall::Skipped) => "the hook pre_remove was skipped, because the member does not respond".to_owned(),
            Err(error) => error.to_string(),
        };
        tracing::warn!(%member, reason, "removing a member although its hook has not succeeded");
        Some(format!("{member} was removed by force: {reason}"))
    }

    /// Runs `post_remove` on all remaining members at the same time.
    pub async fn post_remove(&self, Departed { force, join }: Departed) -> Result<(), HookError> {
        let _guard = self.departures.lock().await;
        let hook = Hook::PostRemove(RemovalHook { force });
        let rows = self.system_db.read(Consistency::Local, members::all).await.map_err(|e| {
            tracing::warn!(error = %e, "cannot list the members for post_remove");
            HookError::Failed { hook: "post_remove", error: Error::internal(format!("cannot list the members: {e}")) }
        })?;
        let members = rows.iter().filter(|row| row.role.is_full());
        first_failure(join_all(members.map(|row| self.run_while_member(row, &hook, Some(join)))).await)
    }

    /// Runs a hook on all other members at the same time. Failures are only logged.
    pub async fn run_on_others(&self, hook: &Hook) {
        let rows = self.system_db.read(Consistency::Local, members::all).await.unwrap_or_default();
        let others = rows.iter().filter(|row| row.role.is_full() && row.id != self.local.id);
        first_failure(join_all(others.map(|row| self.run_on(row, hook, None))).await).ok();
    }

    /// Waits while a member that responds is finishing its own join, because it runs no other hook until then.
    async fn wait_for_post_join(&self, row: &MemberRow) {
        let finished = async {
            let mut changes = self.system_db.watch_rows(["core_cluster_members", "core_token_records"]);
            while let Ok(roster) = self.system_db.read(Consistency::Local, Roster::read).await
                && roster.unfinished.contains(&row.id)
                && roster.find(row.join).is_some_and(|row| row.role.is_full())
            {
                let changed = self.local.while_responsive(row, ResponseTimeout::REQUEST, changes.changed()).await;
                if !matches!(changed, Some(Ok(_))) {
                    return;
                }
            }
        };
        tokio::time::timeout(self.call_timeout(), finished).await.ok();
    }

    /// As [`HookCalls::run_on`], but a member that has begun to leave counts as down.
    async fn run_while_member(
        &self,
        row: &MemberRow,
        hook: &Hook,
        join: Option<JoinId>,
    ) -> Result<HookCall, HookError> {
        let has_left = async || {
            let rows = self.system_db.read(Consistency::Local, members::all).await;
            rows.is_ok_and(|rows| !rows.iter().any(|other| other.id == row.id && other.role.is_full()))
        };
        match self.run_on(row, hook, join).await {
            Err(_) if has_left().await => Ok(HookCall::Skipped),
            outcome => outcome,
        }
    }

    /// Runs a hook on a member, unless the member is down. `join` is the member that the hook is about.
    async fn run_on(&self, row: &MemberRow, hook: &Hook, join: Option<JoinId>) -> Result<HookCall, HookError> {
        if row.id == self.local.id {
            return self.run_here(hook.clone(), join).await.map(|()| HookCall::Ran);
        }
        if !self.liveness.is_alive(row).await {
            return Ok(skipped(row, hook));
        }
        self.local.while_responsive(row, ResponseTimeout::REQUEST, self.call(row, hook, join)).await.unwrap_or_else(|| {
            let (member, hook) = (&row.identity.name, hook.name());
            tracing::warn!(%member, hook, "a member stopped responding while it ran a hook; the outcome is unknown");
            Ok(HookCall::Skipped)
        })
    }

    /// How long a member may take for a hook: it waits for other hooks, runs this one, and responds.
    fn call_timeout(&self) -> Duration {
        self.runner.timeout() * 2 + RESPONSE_TIMEOUT
    }

    /// Pings twice, because a member that is going down can still respond to a ping after it has closed another
    /// connection.
    async fn stays_alive(&self, row: &MemberRow) -> bool {
        if !self.liveness.is_alive(row).await {
            return false;
        }
        tokio::time::sleep(SECOND_PING_DELAY).await;
        self.liveness.is_alive(row).await
    }

    async fn call(&self, row: &MemberRow, hook: &Hook, join: Option<JoinId>) -> Result<HookCall, HookError> {
        let client = self.local.peers.client_of(&row.identity.name, row.identity.address);
        let client = client.timeout(self.call_timeout()).notification();
        let (begun, mut was_up) = (Instant::now(), false);
        let join = join.map(|join| format!("&join={join}")).unwrap_or_default();
        let path = format!("/core/internal/hooks/{}?target={}{join}", hook.name(), row.identity.name);
        loop {
            match client.query(Method::POST, &path, hook).await {
                Ok(Empty {}) => return Ok(HookCall::Ran),
                // The member has died, which is not a failure of the hook.
                Err(e) if e.code().is_none() && (!self.stays_alive(row).await || is_closed(&client).await) => {
                    return Ok(skipped(row, hook));
                }
                // The member may still be joining or starting. If it was up before the request, the 503 comes from its
                // hook.
                Err(e) if e.code() == Some(503) && !was_up => {
                    if begun.elapsed() >= UP_TIMEOUT {
                        return Ok(skipped(row, hook));
                    }
                    was_up = is_up(&client).await;
                    if !was_up {
                        tokio::time::sleep(UP_PAUSE).await;
                    }
                }
                // A shutdown has cancelled the hook or its request.
                Err(e) if matches!(e.code(), Some(503 | 504)) && is_stopping(&client).await => {
                    return Ok(skipped(row, hook));
                }
                Err(e) => {
                    let (member, code) = (row.identity.name.clone(), e.code());
                    return Err(HookError::Elsewhere { member, code, message: e.to_string() });
                }
            }
        }
    }
}

fn skipped(row: &MemberRow, hook: &Hook) -> HookCall {
    tracing::warn!(member = %row.identity.name, hook = hook.name(), "skipping the hook on a member that is down");
    HookCall::Skipped
}

/// Whether a member has started and reports that it is ready.
async fn is_up(client: &Client) -> bool {
    client.timeout(STATUS_TIMEOUT).status().await.is_ok_and(|status| status.ready)
}

/// Whether a member that has just responded is shutting down. A timeout proves nothing, because it may only be busy.
async fn is_stopping(client: &Client) -> bool {
    match client.timeout(STATUS_TIMEOUT).status().await {
        Ok(status) => !status.ready,
        // The next connection shows whether the member has closed only this one.
        Err(_) => is_closed(client).await,
    }
}

/// Whether a member has closed its listener. While it stops, it still responds to pings on its open connections.
async fn is_closed(client: &Client) -> bool {
    let status = client.timeout(STATUS_TIMEOUT).status().await;
    matches!(status, Err(ClientError::Unreachable { source, .. }) if source.kind() == ErrorKind::ConnectionRefused)
}

/// Logs all failures, and returns the first.
fn first_failure(ended: Vec<Result<HookCall, HookError>>) -> Result<(), HookError> {
    let failures = ended.into_iter().filter_map(Result::err);
    let logged = failures.inspect(|failed| tracing::warn!(error = %failed, "a hook failed"));
    logged.reduce(|first, _| first).map_or(Ok(()), Err)
}

impl From<HookError> for Error {
    fn from(error: HookError) -> Error {
        Error::new(error.status(), error.to_string()).caused_by(error)
    }
}

//! Unattended initialisation without `microctl init`: the daemon registers with a ticket and waits for
//! approval, or bootstraps a new cluster.
//!
//! Registration needs no state on disk. An interrupted machine asks again with the same key, and gets
//! the same join token until it is a member. The join keeps its own record from its first step.

mod bootstrap_file;
mod machine_key;
mod requests;
pub(super) mod routes;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use microcluster_client::{Backoff, InitConfig, Ticket};
use parking_lot::Mutex;

use self::bootstrap_file::BootstrapFile;
use self::requests::Requests;
use crate::certificates::tls::KeyPairError;
use crate::config::Unattended;
use crate::daemon::StartError;
use crate::daemon::second_cluster_guard::{WAS_MEMBER, note_member};
use crate::error::{Chain, printable_path};
use crate::membership::join::token_encoding::JoinToken;
use crate::membership::local::dns::Advertised;
use crate::modules::fleet::registrations::Approved;
use crate::state::{InitError, InitRequest, Lifecycle, Need, State};
use crate::state_dir::{FileError, read_file};
use crate::tasks::{TaskLost, blocking};
use crate::test_breakpoints;

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// What the daemon is waiting for, with the operator's next step. `None` if it does not initialise itself now.
#[derive(Debug, Default)]
pub(crate) struct UnattendedStatus(Mutex<Option<String>>);

impl UnattendedStatus {
    fn set(&self, status: Option<String>) {
        *self.0.lock() = status;
    }
}

/// Why this daemon is not a member yet.
#[derive(Debug, thiserror::Error)]
enum JoinError {
    #[error("{path} cannot be used: {reason}")]
    Content { path: String, reason: String },
    #[error(transparent)]
    File(#[from] FileError),
    #[error("cannot generate the machine key: {0}")]
    KeyPair(#[from] KeyPairError),
    #[error("{0}")]
    Request(String),
    #[error("the cluster sent an invalid join token: {0}")]
    Token(String),
    #[error(transparent)]
    Init(#[from] InitError),
    #[error(transparent)]
    Lost(#[from] TaskLost),
    #[error(transparent)]
    Marker(#[from] StartError),
}

/// What a daemon without a cluster does.
enum Plan {
    Bootstrap(Box<BootstrapFile>),
    Register(Ticket, u16),
    Nothing,
}

/// Checks the files that a daemon without a cluster needs, so that a mistake fails at startup. If it is going to
/// bootstrap, its readiness waits for the first attempt.
pub(crate) async fn check(state: &State) -> Result<(), StartError> {
    match plan(state).await {
        Ok(plan) => {
            state.set_awaits_bootstrap(matches!(plan, Plan::Bootstrap(_)));
            Ok(())
        }
        Err(JoinError::File(e)) => Err(e.into()),
        Err(JoinError::Content { path, reason }) => Err(StartError::Content { path: path.into(), reason }),
        Err(e) => Err(StartError::Description { reason: e.to_string() }),
    }
}

/// Makes this daemon a member whenever it belongs to no cluster.
pub(crate) async fn join_automatically(state: State, status: Arc<UnattendedStatus>) {
    let Unattended { register: ticket, bootstrap: file, .. } = &state.settings().unattended;
    if ticket.is_none() && file.is_none() {
        return;
    }
    let (mut requests, mut backoff, mut last_report) = (Requests::default(), BACKOFF, String::new());
    loop {
        state.wait_for(Need::NoChange).await;
        if state.member().is_ok() {
            status.set(None);
            if let Err(e) = note_member(&state).await {
                tracing::warn!(error = %Chain(&e), "cannot record that this daemon is a member");
            }
            (backoff, last_report) = (BACKOFF, String::new());
            state.leaves(Lifecycle::Member).await;
            continue;
        }
        let planned = plan(&state).await;
        if !matches!(planned, Ok(Plan::Bootstrap(_))) {
            state.set_awaits_bootstrap(false);
        }
        let joined = match planned {
            Ok(Plan::Nothing) => return status.set(None),
            Ok(Plan::Bootstrap(file)) => bootstrap(&state, *file).await,
            Ok(Plan::Register(ticket, port)) => register(&state, &status, &mut requests, &ticket, port).await,
            Err(e) => Err(e),
        };
        if let Err(e) = joined {
            let reason = Chain(&e).to_string();
            status.set(Some(format!("its automatic initialisation has failed, and is retried: {reason}")));
            state.set_awaits_bootstrap(false);
            // Log a repeated failure only once.
            if last_report != reason {
                tracing::warn!(error = %reason, "this daemon is not a member yet; retrying");
                (last_report, backoff) = (reason, BACKOFF);
            }
            backoff.wait().await;
        }
    }
}

/// Decides whether this daemon bootstraps or registers. The files are read each time, because an operator may replace
/// them.
async fn plan(state: &State) -> Result<Plan, JoinError> {
    let (unattended, marker) = (state.settings().unattended.clone(), state.state_dir().join(WAS_MEMBER));
    let read = move || -> Result<Plan, JoinError> {
        let wrong = |path: &Path, reason: String| JoinError::Content { path: path.display().to_string(), reason };
        let text = |path: &Path| {
            let missing = || JoinError::Content { path: printable_path(path), reason: "it is missing".into() };
            // An error from reading would print the path, which may be the secret itself and too long for a file name.
            if path.try_exists().is_err_and(|error| error.kind() == std::io::ErrorKind::InvalidFilename) {
                return Err(missing());
            }
            read_file(path)?.ok_or_else(missing)
        };
        if let Some(path) = &unattended.bootstrap
            && !marker.exists()
        {
            let file = BootstrapFile::parse(&text(path)?).map_err(|reason| wrong(path, reason))?;
            return Ok(Plan::Bootstrap(Box::new(file)));
        }
        let Some((path, port)) = &unattended.register else {
            if unattended.bootstrap.is_some() {
                tracing::warn!(
                    marker = %marker.display(),
                    "this daemon was a member before, so it does not bootstrap another cluster automatically; \
                     delete the marker to allow that"
                );
            }
            return Ok(Plan::Nothing);
        };
        let ticket = text(path)?.parse::<Ticket>().map_err(|e| wrong(path, e.to_string()))?;
        Ok(Plan::Register(ticket, *port))
    };
    blocking("ticket", read).await?
}

async fn bootstrap(state: &State, file: BootstrapFile) -> Result<(), JoinError> {
    tracing::info!(name = %file.name, address = %file.address, "bootstrapping a new cluster");
    let advertised = Advertised::of(&file.address, state.settings().listen, None).await.map_err(InitError::Host)?;
    let initialised = state.initialise(file.into_request(advertised), None).await;
    if let Err(error @ InitError::PreviousCluster { .. }) = &initialised {
        tracing::error!(%error, "not bootstrapping a second cluster");
        // Record this permanently, because the former cluster stops connecting once the operator removes the member,
        // which is before it can join again.
        return Ok(note_member(state).await?);
    }
    Ok(initialised?)
}

/// Asks the cluster until this machine is approved, and joins.
async fn register(
    state: &State,
    status: &UnattendedStatus,
    requests: &mut Requests,
    ticket: &Ticket,
    port: u16,
) -> Result<(), JoinError> {
    let dir = state.dir().clone();
    let machine = blocking("key of the machine", move || machine_key::load_or_make(&dir)).await??;
    reached(state, "machine key made");
    status.0.lock().get_or_insert_with(|| "it is registering with its ticket".to_owned());
    let mut has_notified = false;
    loop {
        let response = requests.ask(ticket, &machine, port, state.version()).await.map_err(JoinError::Request)?;
        let Some(Approved { name, token }) = response.approved else {
            if !has_notified {
                has_notified = true;
                let fingerprint: String = machine.fingerprint().to_string().chars().take(12).collect();
                tracing::info!(
                    %fingerprint, ticket = %ticket.ticket,
                    "registered; to admit this machine, run `microctl cluster approve {fingerprint}` on a member"
                );
                let waiting = format!(
                    "it has registered with the ticket {}, and awaits approval. Its fingerprint is {}. To admit it, \
                     run on a member: microctl cluster approve {fingerprint}",
                    ticket.ticket,
                    machine.fingerprint()
                );
                status.set(Some(waiting));
                reached(state, "waiting");
            }
            tokio::select! {
                () = tokio::time::sleep(Duration::from_millis(response.pause_ms)) => continue,
                // An operator has run `microctl init`.
                () = state.leaves(Lifecycle::Uninitialised) => return Ok(()),
            }
        };
        status.set(Some("it was approved, and is joining".to_owned()));
        reached(state, "approved");
        tracing::info!(%name, "this machine was approved and is joining");
        let request = InitRequest {
            name,
            address: requests.own_address(port).map_err(JoinError::Request)?,
            host: None,
            config: InitConfig::default(),
            token: Some(JoinToken::decode(token.expose()).map_err(JoinError::Token)?),
            certificate_names: Vec::new(),
            has_built_in_ca: false,
            cluster_name: None,
            owner: None,
            failure_domain: ticket.failure_domain,
            role: ticket.role,
            is_unattended: false,
        };
        return Ok(state.initialise(request, None).await?);
    }
}

fn reached(state: &State, step: &str) {
    test_breakpoints::reached(step, state.state_dir());
}

//! Bootstraps or joins a cluster during the first start, as configured with `Builder::auto_init`.

use microcluster_client::{HostAddress, InitConfig, Name};

use super::member_loop::FirstTurn;
use super::second_cluster_guard::{note_member, was_member};
use super::turn::{Change, Turn};
use super::{CoreShared, StartError};
use crate::error::Chain;
use crate::membership::join::token_encoding::JoinToken;
use crate::membership::local::dns::Advertised;
use crate::state::{InitError, InitRequest, machine_name};

const EMPTY_TOKEN: &str = "the join token is empty; to join a cluster, create one with `microctl tokens add NAME` on a \
                           member; to bootstrap a new cluster, pass no token at all, as by unsetting its variable";

impl CoreShared {
    /// The request with which the daemon bootstraps or joins now, if the application asks for that.
    pub(super) async fn auto_init_request(&self) -> Result<Option<InitRequest>, StartError> {
        let unattended = &self.state.settings().unattended;
        let Some(address) = &unattended.address else { return Ok(None) };
        if !unattended.has_join_token() && was_member(&self.state).await? {
            tracing::warn!(
                "this daemon was a member before, so it does not bootstrap another cluster; start it with a join \
                 token, or run `microctl init`"
            );
            return Ok(None);
        }
        if unattended.join_token.is_some() && !unattended.has_join_token() {
            return Err(StartError::Init { reason: EMPTY_TOKEN.to_owned() });
        }
        let name = unattended.name.clone().unwrap_or_else(machine_name);
        let name = name.parse::<Name>().map_err(|e| StartError::Description {
            reason: format!("{name:?} cannot be the member's name: {e}; set another with Builder::member_name"),
        })?;
        let request = self.request_as(name.clone(), address).await;
        request.map(Some).map_err(|error| self.cannot_initialise(&name, &error))
    }

    /// Starts the member loop with this request, and waits for its result.
    pub(super) async fn auto_init(&self, request: InitRequest, first_turn: FirstTurn) -> Result<(), StartError> {
        let name = request.name.clone();
        match first_turn.begin(Turn::Change(Change::Initialise(Box::new(request), None))).await {
            Ok(_) => self.note_auto_init().await,
            // The daemon keeps running, so that the operator can join it again.
            Err(error @ InitError::PreviousCluster { .. }) => {
                tracing::error!(%error, "not bootstrapping a second cluster");
                note_member(&self.state).await
            }
            // The daemon keeps running, so that the operator can restore a backup.
            Err(error @ InitError::NoImportFile { .. }) => {
                tracing::error!(%error, "not bootstrapping a cluster");
                Ok(())
            }
            Err(error) => Err(self.cannot_initialise(&name, &error)),
        }
    }

    fn cannot_initialise(&self, name: &Name, error: &InitError) -> StartError {
        let joins = self.state.settings().unattended.join_token.is_some();
        let action = if joins { "join the cluster" } else { "bootstrap a cluster" };
        StartError::Init { reason: format!("{name} cannot {action}: {}", Chain(error)) }
    }

    async fn request_as(&self, name: Name, address: &HostAddress) -> Result<InitRequest, InitError> {
        let settings = self.state.settings();
        let token = settings.unattended.join_token.as_ref().map(|token| JoinToken::decode(token.expose()));
        let token = token.transpose().map_err(InitError::Token)?;
        let Advertised { address, host } =
            Advertised::of(address, settings.listen, None).await.map_err(InitError::Host)?;
        Ok(InitRequest {
            name,
            address,
            host,
            config: InitConfig::default(),
            is_unattended: token.is_none(),
            token,
            certificate_names: Vec::new(),
            has_built_in_ca: false,
            cluster_name: None,
            owner: None,
            failure_domain: None,
            role: None,
        })
    }

    /// Records that the daemon has a cluster, and warns if the configured address is not the member's.
    pub(super) async fn note_auto_init(&self) -> Result<(), StartError> {
        let Some(configured) = &self.state.settings().unattended.address else { return Ok(()) };
        if let Some(address) = self.state.address()
            && configured.address().is_some_and(|configured| configured != address)
        {
            tracing::warn!(
                %address,
                "this member keeps its cluster address; to change it, run `microctl cluster readdress {configured}`"
            );
        }
        note_member(&self.state).await
    }
}

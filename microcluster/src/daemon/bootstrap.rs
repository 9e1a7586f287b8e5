//! Bootstrap, and the steps that it shares with a join: precondition checks and rollback.

use std::sync::Arc;
use std::time::Duration;

use microcluster_client::{Address, MemberLocal, Timestamp};
use tokio::net::TcpListener;

use super::CoreShared;
use super::member_tasks::{MemberIdentity, versions};
use super::servers::NotOpened;
use super::turn::{Halt, Outcome, Turn};
use crate::api::listener;
use crate::certificates::own_certificate::ensure_server_carries;
use crate::certificates::tls::{KeyPair, SharedPair, install, listener_names};
use crate::certificates::{self, CLUSTER, CertificateRow, cluster_pair};
use crate::config::MemberConfig;
use crate::db::{self, AsInternal, NodeId, Peer};
use crate::error::{Chain, Error};
use crate::hooks::Event;
use crate::membership::tables::members::{self, NewMember, RowRole};
use crate::membership::tables::{machines, marks, settings};
use crate::membership::trust_store::{Trust, TrustedMember};
use crate::modules::backup::{PendingRestore, Restores};
use crate::node::Node;
use crate::state::{InitError, InitRequest, InitialRestore, NewIdentity};
use crate::tasks::blocking;
use crate::test_breakpoints;

/// The id of the member that bootstraps a cluster.
const FIRST_ID: NodeId = 1;
/// How an operator finishes a restore with which `post_bootstrap` conflicts.
const RESTORE_AFTER_HOOK: &str = "To keep only the file's rows, add --restore-order after-hook";

impl CoreShared {
    /// Bootstraps or joins.
    pub(super) async fn initialise(
        &self,
        request: InitRequest,
        restore: Option<InitialRestore>,
    ) -> Result<Outcome, Halt> {
        let checks = async { Ok((self.receive(&request, restore).await?, self.listen_for(&request).await?)) };
        let (restore, tcp) = match checks.await {
            Ok(checked) => checked,
            Err(e) => return Ok(Outcome::failed(self.without_cluster().await, e)),
        };
        let server = match self.begin_initialisation(&request).await {
            Ok(server) => server,
            Err(e) => {
                drop(tcp);
                return Ok(Outcome::failed(self.clean_up(Some(failure_of(&request))).await, e));
            }
        };
        if request.token.is_some() {
            return self.join(request, tcp, server).await;
        }
        match self.bootstrap(&request, restore, tcp, &server).await {
            Ok(node) => Ok(Outcome::done(Turn::Serve(node))),
            Err(e) => {
                tracing::warn!(error = %Chain(&e), "the bootstrap failed and is rolled back");
                Ok(Outcome::failed(self.undo_init(Some(failure_of(&request))).await?, e))
            }
        }
    }

    /// Runs before any hook, so that a corrupt backup or a missing file has no effects.
    async fn receive(
        &self,
        request: &InitRequest,
        restore: Option<InitialRestore>,
    ) -> Result<Option<PendingRestore>, InitError> {
        let restores = self.state.built_in::<Restores>();
        if let (Some(import), None, None) = (&restores.import, &request.token, &restore) {
            import.check_exists().await?;
        }
        let Some(restore) = restore else { return Ok(None) };
        PendingRestore::receive(restores, &self.state, restore)
            .await
            .map(Some)
            .map_err(|e| InitError::Restore(e.into()))
    }

    /// Checks a request, and listens on its address.
    async fn listen_for(&self, request: &InitRequest) -> Result<TcpListener, InitError> {
        self.hooks.finish_own_removal(&self.state).await?;
        let address = self.state.settings().listens_on(request.address);
        self.check_address(address)?;
        self.make_way_for(address).await;
        let tcp =
            listener::bind(address.socket_addr()).await.map_err(|source| InitError::Listen { address, source })?;
        self.previous_cluster.forget();
        if request.is_unattended
            && let Some(caller) = self.previous_cluster.listen(&tcp).await
        {
            return Err(InitError::PreviousCluster { name: request.name.clone(), caller });
        }
        Ok(tcp)
    }

    /// The local part of a bootstrap or a join. It comes first, so that the cluster gets only requests that can
    /// succeed.
    async fn begin_initialisation(&self, request: &InitRequest) -> Result<KeyPair, InitError> {
        // Run the hooks before anything is changed, so that there is nothing to undo if a hook rejects.
        self.state.with_replaceable_certificate(Box::pin(self.run_pre_hooks(request))).await?;
        let dir = self.state.dir().clone();
        blocking("cluster certificate", move || dir.set_aside_cluster_pair()).await??;
        let names = listener_names::of_member(request.address, request.host.as_ref());
        self.state.server_certificates().set_membership(names, None);
        // The servers reject requests until the daemon is a member. This only checks that they can be opened.
        self.servers.open_all(&self.state.servers()).await.or_else(|closed| closed.except_certificates())?;
        ensure_server_carries(&self.state, &request.name).await
    }

    /// Rejects a listen address that overlaps with a server of the application. The pre-init address may overlap,
    /// because it is closed first.
    fn check_address(&self, address: Address) -> Result<(), InitError> {
        let mut servers = self.state.servers().into_iter();
        let Some((name, at)) = servers.find(|(_, at)| at.overlaps(address)) else { return Ok(()) };
        Err(InitError::AddressTaken { address, taken: format!("the server {name} is configured to listen on {at}") })
    }

    /// Runs the hooks that can reject a bootstrap or a join before it begins.
    async fn run_pre_hooks(&self, request: &InitRequest) -> Result<(), InitError> {
        let (bootstrap, config) = (request.token.is_none(), request.config.clone());
        let member = NewIdentity { name: request.name.clone(), address: request.address };
        self.run_hook(None, Event::PreInit { bootstrap, config: config.clone(), member: member.clone() }).await?;
        if !bootstrap {
            self.run_hook(None, Event::PreJoin { config, member }).await?;
        }
        Ok(())
    }

    /// Marks the end of a step of a bootstrap or a join, for tests.
    pub(crate) fn reached(&self, step: &str) {
        test_breakpoints::reached(step, self.state.dir().path());
    }

    /// Runs a hook of a bootstrap or a join.
    pub(crate) async fn run_hook(&self, node: Option<&Arc<Node>>, event: Event) -> Result<(), InitError> {
        self.hooks.run(&self.state, node.cloned(), event).await.map_err(InitError::Hook)
    }

    async fn bootstrap(
        &self,
        request: &InitRequest,
        restore: Option<PendingRestore>,
        tcp: TcpListener,
        server: &KeyPair,
    ) -> Result<Arc<Node>, InitError> {
        let InitRequest { name, address, host, mut certificate_names, .. } = request.clone();
        // Unlike the names in the cluster certificate, those of the CA can be removed later. In the partial mode they
        // stay in the certificate, so that `cluster.crt` alone verifies them.
        let is_full_ca = request.has_built_in_ca || self.state.settings().has_built_in_ca;
        let ca_names = is_full_ca.then(|| std::mem::take(&mut certificate_names));
        certificate_names.extend(listener_names::of_member(address, host.as_ref()));
        certificate_names.extend(self.state.fallback_names());
        let dir = self.state.dir().clone();
        let cluster = blocking("cluster certificate", move || -> Result<KeyPair, InitError> {
            let pair = cluster_pair([address], certificate_names)?;
            install(&dir, CLUSTER, &SharedPair::own(pair.clone()), true)?;
            Ok(pair)
        })
        .await??;
        self.reached("certificate made");
        let me = MemberLocal::new(name.clone(), address, server.certificate.pem.clone());
        let trusted = TrustedMember::new(me.clone()).map_err(|e| InitError::BadResponse { reason: e.to_string() })?;
        let trust = Trust::new([trusted].into_iter().collect());
        let failure_domain = request.failure_domain.unwrap_or(self.state.settings().failure_domain);
        let servers = self.state.server_addresses().pre_init();
        let config =
            MemberConfig { host, servers, failure_domain, ..MemberConfig::new(FIRST_ID, name.clone(), address) };
        let identity = MemberIdentity { config, is_member: false, trust, cluster };
        let node = self.open_node(identity).await?;
        self.reached("database opened");
        self.serve(&node, tcp).await?;
        node.system_db.internal().initialise(Peer { name: name.to_string(), address: address.to_string() }).await?;
        self.reached("Raft begun");
        let restores = self.state.built_in::<Restores>();
        // A restore would replace the imported tables.
        let import = restores.import.as_ref().filter(|_| restore.is_none());
        match import {
            Some(_) => node.upgrades.prepare_import().await?,
            None => node.upgrades.apply_first_migrations(restore.is_some()).await?,
        }
        self.first_entries(&node, me, request).await?;
        if let Some(names) = ca_names.clone() {
            node.certificates.bootstrap_ca(names).await.map_err(InitError::BuiltInCa)?;
        }
        self.install_shared_certificates(&node).await;
        let restores_users = restore.as_ref().is_some_and(|restore| restore.options.with_users);
        self.reached("first entries");
        if let Some(import) = import {
            let path = import.file.display().to_string();
            let imported = Box::pin(import.run(&restores, &self.state, &node)).await;
            imported.map_err(|e| InitError::Import { path, reason: Chain(&e).to_string() })?;
            self.reached("imported");
        }
        // The cluster is complete, but the caller was not told yet, so the hook can still reject it.
        Box::pin(self.restore_and_run_hook(&node, request, restore)).await?;
        // Keep the backup's CA settings, because its clients depend on them. Only an operator's request overrides them,
        // not the application's default.
        if let Some(names) = ca_names.filter(|_| restores_users && request.has_built_in_ca) {
            node.certificates.bootstrap_ca(names).await.map_err(InitError::BuiltInCa)?;
        }
        node.config.store().await.map_err(InitError::Config)?;
        self.reached("stored");
        tracing::info!(member = %node.name, address = %node.address, "bootstrapped a cluster");
        Ok(node)
    }

    /// Runs `post_bootstrap` and the restore. Either order can lose rows of the other, so unless the operator or the
    /// application has chosen one, the hook may only add rows to the restored ones.
    async fn restore_and_run_hook(
        &self,
        node: &Arc<Node>,
        request: &InitRequest,
        restore: Option<PendingRestore>,
    ) -> Result<(), InitError> {
        let hook = self.run_hook(Some(node), Event::PostBootstrap { config: request.config.clone() });
        let Some(restore) = restore else { return hook.await };
        let before_hook = restore.options.before_hook.or(self.state.settings().restores_before_hook);
        if before_hook == Some(false) {
            hook.await?;
            return self.restore_into(node, restore).await;
        }
        self.restore_into(node, restore).await?;
        let (ran, changed) = if before_hook.is_some() {
            (hook.await, Vec::new())
        } else {
            let compared = node.system_db.internal().changed_during(hook).await;
            compared
                .map_err(|e| InitError::Restore(Error::internal("cannot compare the restored rows").caused_by(e)))?
        };
        let error = match ran {
            Ok(()) if changed.is_empty() => return Ok(()),
            Ok(()) => Error::conflict(format!(
                "the hook post_bootstrap changes or deletes restored rows in {}. {RESTORE_AFTER_HOOK}; to keep the \
                 hook's changes, add --restore-order before-hook. An application chooses with \
                 Builder::restore_before_post_bootstrap",
                changed.join(", ")
            )),
            Err(InitError::Hook(e)) => {
                Error::new(e.status(), format!("{e}. It ran on the restored tables. {RESTORE_AFTER_HOOK}")).caused_by(e)
            }
            Err(other) => return Err(other),
        };
        Err(InitError::Restore(error))
    }

    async fn restore_into(&self, node: &Arc<Node>, restore: PendingRestore) -> Result<(), InitError> {
        Box::pin(restore.run(&self.state, node)).await.map_err(|e| InitError::Restore(e.into()))?;
        self.reached("restored");
        Ok(())
    }

    /// Writes the settings, the cluster's certificate with its CA, and the row of the first member.
    async fn first_entries(&self, node: &Node, me: MemberLocal, request: &InitRequest) -> Result<(), InitError> {
        let first = NewMember {
            id: Some(node.id),
            identity: me,
            role: RowRole::Voter,
            versions: versions(&self.state),
            sqlite_since: 0,
            last_heartbeat: Timestamp::now(),
            token_id: None,
        };
        let cluster = CertificateRow::new(CLUSTER, &SharedPair::own(node.cluster_certificate.current()));
        let counts = self.state.settings().role_flags.counts();
        let (owner, cluster_name) = (request.owner.clone(), request.cluster_name);
        let never_leads = request.role.is_some_and(|role| role.never_leads);
        let entry = node.system_db.local_transaction(move |tx| {
            settings::set_first(tx, counts)?;
            if let Some(name) = &cluster_name {
                tx.execute(settings::PUT, (settings::NAME, name.as_str()))?;
            }
            certificates::put_first(tx, &cluster)?;
            owner.iter().try_for_each(|owner| owner.insert(tx))?;
            let id = members::insert(tx, &first)?;
            marks::store_role(tx, id, false, never_leads)?;
            machines::sync(tx, first.identity.name.as_str())?;
            members::set_declarations(tx, id, Some(&db::Declarations::of_process()?))
        });
        entry.await?;
        node.users.refresh().await?;
        Ok(())
    }

    /// Removes everything that a failed bootstrap, join or rebuild has created. `failure` is the event for the
    /// application.
    pub(crate) async fn undo_init(&self, failure: Option<Event>) -> Result<Turn, Halt> {
        // No drain time is needed, because the member has not served clients yet.
        self.stop_member(Duration::ZERO).await;
        self.forget().await?;
        Ok(self.clean_up(failure).await)
    }

    /// Lets the application undo the effects of its hooks, before the next bootstrap or join can begin.
    pub(crate) async fn clean_up(&self, failure: Option<Event>) -> Turn {
        if let Some(event) = failure
            && let Err(e) = self.run_hook(None, event).await
        {
            tracing::error!(error = %Chain(&e), "a hook failed after a bootstrap or join was rolled back");
        }
        self.without_cluster().await
    }
}

/// The event for the failure of a request.
pub(crate) fn failure_of(request: &InitRequest) -> Event {
    let member = NewIdentity { name: request.name.clone(), address: request.address };
    Event::OnInitFailed { bootstrap: request.token.is_none(), config: request.config.clone(), member }
}

impl From<NotOpened> for InitError {
    fn from(error: NotOpened) -> Self {
        InitError::Server { is_taken: error.is_taken(), reason: format!("{error}{}", error.advice()) }
    }
}

/// Whether a retry may succeed after a database error.
pub(crate) fn is_transient(error: &db::Error) -> bool {
    !matches!(error, db::Error::ShuttingDown | db::Error::Fatal(_))
}

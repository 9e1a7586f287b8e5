//! Rebuilds this member from the others when its files are corrupt. The cluster readmits it under a new
//! id; it moves its files aside and joins like a new member.
//!
//! After a crash at any point, the next start resumes the rebuild. It finds the corrupt files again, or
//! the marker that flags them. A member whose files are already moved aside counts as corrupt, and once
//! it has a join record it is a joiner.

mod limit;
mod permit;

use std::sync::Arc;
use std::time::Duration;

use http::Method;
use microcluster_client::{Address, Backoff, Empty, Error};
use serde::de::DeserializeOwned;

pub(crate) use self::permit::rebuild_when_permitted;
use self::permit::{permit_request, space_for_rebuild};
use crate::daemon::CoreShared;
use crate::daemon::hedged_calls::HedgedCalls;
use crate::daemon::turn::{Change, Halt, MemberContacts, Outcome, Turn};
use crate::db::offline_recovery::RecoveryId;
use crate::db::{AsInternal, RecoveryGeneration};
use crate::error::{Chain, Fatal};
use crate::membership::join::{JoinRecord, SentDeclarations};
use crate::membership::observation::trust::was_removed;
use crate::node::Node;
use crate::repair::readmission::{Readmission, RebuildRequest};
use crate::state::{InitError, LifecycleError, State};
use crate::state_dir::read_file;
use crate::tasks::blocking;

/// How long one member may take to respond. It waits for a majority without this member.
const ASK_TIMEOUT: Duration = Duration::from_secs(30);
/// How long one member may take to show that it is up.
const REACH_TIMEOUT: Duration = Duration::from_secs(1);
const MOVE_RETRY_PAUSE: Duration = Duration::from_secs(2);
/// The delay between two rounds of requests.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

impl CoreShared {
    /// The rebuild of the running member, unless it is the only one.
    pub(crate) fn prepare_rebuild(&self, reason: String) -> Result<Option<Change>, InitError> {
        let member = MemberContacts::running(&self.state.member()?);
        if member.others.is_empty() {
            tracing::error!(reason, "the database is corrupt, and there is no other member to rebuild it from");
            return Ok(None);
        }
        tracing::error!(reason, "the database is corrupt; rebuilding it from the other members");
        Ok(Some(Change::Rebuild(Box::new(member), reason)))
    }

    /// Has the others readmit this member. Raft keeps running until they agree, but clients no longer read the corrupt
    /// data. Afterwards the daemon joins, or it has forgotten its cluster.
    pub(crate) async fn rebuild(&self, member: MemberContacts, reason: String) -> Result<Outcome, Halt> {
        if let Some(node) = &member.node {
            // Write the marker before asking the others, because this id is invalid as soon as they agree.
            node.system_db.internal().mark_for_rebuild(reason.clone()).await;
        }
        self.state.set_pending_rebuild(Some((member.name.clone(), reason.clone())));
        if member.node.is_none()
            && let Some(recovery) = self.last_recovery().await
        {
            // Send the recovery ID, so that members of a different recovery reject this one.
            member.peers.set_recovery_generation(Arc::new(RecoveryGeneration::noted(recovery)));
        }
        let reply = self.give_up_files(&member, &reason).await;
        self.state.set_pending_rebuild(None);
        let record = match reply {
            Ok(readmission) => self.record_join(member, readmission).await,
            Err(InitError::Gone) => {
                tracing::error!(
                    member = %member.name,
                    "this member was removed from its cluster and is resetting; its data is in database.removed"
                );
                self.mark_removed_in_rebuild().await?;
                return self.undo_init(None).await.map(Outcome::done);
            }
            Err(e) => Err(e),
        };
        match record {
            Ok(record) => Ok(Outcome::done(Turn::Change(Change::Join(Box::new(record))))),
            Err(InitError::NotNow(LifecycleError::ShuttingDown)) => Err(Halt::Stopping),
            // This node is no longer a member and not yet a joiner.
            Err(e) => Err(Fatal::new("the rebuild cannot continue until the next start").caused_by(e).into()),
        }
    }

    /// The recovery that the lost database came from, if there is a note of it next to the database.
    async fn last_recovery(&self) -> Option<RecoveryId> {
        let path = self.state.dir().last_recovery();
        let text = blocking("last recovery", move || read_file(&path)).await.ok()?.ok()??;
        serde_json::from_str(&text).ok()
    }

    /// Gets a new id, and moves the corrupt files aside, because they must not be opened under that id.
    async fn give_up_files(&self, member: &MemberContacts, reason: &str) -> Result<Readmission, InitError> {
        loop {
            let readmission = member.ask(self, reason).await?;
            self.stop_member(Duration::ZERO).await;
            let dir = self.state.dir().clone();
            match blocking("damaged database", move || dir.set_aside_corrupt_database()).await? {
                Ok(()) => return Ok(readmission),
                Err(error) => self.state.set_rebuild_obstacle(Some(Chain(&error).to_string())),
            }
            // Asking again tells the others that this member still runs.
            tokio::time::sleep(MOVE_RETRY_PAUSE).await;
        }
    }

    /// Records the join under the new id.
    async fn record_join(&self, mut member: MemberContacts, readmission: Readmission) -> Result<JoinRecord, InitError> {
        // Closes the old files.
        drop(member.node.take());
        self.state.count_rebuild().await;
        let Readmission { welcome, secret, .. } = readmission;
        let record = JoinRecord {
            id: welcome.member_id,
            name: member.name,
            address: member.address,
            // Ignored: a rebuilt member keeps its failure domain.
            host: None,
            config: Default::default(),
            secret,
            cluster_cert: welcome.cluster_cert,
            cluster_key: welcome.cluster_key,
            members: welcome.cluster_members,
            is_rebuild: true,
            is_agreed: false,
            // Ignored: a rebuilt member keeps its failure domain.
            failure_domain: 0,
            role: None,
        };
        self.write_record(&record).await?;
        Ok(record)
    }
}

impl MemberContacts {
    fn running(node: &Arc<Node>) -> MemberContacts {
        let trusted = node.trust.current();
        let others = trusted.iter().filter(|member| member.name != node.name).map(|member| member.address).collect();
        MemberContacts {
            id: node.id,
            name: node.name.clone(),
            address: node.address,
            peers: node.peers.clone(),
            cluster: node.cluster_certificate.current().fingerprint(),
            others,
            node: Some(node.clone()),
        }
    }

    /// Lets another member lead, because a leader cannot admit itself again.
    async fn transfer_leadership(&self) {
        if let Some(node) = &self.node
            && node.system_db.status().is_leader()
            && let Err(e) = node.system_db.internal().transfer_leadership_to(&Default::default()).await
        {
            tracing::warn!(error = %e, "cannot transfer leadership");
        }
    }

    async fn ask_one<T: DeserializeOwned>(
        &self,
        address: Address,
        request: RebuildRequest,
    ) -> (Address, Result<T, Error>) {
        let client = self.peers.client(address);
        // A quick check first: the long timeout is only for members that are up.
        if let Err(e) = client.timeout(REACH_TIMEOUT).status().await
            && e.code().is_none()
        {
            return (address, Err(e));
        }
        (address, client.timeout(ASK_TIMEOUT).query(Method::POST, &RebuildRequest::path(&self.name), request).await)
    }

    /// Whether a leader with a sound database lets this member be rebuilt now. Asks each member once.
    pub async fn has_permit(&self, state: &State) -> bool {
        let Ok(free_bytes) = space_for_rebuild(state).await else { return false };
        let request = RebuildRequest { free_bytes: Some(free_bytes), ..permit_request(self.id) };
        for address in &self.others {
            match self.ask_one(*address, request.clone()).await.1 {
                Ok(Empty {}) => return true,
                Err(e) => tracing::warn!(%address, error = %Chain(&e), "cannot rebuild from this member yet"),
            }
        }
        false
    }

    /// Asks the other members in turn to admit this one again, until one agrees or the cluster says that it was
    /// removed.
    async fn ask(&self, core: &CoreShared, reason: &str) -> Result<Readmission, InitError> {
        let mut backoff = BACKOFF;
        while !core.changes.is_stopping() {
            self.transfer_leadership().await;
            let (mut is_unknown, mut obstacle) = (false, None);
            // Only a member that runs has a vote to keep. A failing disk is reported when the files are moved.
            let free_bytes = if self.node.is_some() { space_for_rebuild(&core.state).await.ok() } else { None };
            let request = RebuildRequest {
                member_id: self.id,
                reason: Some(reason.to_owned()),
                free_bytes,
                declared: SentDeclarations::of_process()?,
                ..RebuildRequest::default()
            };
            // Members that are asked at the same time give the same response.
            let mut calls = HedgedCalls::new(self.others.iter().copied());
            while let Some((address, response)) = calls.next(|address| self.ask_one(address, request.clone())).await {
                match response {
                    Ok(readmission) => return Ok(readmission),
                    Err(e) => {
                        is_unknown |= matches!(e.code(), Some(403 | 404));
                        obstacle = obstacle.or((e.code() == Some(409)).then(|| e.to_string()));
                        tracing::warn!(%address, error = %Chain(&e), "cannot rebuild from this member yet");
                    }
                }
            }
            core.state.set_rebuild_obstacle(obstacle);
            if is_unknown && was_removed(&self.peers, self.cluster, self.others.iter().copied()).await {
                return Err(InitError::Gone);
            }
            tokio::join!(backoff.wait(), self.peers.search_others(&self.name));
        }
        Err(InitError::NotNow(LifecycleError::ShuttingDown))
    }
}

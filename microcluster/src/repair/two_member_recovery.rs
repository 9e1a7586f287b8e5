//! Continues a two-member cluster on one member, after an operator has declared the other permanently lost.
//!
//! Two voters can commit a write only together, so the survivor has all acknowledged writes and
//! recovers the cluster from its own log. The recovery has its own number, so the other member is
//! rejected if it comes back.

use std::sync::Arc;

use tokio::sync::oneshot;
use tracing::{Instrument, Span};

use crate::daemon::identity_check::StoredMember;
use crate::daemon::{Core, CoreShared};
use crate::db::NodeId;
use crate::error::{Chain, Fatal};
use crate::node::Node;
use crate::repair::recovery::{self, RecoverError, Recovery};
use crate::state::{InitError, Lifecycle};
use crate::tasks::blocking;

/// The HTTP status when the member cannot continue alone.
const FAILED: u16 = 500;

impl Core {
    /// Recovers the cluster without the member `lost`, and responds with warnings for the operator.
    pub(crate) fn begin_alone(
        &self,
        lost: NodeId,
        span: Span,
        response: oneshot::Sender<Result<Vec<String>, InitError>>,
    ) {
        let shared = self.shared.clone();
        let Lifecycle::Member(node) = shared.state.lifecycle() else {
            return drop(response.send(Err(shared.state.lifecycle().not_now().into())));
        };
        // Set this before spawning the task, so that no removal or rebuild can start concurrently.
        shared.state.set_lifecycle(Lifecycle::Initialising(None));
        let alone = async move { drop(response.send(shared.continue_alone(&node, lost).await)) };
        self.shared.spawn_transition("recovery", alone.instrument(span));
    }
}

impl CoreShared {
    async fn continue_alone(self: &Arc<Self>, node: &Arc<Node>, lost: NodeId) -> Result<Vec<String>, InitError> {
        tracing::warn!(lost, "an operator has removed the other voter: this member recovers the cluster from its log");
        let (config, cluster) = (node.config.current(), node.cluster_certificate.current());
        let trusted = (*node.trust.current()).clone();
        self.stop_member(self.state.settings().drain_timeout).await;
        let dir = self.state.dir().clone();
        let recovered = blocking("recovery", move || recovery::recover_without(dir, lost)).await?;
        if let Err(e @ RecoverError::Unfinished { .. }) = recovered {
            self.give_up(Fatal::new("the recovery will finish at the next start of the daemon").caused_by(e)).await;
            return Err(InitError::StillJoining);
        }
        // After an error that has changed nothing, the member continues as before.
        if let Err(e) = self.start_member(StoredMember { config, cluster, trusted }, None).await {
            self.give_up(Fatal::new("this member cannot continue after the recovery").caused_by(e)).await;
        }
        recovered.map(|recovery| warnings(&recovery, lost)).map_err(|e| {
            let message = format!("this member cannot continue without the other one: {}", Chain(&e));
            InitError::Rejected { code: FAILED, message, retry_after: None }
        })
    }
}

fn warnings(Recovery { name, members, backup, allowed_to_vote, .. }: &Recovery, lost: NodeId) -> Vec<String> {
    let lost = members.iter().find(|member| member.id == lost).map_or("the other member", |it| it.name.as_str());
    let mut warnings = vec![
        format!(
            "{name} has recovered the cluster without {lost}. Never remove {name} on {lost}, which causes split brain; \
             if {lost} returns, run `microctl reset --force` there"
        ),
        format!("{} has the previous database, with the cluster's keys; delete it when all is well", backup.display()),
        "any backups to S3 stay paused until you run `microctl backup take-over`".to_owned(),
    ];
    warnings
        .extend(allowed_to_vote.iter().map(|name| format!("{name} was set never to vote, and may vote from now on")));
    warnings
}

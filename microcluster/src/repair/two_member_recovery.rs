//! Continues a two-member cluster on one member, after an operator has declared the other permanently lost.
//!
//! Two voters can commit a write only together, so the survivor has all acknowledged writes and
//! recovers the cluster from its own log. The recovery has its own number, so the other member is
//! rejected if it comes back.

use std::sync::Arc;

use crate::daemon::CoreShared;
use crate::daemon::identity_check::StoredMember;
use crate::daemon::turn::{Halt, Outcome};
use crate::db::NodeId;
use crate::error::{Chain, Fatal};
use crate::node::Node;
use crate::repair::recovery::{self, RecoverError, Recovery};
use crate::state::InitError;
use crate::tasks::blocking;

/// The HTTP status when the member cannot continue alone.
const FAILED: u16 = 500;

impl CoreShared {
    /// Recovers the cluster without the member `lost`. The result has warnings for the operator.
    pub(crate) async fn continue_alone(&self, node: Arc<Node>, lost: NodeId) -> Result<Outcome, Halt> {
        tracing::warn!(lost, "an operator has removed the other voter: this member recovers the cluster from its log");
        let member = StoredMember::of(&node);
        self.stop_member(self.state.settings().drain_timeout).await;
        let dir = self.state.dir().clone();
        let recovered = blocking("recovery", move || recovery::recover_without(dir, lost)).await?;
        if let Err(e @ RecoverError::Unfinished { .. }) = recovered {
            return Err(Fatal::new("the recovery will finish at the next start of the daemon").caused_by(e).into());
        }
        // After an error that has changed nothing, the member continues as before.
        let started = self.start_member(member, None).await;
        let next = started.map_err(|e| Fatal::new("this member cannot continue after the recovery").caused_by(e))?;
        let result = recovered.map(|recovery| warnings(&recovery, lost)).map_err(|e| {
            let message = format!("this member cannot continue without the other one: {}", Chain(&e));
            InitError::Rejected { code: FAILED, message, retry_after: None }
        });
        Ok(Outcome { next, result })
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

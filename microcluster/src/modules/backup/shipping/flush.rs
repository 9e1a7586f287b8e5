//! Ships the remaining writes on request, and when the daemon stops.

use std::time::Duration;

use microcluster_client::BucketStatus;
use tokio::time::timeout;

use super::ledger::Ledger;
use super::log::{Next, Sent};
use super::status::ShippingState;
use super::survey::Fit;
use super::{RETRY_DELAY, ShipError, Shipping};
use crate::error::{Chain, Error};
use crate::modules::backup::bucket::Encryption;
use crate::modules::backup::cluster_identity::ClusterIdentity;
use crate::node::Node;

/// The longest that each of the two flushes of a stopping daemon delays it.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a flush waits for the leader to notice a change of the owner.
const ATTEMPTS_MAX: usize = 10;

/// Withdraws the operator's request for a takeover when it is dropped.
struct Takeover<'a>(&'a Shipping);

impl Shipping {
    /// Returns once the bucket can restore all writes that were acknowledged before this call. Runs on the leader.
    pub async fn flush(&self, node: &Node) -> Result<BucketStatus, Error> {
        for _ in 0..ATTEMPTS_MAX {
            self.ship_now(node).await?;
            // The leader may not have noticed yet that it has lost the prefix. The request has made it check.
            if self.is_owner(node).await.map_err(|error| failed(&Chain(&error).to_string()))? {
                return Ok(self.status(node.now()));
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Err(failed("another writer keeps changing the owner of the prefix"))
    }

    async fn is_owner(&self, node: &Node) -> Result<bool, ShipError> {
        let (owner, identity) = (self.bucket.owner().await?, ClusterIdentity::establish(node).await?);
        let ledger = Ledger::load(node, &self.bucket, &identity).await?;
        Ok(owner.is_some_and(|owner| owner.is(&identity) && ledger.knows_writer(owner.writer.as_ref())))
    }

    async fn ship_now(&self, node: &Node) -> Result<(), Error> {
        let mut statuses = node.system_db.status_watch();
        node.system_db.linearize().await?;
        let applied = *node.system_db.applied_index_watch().borrow();
        let (request, mut updates) = (self.request(), self.known.subscribe());
        let is_done =
            |known: &ShippingState| known.has_full && known.shipped.0 >= applied && known.shipped.1 >= request;
        let outcome = async {
            let known = updates.wait_for(|known| is_done(known) || known.failed_request >= request).await;
            known.ok().filter(|known| !is_done(known)).map(|known| known.error().unwrap_or_default())
        };
        let deposed = async { drop(statuses.wait_for(|status| !status.is_leader()).await) };
        tokio::select! {
            error = outcome => error.map_or(Ok(()), |error| Err(failed(&error))),
            () = deposed => Err(Error::unavailable("the leader has changed; try again").retry_after(1)),
        }
    }

    /// Makes this cluster the owner of the prefix, and flushes. Runs on the leader.
    pub async fn take_over(&self, node: &Node) -> Result<BucketStatus, Error> {
        self.known.send_modify(|known| {
            known.wants_takeover = true;
            known.displaced = None;
        });
        let _takeover = Takeover(self);
        let mut status = self.flush(node).await?;
        status.takeover_warning.clone_from(&self.known.borrow().displaced);
        Ok(status)
    }

    /// Flushes while a stopping leader still has its quorum. This also waits for the first full backup of a run.
    pub async fn flush_before_stop(&self, node: &Node) {
        let status = node.system_db.status();
        if status.is_leader() && status.has_quorum {
            // `flush_after_stop` tries again, and reports a failure.
            drop(timeout(STOP_TIMEOUT, self.ship_now(node)).await);
        }
    }

    /// Ships the entries that were committed since then. Needs no quorum, because the other members may have stopped.
    pub async fn flush_after_stop(&self, node: &Node, has_led: bool) {
        let status = node.system_db.status();
        if !has_led && !status.is_leader() && status.has_quorum {
            // The leader is alive, and ships them.
            return;
        }
        let error = match timeout(STOP_TIMEOUT, self.ship_rest(node)).await {
            Ok(Ok(true)) => return,
            // The status has reported this, or the next leader has already resumed.
            Ok(Err(ShipError::OtherCluster { .. } | ShipError::OtherIncarnation { .. })) => return,
            Ok(Ok(false)) => "the bucket needs a full backup first".to_owned(),
            Ok(Err(error)) => Chain(&error).to_string(),
            Err(_) => format!("no result within {STOP_TIMEOUT:?}"),
        };
        tracing::warn!(bucket = %self.bucket, error, "the last writes are not in S3 until a leader ships them");
    }

    /// Returns whether the bucket has all entries of this member.
    async fn ship_rest(&self, node: &Node) -> Result<bool, ShipError> {
        let applied = *node.system_db.applied_index_watch().borrow();
        let is_shipped = |known: &ShippingState| known.has_full && known.shipped.0 >= applied;
        if is_shipped(&self.known.borrow()) {
            return Ok(true);
        }
        let Some(identity) = ClusterIdentity::local(node).await else { return Ok(false) };
        let ledger = Ledger::load(node, &self.bucket, &identity).await?;
        let survey = self.survey(node, &ledger).await?;
        self.check_ownership(node, &identity, &ledger, &survey)?;
        let has_other_key = self.check_key(&survey).await? == Encryption::OtherKey;
        let (Fit::Follows(run, index), false) = (survey.fit, has_other_key || !survey.has_full) else {
            return Ok(false);
        };
        let mut sent = Sent::new(index);
        while sent.index < applied {
            if self.send_part(node, run, &mut sent, applied, None).await? == Next::EndRun {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Drop for Takeover<'_> {
    fn drop(&mut self) {
        self.0.known.send_modify(|known| known.wants_takeover = false);
    }
}

fn failed(reason: &str) -> Error {
    Error::new(http::StatusCode::BAD_GATEWAY, format!("cannot ship the backups to S3: {reason}"))
}

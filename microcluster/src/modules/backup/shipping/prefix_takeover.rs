//! Decides whether a leader may write to the prefix, and whether it continues the newest run or starts a new one.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::displaced_writes::{Comparisons, Displaced};
use super::ledger::{Hold, Ledger};
use super::ownership_check::Expectation;
use super::survey::{Fit, Survey};
use super::{ShipError, Shipper, Shipping};
use crate::db::AsInternal;
use crate::modules::backup::bucket::{BucketOwner, Encryption, Run, timestamp};
use crate::modules::backup::cluster_identity::{ClusterIdentity, first_term, random_id};
use crate::node::Node;
use crate::state::State;

/// Each restore leaves a gap until its full backup. A longer one is reported: S3 was unavailable, or the copy is slow.
const RESTORE_GAP_MAX: Duration = Duration::from_mins(1);

impl ShipError {
    /// Replaces the advice to take the prefix over, if that would hide writes.
    fn with_advice(self, displaced: Option<&Displaced>) -> ShipError {
        match (self, displaced.and_then(Displaced::advice)) {
            (ShipError::OtherCluster { address }, Some(advice)) => {
                ShipError::Ahead { address, owner: "cluster", advice }
            }
            (ShipError::OtherIncarnation { address }, Some(advice)) => {
                ShipError::Ahead { address, owner: "incarnation of this cluster", advice }
            }
            (error, _) => error,
        }
    }
}

impl Shipping {
    /// Becomes the writer of the prefix. Also returns the index of the last entry that needs no shipping.
    pub(super) async fn start_run<'a>(
        &'a self,
        state: &'a State,
        node: &'a Node,
        comparisons: &mut Comparisons,
    ) -> Result<(Shipper<'a>, Expectation, u64), ShipError> {
        comparisons.start_attempt();
        if self.bucket.is_file() {
            return Err(ShipError::OneFile { address: self.bucket.to_string() });
        }
        let identity = ClusterIdentity::establish(node).await?;
        let mut ledger = Ledger::load(node, &self.bucket, &identity).await?;
        self.show_incidents(&ledger);
        let is_forced = self.known.borrow().wants_takeover;
        let mut survey = self.survey(node, &ledger).await?;
        let is_own = survey.owner.as_ref().is_some_and(|owner| owner.is(&identity));
        if survey.fit == Fit::LogDiverged && is_own && !ledger.is_rolled_back && !is_forced {
            survey = self.record_rollback(node, &mut ledger).await?;
        }
        let ownership = self.check_ownership(node, &identity, &ledger, &survey);
        let displaced = match ownership {
            Ok(()) => None,
            Err(_) => self.displaced(node, &identity, &ledger, &survey, comparisons).await?,
        };
        let warning = displaced.as_ref().map(|displaced| displaced.warning(self.retention_period()));
        self.known.send_modify(|known| known.shared.takeover_warning.clone_from(&warning));
        let is_taken = match ownership {
            Err(_) if is_forced => true,
            checked => checked.map(|()| false).map_err(|error| error.with_advice(displaced.as_ref()))?,
        };
        if self.check_key(&survey).await? == Encryption::OtherKey
            && !is_forced
            && !self.compare_members(node).await.has_one_key
        {
            return Err(ShipError::OtherKey { address: self.bucket.to_string(), hint: self.bucket.key_hint() });
        }

        let stored = survey.owner.clone().unwrap_or_default();
        let next = survey.newest.as_ref().and_then(|full| full.run).map_or(1, |run| run.number.saturating_add(1));
        let mut owner = BucketOwner {
            cluster: identity.cluster.clone(),
            incarnation: Some(identity.incarnation.clone()),
            key: self.bucket.key_label(),
            ..stored
        };
        if is_taken {
            owner = BucketOwner { claim: Some(random_id()), writer: None, first_run: next, ..owner };
            (survey.fit, ledger.fulls, ledger.foreign_writer) = (Fit::Unknown, Vec::new(), None);
            if let Some(Displaced { state, .. }) = &displaced {
                let period_ms = i64::try_from(self.retention_period().as_millis()).unwrap_or(i64::MAX);
                let until_ms = node.system_db.internal().now_ms().saturating_add(period_ms);
                ledger.holds.push(Hold { full: state.full.object.name.clone(), until_ms });
            }
        }
        let (run, shipped) = match survey.fit {
            Fit::Follows(run, shipped) => (run, shipped),
            _ => (Run::new(next.max(owner.first_run)), *node.system_db.applied_index_watch().borrow()),
        };
        ledger.is_rolled_back = false;
        let writer = ledger.add_writer(run, owner.writer.as_ref());
        if ledger.save(node, &self.bucket).await {
            owner.writer = Some(writer);
        }
        match survey.owner {
            None if self.bucket.create_owner(&owner).await? => {}
            None => return Err(ShipError::OtherCluster { address: self.bucket.to_string() }),
            Some(_) if is_taken => self.bucket.replace_owner(&owner).await?,
            Some(_) => self.bucket.renew_owner(&owner).await?,
        }
        if is_taken {
            tracing::warn!(bucket = %self.bucket, warning, "this cluster has taken over the prefix");
            self.known.send_modify(|known| known.displaced = known.shared.takeover_warning.take());
        }
        self.show_incidents(&ledger);
        Ok((self.shipper(state, node, run, &survey), Expectation::new(identity, owner, ledger), shipped))
    }

    /// Reads the prefix again, and records a rollback if the bucket still has entries that the log lacks. The barriers
    /// exclude the two harmless causes: a leader that has yet to apply them, and one that was deposed.
    async fn record_rollback(&self, node: &Node, ledger: &mut Ledger) -> Result<Survey, ShipError> {
        let term = node.system_db.status().term;
        node.system_db.linearize().await?;
        let survey = self.survey(node, ledger).await?;
        node.system_db.linearize().await?;
        let status = node.system_db.status();
        if survey.fit == Fit::LogDiverged && status.is_leader() && status.term == term {
            ledger.is_rolled_back = true;
            // Without the record, the next attempt finds the rollback again.
            ledger.save(node, &self.bucket).await;
        }
        Ok(survey)
    }

    fn shipper<'a>(&'a self, state: &'a State, node: &'a Node, run: Run, survey: &Survey) -> Shipper<'a> {
        let (has_full, ended) = (CancellationToken::new(), CancellationToken::new());
        let since = survey.until_ms.map(|until_ms| timestamp(until_ms / 1000 * 1000));
        self.known.send_modify(|known| {
            known.shared.restorable_until = since;
            known.has_full = matches!(survey.fit, Fit::Follows(..)) && survey.has_full;
        });
        let gap = match (survey.fit, since) {
            (Fit::Follows(..), _) if survey.has_full => {
                has_full.cancel();
                None
            }
            (Fit::Restored, Some(since)) => Some((since, RESTORE_GAP_MAX)),
            (_, Some(since)) => {
                tracing::warn!(%since, "the log in the bucket has a gap; the next full backup ends it");
                Some((since, Duration::ZERO))
            }
            (_, None) => None,
        };
        Shipper { shipping: self, state, node, run, gap, has_full, ended }
    }

    /// Fails unless the prefix is unused, or belongs to this incarnation of this cluster.
    pub(super) fn check_ownership(
        &self,
        node: &Node,
        identity: &ClusterIdentity,
        ledger: &Ledger,
        survey: &Survey,
    ) -> Result<(), ShipError> {
        let address = self.bucket.to_string();
        // Without a complete owner record, the backups themselves must show where they came from.
        let is_proven = survey.newest.as_ref().is_none_or(|newest| match newest.run {
            Some(_) => survey.fit.is_continuation() || ledger.fulls.contains(&newest.object.name),
            None => newest.may_belong_to(Some(&identity.to_string())),
        });
        let is_own_history = match &survey.owner {
            Some(owner) if owner.cluster != identity.cluster => return Err(ShipError::OtherCluster { address }),
            None if !is_proven => return Err(ShipError::OtherCluster { address }),
            None => true,
            Some(BucketOwner { incarnation: None, .. }) => first_term(node) == 0 || is_proven,
            Some(owner) => owner.is(identity) && ledger.knows_writer(owner.writer.as_ref()) && !ledger.is_rolled_back,
        };
        match is_own_history && survey.fit != Fit::LogDiverged {
            true => Ok(()),
            false => Err(ShipError::OtherIncarnation { address }),
        }
    }

    /// Compares this member's key with that of the prefix. Fails if this member would write plaintext among encrypted
    /// backups, or into an unused prefix without the operator's choice.
    pub(super) async fn check_key(&self, survey: &Survey) -> Result<Encryption, ShipError> {
        self.bucket.check_choice(survey.owner.is_some() || survey.newest.is_some())?;
        Ok(self.bucket.check_encryption(survey.owner.as_ref(), survey.newest.as_ref()).await?)
    }
}

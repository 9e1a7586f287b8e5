//! Reports which failures the cluster would survive now.

use std::collections::BTreeMap;

use microcluster_client::{FaultTolerance, Name, ProbeResult};

use super::MembershipChanges;
use super::candidacy::among;
use super::placement::Availability;
use crate::db::{self, AsInternal};

impl MembershipChanges {
    /// Judges by Raft's last probes and by this member's newer `pings`, and sends no request. `None` unless this member
    /// leads.
    pub async fn fault_tolerance(
        &self,
        pings: &BTreeMap<Name, ProbeResult>,
    ) -> Result<Option<FaultTolerance>, db::Error> {
        if !self.system_db.status().is_leader() {
            return Ok(None);
        }
        let (roster, mut layout) = self.layout().await?;
        layout.broken_links = self.system_db.internal().broken_links();
        let stalled = self.liveness.stalled();
        for row in among(&roster.rows, &layout.voters) {
            let is_down = layout.broken_links.contains(&(self.local.id, row.id))
                || pings.get(&row.identity.name).is_some_and(|ping| ping.error.is_some())
                || stalled.contains(&row.id);
            let availability = if is_down { Availability::Down } else { Availability::Up };
            layout.members.entry(row.id).and_modify(|voter| voter.availability = availability);
        }
        let mut tolerance = FaultTolerance::default();
        tolerance.members = layout.tolerated_failures() as u64;
        let mut domains: Vec<u64> = layout.members.values().map(|it| it.failure_domain).filter(|it| *it != 0).collect();
        domains.sort_unstable();
        domains.dedup();
        (tolerance.domains, tolerance.critical_domains) =
            domains.into_iter().partition(|it| layout.survives_loss_of(*it));
        let better = among(&roster.rows, &layout.better_voters().unwrap_or_default());
        tolerance.better_voters = better.into_iter().map(|row| row.identity.name.clone()).collect();
        Ok(Some(tolerance))
    }
}

//! Cluster-wide settings: the number of voters and stand-bys, the leader's failure domain, and how long an upgrade
//! waits for an unresponsive member.
//!
//! Bootstrap initialises the settings from the first member's flags. In a cluster created by an earlier
//! version, the leader initialises them from its own flags after the upgrade. The flags have no effect
//! afterwards, and a daemon logs a warning if they differ.
//!
//! The cluster's display name is a settings row too, which earlier versions ignore.

use std::collections::BTreeMap;
use std::sync::Arc;

use microcluster_client::{ClusterName, ClusterSettings, ClusterSettingsUpdate};

use crate::config::{RoleCounts, RoleFlags};
use crate::db::{self, AsInternal, Consistency, Database, Level};
use crate::error::Error;
use crate::membership::local::LocalMember;
use crate::membership::tables::members;
use crate::membership::tables::settings::{
    LEADER_DOMAIN, PUT, SELECT, STAND_BYS, Stored, UPGRADE_WITHOUT_AFTER, VOTERS, all, leader_domain, set_first,
    stored, upgrade_without_after,
};

/// What this member has logged about the settings.
#[derive(Debug, Default)]
pub struct Remarks {
    /// The settings that its flags were compared with.
    compared: Option<RoleCounts>,
    /// Whether it has logged that only one member votes.
    has_one_voter: bool,
}

/// Reads and changes the cluster settings.
pub(crate) struct SettingsStore {
    local: Arc<LocalMember>,
    system_db: Database,
    /// This daemon's flags, which apply until the cluster has settings.
    pub role_flags: RoleFlags,
}

impl SettingsStore {
    pub fn new(local: Arc<LocalMember>, role_flags: RoleFlags) -> SettingsStore {
        SettingsStore { system_db: local.system_db.clone(), local, role_flags }
    }

    /// The settings of the cluster.
    pub async fn get(&self) -> Result<ClusterSettings, Error> {
        let rows = self.system_db.read(Consistency::Linearizable, all).await?;
        Ok(public(rows.unwrap_or_default(), self.role_flags))
    }

    /// The settings in the local replica, which may be outdated.
    pub async fn get_local(&self) -> Result<ClusterSettings, db::Error> {
        Ok(public(self.system_db.read(Consistency::Local, all).await?.unwrap_or_default(), self.role_flags))
    }

    /// Changes the cluster settings, and returns the new ones. The reconciler then changes the roles.
    pub async fn update(&self, update: ClusterSettingsUpdate) -> Result<ClusterSettings, Error> {
        if let Some(voters) = update.voters.filter(|voters| voters % 2 == 0) {
            return Err(Error::bad_request(format!(
                "there cannot be {voters} voters; choose an odd number: 3 voters tolerate as many failures as 4"
            )));
        }
        self.system_db.linearize().await?;
        if let Some(domain @ 1..) = update.leader_domain
            && !self.local.member_rows().await?.iter().any(|row| row.failure_domain == domain)
        {
            return Err(Error::bad_request(format!(
                "no member is in failure domain {domain}; give the members of that site this `failure-domain` in their \
                 daemon configuration first"
            )));
        }
        let flags = self.role_flags;
        let changed = self.system_db.local_transaction(move |tx| {
            set_first(tx, flags.counts())?;
            for (name, value) in [
                (VOTERS, update.voters),
                (STAND_BYS, update.stand_bys),
                (UPGRADE_WITHOUT_AFTER, update.upgrade_without_after_seconds),
                (LEADER_DOMAIN, update.leader_domain),
            ] {
                if let Some(value) = value {
                    tx.execute(PUT, (name, value.to_string()))?;
                }
            }
            let rows = tx.query(SELECT, (), |row| Ok((row.get(0)?, row.get(1)?)))?;
            Ok(public(rows.into_iter().collect(), flags))
        });
        let settings = changed.await?;
        let ClusterSettings { voters, stand_bys, upgrade_without_after_seconds, leader_domain, .. } = settings;
        tracing::info!(
            voters,
            stand_bys,
            upgrade_without_after_seconds,
            leader_domain,
            "the cluster settings were changed"
        );
        self.local.wake_reconciler();
        Ok(settings)
    }

    /// Stores the settings of the cluster if it has none. Logs once if this daemon's flags have no effect, and once if
    /// only one member votes.
    pub async fn check(&self, remarks: &mut Remarks) -> Result<(), db::Error> {
        let read = self.system_db.read(Consistency::Local, |db| Ok((stored(db)?, members::all(db)?))).await?;
        let (Some(stored), rows) = read else { return Ok(()) };
        if !rows.iter().any(|row| row.id == self.local.id) {
            return Ok(());
        }
        let (flags, leads) = (self.role_flags, self.system_db.status().is_leader());
        if !stored.is_whole() {
            if leads {
                let counts = flags.counts();
                self.system_db.local_transaction(move |tx| set_first(tx, counts)).await?;
                let RoleCounts { voters, stand_bys } = counts;
                tracing::info!(voters, stand_bys, "initialised the cluster settings from the leader's flags");
            }
            return Ok(());
        }
        let counts = stored.or(flags);
        if remarks.compared.replace(counts) != Some(counts) {
            for (flag, of_daemon, of_cluster) in
                [("--voters", flags.voters, counts.voters), ("--stand-bys", flags.stand_bys, counts.stand_bys)]
            {
                if let Some(of_daemon) = of_daemon.filter(|of_daemon| *of_daemon != of_cluster) {
                    tracing::warn!(
                        "{flag} {of_daemon} of this daemon has no effect: the cluster setting is {of_cluster}; \
                         `microctl cluster settings {flag} {of_daemon}` changes it for all members"
                    );
                }
            }
        }
        let members = rows.iter().filter(|row| row.role.is_full()).count();
        let has_one_voter = leads && counts.voters == 1 && members >= RoleCounts::default().voters;
        if has_one_voter && !remarks.has_one_voter {
            tracing::warn!(
                members,
                "the cluster settings allow only one voter, so the cluster cannot write without that member; with \
                 `microctl cluster settings --voters 3` it survives the loss of any one member"
            );
        }
        remarks.has_one_voter = has_one_voter;
        Ok(())
    }

    /// The name in the local replica, because people need it most when the cluster has no quorum.
    pub async fn cluster_name(&self) -> Result<Option<ClusterName>, db::Error> {
        if !self.system_db.internal().has_version(Level::FLOOR) {
            return Ok(None);
        }
        let sql = "SELECT value FROM core_cluster_settings WHERE name = 'name'";
        self.system_db.query_row_as(Consistency::Local, sql, ()).await
    }

    /// Returns once the local replica has the new name.
    pub async fn set_cluster_name(&self, name: ClusterName) -> Result<(), db::Error> {
        let sql = "INSERT OR REPLACE INTO core_cluster_settings (name, value) VALUES ('name', ?1)";
        self.system_db.execute(sql, (name.as_str(),)).await?;
        tracing::info!(%name, "the cluster was renamed");
        self.system_db.linearize().await
    }
}

fn public(rows: BTreeMap<String, String>, flags: RoleFlags) -> ClusterSettings {
    let mut settings = ClusterSettings::default();
    settings.upgrade_without_after_seconds = upgrade_without_after(&rows).unwrap_or_default().as_secs();
    settings.leader_domain = leader_domain(&rows);
    let counts = Stored::from_rows(rows).or(flags);
    (settings.voters, settings.stand_bys) = (counts.voters as u64, counts.stand_bys as u64);
    settings
}

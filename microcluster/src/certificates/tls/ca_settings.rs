//! The replicated settings of the built-in CA, and the rules for changing them.

use microcluster_client::{CaMode, CaUpdate, CertificateName};
use serde::{Deserialize, Serialize};

use super::key_pair::{CLUSTER_NAME, Certificate};
use super::server::is_reserved_server_name;
use crate::error::Error;

/// Keeps a certificate with the longest names far below the 64 KiB that TLS clients accept.
const ADDED_NAMES_MAX: usize = 100;

/// The settings of the built-in CA. If only `is_enabled` is changed, members present the same certificates as 0.1.16.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CaSettings {
    /// Has its own column, which is older than the others.
    #[serde(skip)]
    pub is_enabled: bool,
    pub mode: CaMode,
    /// Certified on every member.
    pub added_names: Vec<CertificateName>,
    /// Whether wildcard listeners get the host name and the interface addresses of their machine.
    pub has_machine_names: bool,
}

impl CaSettings {
    /// The settings after a bootstrap with the built-in CA, which may have restored these from a backup.
    pub fn for_bootstrap(mut self, names: &[CertificateName]) -> Result<CaSettings, Error> {
        self.add(names)?;
        Ok(CaSettings { is_enabled: true, mode: CaMode::Full, has_machine_names: true, ..self })
    }

    /// The settings after an update, in a cluster with this certificate.
    pub fn updated(mut self, update: &CaUpdate, cluster: &Certificate) -> Result<CaSettings, Error> {
        self.is_enabled = update.is_enabled.unwrap_or(self.is_enabled);
        self.mode = update.mode.unwrap_or(self.mode);
        self.has_machine_names = update.has_machine_names.unwrap_or(self.has_machine_names);
        let certifies_more =
            !update.add_names.is_empty() || update.has_machine_names == Some(true) || update.mode == Some(CaMode::Full);
        if (certifies_more || update.is_enabled == Some(true)) && !cluster.has_built_in_ca() {
            return Err(Error::conflict(
                "the built-in CA is inactive next to your own cluster certificate; have your CA issue one for all \
                 names, or run `microctl certificates unset cluster` first",
            ));
        }
        if certifies_more && !self.is_enabled {
            return Err(Error::conflict(
                "the built-in CA is disabled, so this change would have no effect; give all clients trust.pem, and \
                 repeat it with `microctl certificates ca enable`",
            ));
        }
        if let Some(name) = update.remove_names.iter().find(|name| update.add_names.contains(name)) {
            return Err(Error::bad_request(format!("{name} is both added and removed; name it only once")));
        }
        for name in &update.remove_names {
            if cluster.has_built_in_ca() && cluster.all_names().contains(name) && cluster.covers(name) {
                return Err(Error::conflict(format!(
                    "{name} is in the cluster certificate; only `microctl certificates renew cluster --cert-names` \
                     removes it, which also replaces the CA"
                )));
            }
            if !self.added_names.contains(name) {
                return Err(Error::conflict(format!(
                    "{name} is not among the added names; `microctl certificates ca` lists them"
                )));
            }
        }
        self.added_names.retain(|name| !update.remove_names.contains(name));
        self.add(&update.add_names)?;
        Ok(self)
    }

    /// Whether the CA issues certificates next to this cluster certificate.
    pub fn is_active(&self, cluster: &Certificate) -> bool {
        self.is_enabled && cluster.has_built_in_ca()
    }

    /// The names in the cluster certificate at which every member presents an issued one.
    pub fn overridden_names(&self, cluster: &Certificate) -> Vec<CertificateName> {
        let adds_address = self.added_names.iter().any(|name| name.ip().is_some() && !cluster.covers(name));
        let is_overridden = |name: &CertificateName| match self.mode {
            CaMode::Full => name.to_string() != CLUSTER_NAME,
            _ => adds_address && name.ip().is_some(),
        };
        cluster.all_names().into_iter().filter(|name| self.is_active(cluster) && is_overridden(name)).collect()
    }

    fn add(&mut self, names: &[CertificateName]) -> Result<(), Error> {
        for name in names {
            if is_reserved_server_name(&name.to_string()) {
                return Err(Error::bad_request(format!(
                    "{name} is reserved for the cluster's own connections; choose another name"
                )));
            }
            if name.ip().is_some_and(|ip| ip.is_unspecified()) {
                return Err(Error::bad_request(format!(
                    "no client connects to {name}; for the addresses of listeners on it, use --machine-names on"
                )));
            }
            if !self.added_names.contains(name) {
                self.added_names.push(name.clone());
            }
            if self.added_names.len() > ADDED_NAMES_MAX {
                return Err(Error::bad_request(format!(
                    "the built-in CA can have at most {ADDED_NAMES_MAX} added names; use a wildcard such as \
                     *.db.example"
                )));
            }
        }
        Ok(())
    }
}

//! `microctl certificates ca` and `trust`: the built-in CA, and the file that clients verify the members with.

use anyhow::Context as _;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum};
use microcluster_client::{CaMode, CaUpdate, CertificateName, Client, ClusterTrust};

use super::listed;
use crate::cli::terminal::output::{advise, note, print};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  microctl certificates ca enable
  microctl certificates ca --add-names lb.example,10.0.0.100 --dry-run
  microctl certificates ca --add-names lb.example
  microctl certificates ca --remove-names lb.example
  microctl certificates ca enable --ca-mode full --machine-names on")]
pub struct Arguments {
    /// Omit it to keep the CA as enabled or disabled as it is
    #[arg(value_name = "CHANGE")]
    switch: Option<Switch>,
    /// DNS names, wildcards and IP addresses to certify on every member, such as those of a load balancer
    #[arg(long, visible_alias = "cert-names", value_name = "NAME,IP…", value_delimiter = ',')]
    add_names: Vec<CertificateName>,
    /// Added names to stop certifying
    #[arg(long, value_name = "NAME,IP…", value_delimiter = ',')]
    remove_names: Vec<CertificateName>,
    /// Whether listeners on `0.0.0.0` or `[::]` also get their machine's host name and interface addresses
    #[arg(long, value_name = "STATE", value_parser = PossibleValuesParser::new(["on", "off"]).map(|it| it == "on"))]
    machine_names: Option<bool>,
    /// Where members present a certificate from the CA: `partial` at the names that the cluster certificate lacks,
    /// `full` at all names, so that the CA's certificate alone verifies every member
    #[arg(long, value_name = "MODE", value_parser = PossibleValuesParser::new(["partial", "full"]).map(|it| mode(&it)))]
    ca_mode: Option<CaMode>,
    /// Only show which clients the change would affect
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Switch {
    Enable,
    Disable,
}

fn mode(name: &str) -> CaMode {
    if name == "full" { CaMode::Full } else { CaMode::Partial }
}

impl Arguments {
    pub(super) async fn run(self, client: &Client) -> anyhow::Result<()> {
        let mut update = CaUpdate::default().add_names(self.add_names).remove_names(self.remove_names);
        (update.mode, update.has_machine_names) = (self.ca_mode, self.machine_names);
        update.is_enabled = self.switch.map(|switch| switch == Switch::Enable);
        let current = client.cluster_trust().await?;
        if update == CaUpdate::default() {
            return advise(&state(&current));
        }
        update.is_dry_run = true;
        let planned = client.change_built_in_ca(&update).await?;
        for warning in warnings(&current, &planned) {
            note(&warning);
        }
        if self.dry_run {
            return advise(&format!("Nothing was changed. The result would be:\n\n{}", state(&planned)));
        }
        update.is_dry_run = false;
        advise(&state(&client.change_built_in_ca(&update).await?))
    }
}

pub(super) async fn print_trust(client: &Client, is_ca_alone: bool) -> anyhow::Result<()> {
    let trust = client.cluster_trust().await?;
    if !is_ca_alone {
        return print(&trust.certificates);
    }
    let certificate = trust
        .ca_certificate
        .as_ref()
        .context("the cluster has your own certificate; omit --ca to print what clients need")?;
    if !is_full(&trust) {
        note(
            "Warning: this certificate alone does not verify all members. For that, give all present clients \
             trust.pem, and run: microctl certificates ca enable --ca-mode full",
        );
    }
    print(certificate)
}

/// Warns if `--built-in-ca` has had no effect on a bootstrap.
pub(crate) async fn check_bootstrap(client: &Client) -> anyhow::Result<()> {
    let trust = client.cluster_trust().await.context("the new cluster is running, but its CA cannot be checked")?;
    if !trust.is_ca_active {
        note("Warning: the built-in CA is inactive, because the backup has your own cluster certificate.");
    }
    Ok(())
}

/// Whether the CA is enabled. Only advice depends on this, so an error counts as no.
pub(crate) async fn is_ca_enabled(client: &Client) -> bool {
    client.cluster_trust().await.is_ok_and(|trust| trust.is_ca_enabled)
}

fn is_full(trust: &ClusterTrust) -> bool {
    trust.is_ca_active && trust.ca_mode == CaMode::Full
}

/// Which clients stop working because of a change.
fn warnings(current: &ClusterTrust, planned: &ClusterTrust) -> Vec<String> {
    let mut warnings = Vec::new();
    let overridden: Vec<_> =
        planned.overridden_names.iter().filter(|name| !current.overridden_names.contains(name)).collect();
    if !overridden.is_empty() {
        let cause = match planned.ca_mode {
            CaMode::Full => "In the full mode, members present a certificate from the CA at every name",
            _ => {
                "A client does not tell a member which IP address it has used. With an added IP address, members \
                 therefore present a certificate from the CA to all clients that connect by IP address"
            }
        };
        warnings.push(format!(
            "Warning: {cause}, also at {}. Clients there that have only cluster.crt, or compare its fingerprint \
             themselves, then need trust.pem or the server name cluster.microcluster. Clients with trust.pem, \
             kubeconfigs, join tokens, remotes and Rust clients are not affected.",
            listed(&overridden)
        ));
    }
    if planned.has_machine_names && !current.has_machine_names && planned.ca_mode == CaMode::Partial {
        warnings.push(
            "Warning: at a machine's host name and further addresses, listeners on 0.0.0.0 or [::] then present a \
             certificate from the CA. Clients there that have only cluster.crt and do not verify names need trust.pem."
                .to_owned(),
        );
    }
    if is_full(current) && !is_full(planned) {
        warnings.push(
            "Warning: outside the full mode, clients that have only the CA's certificate, such as a Java trust store, \
             reject the members that present the cluster certificate."
                .to_owned(),
        );
    }
    warnings
}

fn state(trust: &ClusterTrust) -> String {
    let summary = match (trust.is_ca_enabled, trust.is_ca_active) {
        (true, true) => {
            "The built-in CA is enabled. Clients verify all present and future members with trust.pem, which `microctl \
             certificates trust` prints."
        }
        (true, false) => "The built-in CA is enabled, but inactive while the cluster has your own certificate.",
        (false, _) => "The built-in CA is disabled. Clients can verify only the names in the cluster certificate.",
    };
    let mut text = format!(
        "{summary}\n\n  mode           {}\n  added names    {}\n  machine names  {}\n",
        if trust.ca_mode == CaMode::Full { "full" } else { "partial" },
        if trust.added_names.is_empty() { "none".to_owned() } else { listed(&trust.added_names) },
        if trust.has_machine_names { "on" } else { "off" },
    );
    if trust.is_ca_active {
        let place = match (trust.ca_mode, trust.overridden_names.is_empty()) {
            (CaMode::Full, _) => "At every address",
            (_, false) => "At every IP address, and at a name that the cluster certificate lacks",
            (_, true) => "At an address that the cluster certificate lacks",
        };
        text += &format!(
            "\n{place}, a client that has only cluster.crt or its fingerprint needs trust.pem, unless it asks for the \
             server name cluster.microcluster.\n"
        );
    }
    text
}

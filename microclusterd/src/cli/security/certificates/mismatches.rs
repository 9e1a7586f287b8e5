//! Warns of certificates that are not valid for the addresses of their listeners.
//!
//! A mismatch does not make the cluster unhealthy: members and remotes pin certificates, and ignore their names.

use std::collections::BTreeMap;

use microcluster_client::{CertificateMismatch, Client, MemberProbe, Name, ServerReport};

use crate::cli::terminal::output::note;

/// How many listeners one warning names.
const LISTENERS_MAX: usize = 4;

/// The warnings for a whole cluster, one line for each certificate.
pub(crate) fn of_cluster(probes: &BTreeMap<Name, MemberProbe>) -> Vec<String> {
    warnings(
        probes.iter().flat_map(|(member, probe)| {
            probe.certificate_mismatches.iter().map(move |mismatch| (Some(member), mismatch))
        }),
    )
}

/// Prints what keeps clients from using these servers.
pub(crate) fn warn_about_servers<'a>(servers: impl IntoIterator<Item = &'a ServerReport> + Clone) {
    for error in servers.clone().into_iter().filter_map(|server| server.error.as_ref()) {
        note(&format!("Warning: {error}"));
    }
    warn(servers.into_iter().filter_map(|server| server.mismatch.as_ref()));
}

/// Prints the warnings for the listeners of the contacted daemon.
fn warn<'a>(mismatches: impl IntoIterator<Item = &'a CertificateMismatch>) {
    for warning in warnings(mismatches.into_iter().map(|mismatch| (None, mismatch))) {
        note(&warning);
    }
}

/// Checks all listeners of a member after a change that has succeeded, and that a failure here must not hide.
pub(crate) async fn check_member(client: &Client) {
    match client.probe().await {
        Ok(probe) => warn(&probe.certificate_mismatches),
        Err(_) => {
            note("To check that the certificates fit the addresses, run `microctl status` once the member is up.")
        }
    }
}

fn warnings<'a>(mismatches: impl Iterator<Item = (Option<&'a Name>, &'a CertificateMismatch)>) -> Vec<String> {
    let mut listeners: BTreeMap<(&str, bool, &str), Vec<String>> = BTreeMap::new();
    for (member, CertificateMismatch { certificate, server, missing, is_renewable, .. }) in mismatches {
        let listener = match (server, member) {
            (Some(server), Some(member)) => format!("server {server} on {member}"),
            (Some(server), None) => format!("server {server}"),
            (None, Some(member)) => member.to_string(),
            (None, None) => "the cluster address".to_owned(),
        };
        // Each member has its own dedicated certificate.
        let place = if member.is_some() && certificate != "cluster" { " there" } else { "" };
        listeners.entry((certificate, *is_renewable, place)).or_default().push(format!("{missing} ({listener})"));
    }
    let warnings = listeners.into_iter().map(|((certificate, is_renewable, place), mut listeners)| {
        if listeners.len() > LISTENERS_MAX {
            let others = listeners.split_off(LISTENERS_MAX).len();
            listeners.push(format!("and {others} more"));
        }
        let remedy = match is_renewable {
            // A renewal would lock out all present clients.
            true if certificate == "cluster" => {
                "give all clients trust.pem, and run: microctl certificates ca enable".to_owned()
            }
            true => format!("run{place}: microctl certificates renew {certificate}"),
            false => format!("issue another, and run: microctl certificates set {certificate}"),
        };
        format!(
            "Warning: the certificate {certificate} is not valid for {}. For clients that verify names, {remedy}",
            listeners.join(", ")
        )
    });
    warnings.collect()
}

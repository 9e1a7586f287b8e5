//! `microctl status`: reports cluster health and how to fix any problems.

mod cluster_health;
mod details;
mod fault_tolerance;

use std::collections::BTreeMap;
use std::process::exit;

use clap::Args;
use microcluster::axum::http::Method;
use microcluster::diagnosis::{self, Problem, Survey};
use microcluster_client::{Client, Error, MemberProbe, NOT_INITIALIZED, Name, RunningRequest, ServerStatus, Timestamp};

use self::details::Details;
use super::declarations;
use crate::cli::command_line::member_selection::Target;
use crate::cli::security::certificates::mismatches;
use crate::cli::terminal::exit_code::advice;
use crate::cli::terminal::output::{Format, Look, Rendered, note, tell};
use crate::cli::terminal::program_name::named;

pub(crate) use cluster_health::{headline, verdict};
pub(crate) use details::round_trip;

/// How many running requests a summary lists.
const REQUESTS_SHOWN: usize = 5;

#[derive(Debug, Args)]
pub struct Arguments {
    /// Exit with code 1 unless the cluster is healthy; without this flag, exit code 0 only means that the daemon
    /// responds
    #[arg(long)]
    check: bool,
    /// Show this member's full status, and which members reach each other, instead of the summary
    #[arg(long)]
    details: bool,
    #[arg(short, long, value_enum, value_name = "FORMAT", hide_possible_values = true)]
    #[arg(help = "Output format: table, compact, csv, \"csv,header\", spreadsheet, json or yaml; implies --details")]
    format: Option<Format>,
    #[command(flatten)]
    target: Target,
}

impl Arguments {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        let format = self.format.or(self.details.then_some(Format::Table));
        let (text, is_fine) = match self.target.if_named(client).daemon_status().await {
            Ok(report) => {
                self.target.announce(client, &report.name);
                let (survey, now) = (Survey::take(client, report).await, Timestamp::now());
                let problems = diagnosis::of(&survey, now);
                // They would distract from an outage.
                let is_outage = problems.iter().any(Problem::stops_writes);
                let mut warnings = if is_outage { Vec::new() } else { mismatches::of_cluster(&survey.probes) };
                warnings.extend(diagnosis::repair_warnings(&survey));
                let declared = diagnosis::warnings(&survey, now).into_iter().map(|warning| warning.to_string());
                warnings.extend(declared.map(|warning| format!("Warning: {}", crate::escape::line(&warning))));
                warnings.extend(migration_warnings(&survey.probes));
                warnings.extend(if is_outage { Vec::new() } else { declarations::warnings(&survey) });
                // All members have the same records.
                let contact = survey.probes.get(&survey.report.name).filter(|_| !is_outage);
                let near_limit = contact.into_iter().flat_map(|probe| &probe.operation_limit_warnings);
                warnings.extend(near_limit.map(|warning| format!("Warning: {}", crate::escape::line(warning))));
                let tolerance = fault_tolerance::of(&survey, &problems);
                warnings.extend(tolerance.and_then(fault_tolerance::warning));
                let text = match format {
                    Some(format) => {
                        cluster_health::ways_out(&survey, &problems).iter().for_each(|line| tell(line));
                        warnings.iter().for_each(|warning| tell(warning));
                        let details = Details::new(&survey, &problems);
                        format.render(Look::of_stdout(), &details, |details| details.listing(now))?
                    }
                    None => {
                        let running = survey.steps().filter(|step| step.error.is_none());
                        let operations =
                            survey.report.operations.iter().map(|(name, doing)| format!("{name} is {doing}\n"));
                        let requests = running_requests(survey.probes.values().flat_map(|it| &it.running_requests));
                        let requests = requests.into_iter().map(|line| named(&line) + "\n");
                        let steps: String =
                            running.map(|step| format!("{step}\n")).chain(operations).chain(requests).collect();
                        let warnings: String = warnings.iter().map(|warning| named(warning) + "\n").collect();
                        let tolerance = tolerance.map(|it| fault_tolerance::summary(it) + "\n").unwrap_or_default();
                        Rendered::message(&(named(&verdict(&survey, &problems)) + &tolerance + &steps + &warnings))
                    }
                };
                (text, problems.is_empty())
            }
            Err(error) if self.target.is_named() => return Err(error.into()),
            Err(error) => {
                // A daemon without a cluster has only its public status.
                let status = client.status().await?;
                // It may be joining or rebuilding.
                let steps = client.progress().await.unwrap_or_default();
                let damage = diagnosis::damage_without_report(client, &steps).await;
                let mut reason = damage.map(|damage| named(&damage.to_string()));
                if reason.is_none() {
                    steps.iter().for_each(|step| note(&step.to_string()));
                    if status.address.is_some() {
                        return Err(error.into());
                    }
                    reason = unattended(client, &status).await;
                }
                let text = match (format, reason) {
                    (Some(format), reason) => {
                        reason.iter().for_each(|reason| note(reason));
                        format.render(Look::of_stdout(), &status, |status| details::without_cluster(status, &error))?
                    }
                    (None, Some(reason)) => Rendered::message(&(reason + "\n")),
                    (None, None) => Rendered::message(&named(&without_cluster(&status, &error))),
                };
                (text, false)
            }
        };
        text.print()?;
        if self.check && !is_fine {
            // The result has said what is wrong.
            exit(1);
        }
        Ok(())
    }
}

/// The lines about long requests, which are no problem by themselves.
pub(crate) fn running_requests<'a>(mut requests: impl Iterator<Item = &'a RunningRequest>) -> Vec<String> {
    let mut lines: Vec<_> = requests.by_ref().take(REQUESTS_SHOWN).map(|it| format!("In progress: {it}")).collect();
    match requests.count() {
        0 => {}
        more => lines.push(format!("… and {more} more: microctl status --details")),
    }
    lines
}

/// The state of a daemon that initialises itself, and so needs no `microctl init`.
async fn unattended(client: &Client, status: &ServerStatus) -> Option<String> {
    let reason = client.query::<Option<String>>(Method::GET, "/core/internal/unattended", ()).await.ok()??;
    Some(named(&format!("{} is not in a cluster: {}", status.name, crate::escape::line(&reason))))
}

fn without_cluster(status: &ServerStatus, error: &Error) -> String {
    // A member that is starting or recovering has no address in its status either.
    let is_outside = matches!(error, Error::Status { message, .. } if message == NOT_INITIALIZED);
    let state = if is_outside { "is not in a cluster" } else { "is not ready" };
    format!("{} {state}: {error}{}\n", status.name, advice(error))
}

/// Each warning once. It names its members if others run a release without the change.
fn migration_warnings(probes: &BTreeMap<Name, MemberProbe>) -> Vec<String> {
    let mut warnings = Vec::new();
    for change in probes.values().flat_map(|probe| &probe.changed_migrations) {
        let members = probes.iter().filter(|(_, probe)| probe.changed_migrations.contains(change));
        let members: Vec<&str> = members.map(|(name, _)| name.as_str()).collect();
        let place = if members.len() < probes.len() { format!("on {}, ", members.join(", ")) } else { String::new() };
        let warning = format!("Warning: {place}{change}.");
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_daemon_that_is_not_initialised_is_said_to_have_no_cluster() {
        let mut status = ServerStatus::default();
        status.name = "c1".into();
        let said = |message: &str| without_cluster(&status, &Error::status(503, message));
        assert!(said(NOT_INITIALIZED).starts_with("c1 is not in a cluster: "));
        assert!(said("the daemon is starting").starts_with("c1 is not ready: the daemon is starting"));
    }
}

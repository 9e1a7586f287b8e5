//! `microctl cluster waiting`, `approve` and `refuse`: handles machines that registered with a ticket.

use anyhow::bail;
use clap::Args;
use microcluster_client::{Approval, Client, Name, RegistrationRecord, RegistrationState};

use super::labels;
use crate::cli::terminal::output::{Listing, Output, note};

#[derive(Debug, Args)]
pub struct Waiting {
    /// Filter by a CEL expression, such as "machine.ticket == 'rack-a'"
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    /// Include rejected machines
    #[arg(long)]
    refused: bool,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, Args)]
pub struct Approve {
    /// Host names or fingerprint prefixes of the machines
    #[arg(required_unless_present_any = ["all", "filter"])]
    machines: Vec<String>,
    /// Approve all waiting machines
    #[arg(long, conflicts_with_all = ["machines", "filter"])]
    all: bool,
    /// Approve the waiting machines that match a CEL expression
    #[arg(long, value_name = "EXPRESSION", conflicts_with = "machines")]
    // An empty filter, as from an unset variable, would match all machines.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    filter: Option<String>,
    /// Member name to use instead of the machine's host name
    #[arg(long = "as", value_name = "NAME", conflicts_with_all = ["all", "filter"])]
    name: Option<Name>,
}

#[derive(Debug, Args)]
pub struct Refuse {
    /// Host name or fingerprint prefix of the machine
    machine: String,
}

impl Waiting {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        let mut machines = registered(client, self.filter.as_deref()).await?;
        machines.retain(|machine| self.refused || machine.state != RegistrationState::Refused);
        self.output.format.print(&machines, |machines| listing(machines))
    }
}

impl Approve {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        let machines = registered(client, self.filter.as_deref()).await?;
        let chosen: Vec<&RegistrationRecord> = if self.machines.is_empty() {
            machines.iter().filter(|machine| machine.state == RegistrationState::Waiting).collect()
        } else {
            self.machines.iter().map(|text| find(&machines, text)).collect::<anyhow::Result<_>>()?
        };
        if chosen.is_empty() {
            note("No machine is awaiting approval.");
        }
        if self.name.is_some() && chosen.len() > 1 {
            bail!("--as applies to a single machine; approve the others separately");
        }
        let approval = self.name.map_or_else(Approval::default, Approval::named);
        for machine in chosen {
            let approved = client.approve(&machine.fingerprint, &approval).await?;
            let name = approved.joins_as.unwrap_or(approved.name);
            note(&format!("{} at {} will join as {name}", short(machine), machine.address));
        }
        Ok(())
    }
}

impl Refuse {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        let machines = client.registrations().await?;
        Ok(client.refuse(&find(&machines, &self.machine)?.fingerprint).await?)
    }
}

async fn registered(client: &Client, filter: Option<&str>) -> anyhow::Result<Vec<RegistrationRecord>> {
    Ok(match filter {
        Some(filter) => client.registrations_where(filter).await?,
        None => client.registrations().await?,
    })
}

/// The one machine with this host name, or whose fingerprint begins with the text.
fn find<'a>(machines: &'a [RegistrationRecord], text: &str) -> anyhow::Result<&'a RegistrationRecord> {
    let beginning = text.to_ascii_lowercase();
    let is_meant = |machine: &&RegistrationRecord| {
        machine.name == *text || machine.fingerprint.to_string().starts_with(&beginning)
    };
    let meant: Vec<_> = machines.iter().filter(is_meant).collect();
    match meant[..] {
        [machine] if !text.is_empty() => Ok(machine),
        [] => bail!("no machine {text} has registered; `microctl cluster waiting` lists the machines"),
        _ => {
            let all = meant.iter().map(|machine| short(machine)).collect::<Vec<_>>().join(", ");
            bail!("{text:?} matches several machines; use one of these fingerprint prefixes: {all}")
        }
    }
}

/// The beginning of a fingerprint, which is enough to tell machines apart.
fn short(machine: &RegistrationRecord) -> String {
    machine.fingerprint.to_string().chars().take(12).collect()
}

fn listing(machines: &[RegistrationRecord]) -> Listing {
    let header = ["NAME", "ADDRESS", "FINGERPRINT", "TICKET", "VERSION", "SINCE", "LABELS", "STATE"];
    let rows = machines.iter().map(|machine| {
        let state = match (machine.state, &machine.joins_as) {
            (RegistrationState::Approved, Some(name)) => format!("joins as {name}"),
            (RegistrationState::Waiting, _) if machine.was_removed => "waiting, was removed".to_owned(),
            (state, _) => state.as_str().to_owned(),
        };
        [
            machine.name.to_string(),
            machine.address.to_string(),
            short(machine),
            machine.ticket.to_string(),
            machine.version.clone(),
            machine.since.to_string(),
            labels::text(&machine.labels),
            state,
        ]
    });
    Listing::new(header).with_rows(rows)
}

#[cfg(test)]
mod tests {
    use microcluster_client::Fingerprint;

    use super::*;

    #[test]
    fn an_approval_rejects_an_empty_filter() {
        let parse = |filter: &str| {
            Approve::augment_args(clap::Command::new("approve")).try_get_matches_from(["approve", "--filter", filter])
        };
        assert!(parse("true").is_ok() && parse("").is_err());
    }

    #[test]
    fn a_machine_is_found_by_name_or_fingerprint() {
        // They begin with ba78 and 3e23.
        let machine = |text: &[u8], name: &str| {
            let address = "10.0.0.1:9443".parse().unwrap();
            RegistrationRecord::new(Fingerprint::of_der(text), name.parse().unwrap(), address, "t".parse().unwrap())
        };
        let machines = [machine(b"abc", "image"), machine(b"b", "image"), machine(b"c", "n17")];
        assert_eq!(find(&machines, "n17").unwrap(), &machines[2]);
        assert_eq!(find(&machines, "BA7").unwrap(), &machines[0]);
        let rejected = |text: &str| find(&machines, text).unwrap_err().to_string();
        assert!(rejected("image").contains("3e23") && rejected("").contains("several"));
        assert!(rejected("ffff").contains("no machine ffff"));
    }
}

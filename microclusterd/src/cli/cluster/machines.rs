//! `microctl cluster waiting`, `approve` and `refuse`: machines that have registered with a ticket.

use anyhow::bail;
use clap::Args;
use microcluster_client::{Approval, Client, Name, RegistrationRecord, RegistrationState};

use super::labels;
use crate::cli::output::{Field, Listing, Look, Output, note, print, tell};

#[derive(Debug, Args)]
pub struct Waiting {
    /// Only machines for which this expression in CEL is true, such as "machine.ticket == 'rack-a'"
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    /// Show the machines that were refused, too
    #[arg(long)]
    refused: bool,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, Args)]
pub struct Approve {
    /// Host names of the machines, or the beginnings of their fingerprints
    #[arg(required_unless_present_any = ["all", "filter"])]
    machines: Vec<String>,
    /// All machines that wait
    #[arg(long, conflicts_with_all = ["machines", "filter"])]
    all: bool,
    /// All machines that wait and for which this expression in CEL is true
    #[arg(long, value_name = "EXPRESSION", conflicts_with = "machines")]
    filter: Option<String>,
    /// Name of the new member, in place of the host name of the machine
    #[arg(long = "as", value_name = "NAME", conflicts_with_all = ["all", "filter"])]
    name: Option<Name>,
}

#[derive(Debug, Args)]
pub struct Refuse {
    /// Host name of the machine, or the beginning of its fingerprint
    machine: String,
}

impl Waiting {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        let mut machines = registered(client, self.filter.as_deref()).await?;
        machines.retain(|machine| self.refused || machine.state != RegistrationState::Refused);
        print(&self.output.format.render(Look::of_stdout(), &machines, |machines| listing(machines))?)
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
            note("No machine waits for an approval.");
        }
        if self.name.is_some() && chosen.len() > 1 {
            bail!("--as names one machine; approve the others in commands of their own");
        }
        let approval = self.name.map_or_else(Approval::default, Approval::named);
        for machine in chosen {
            let approved = client.approve(&machine.fingerprint, &approval).await?;
            let name = approved.joins_as.unwrap_or(approved.name);
            tell(&format!("{} at {} joins as {name}", short(machine), machine.address));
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
        [] => bail!("no machine {text} has registered; `microctl cluster waiting` shows the machines"),
        _ => {
            let all = meant.iter().map(|machine| short(machine)).collect::<Vec<_>>().join(", ");
            bail!("{text:?} fits several machines; give the beginning of one of these fingerprints: {all}")
        }
    }
}

/// The beginning of a fingerprint, which is enough to tell machines apart.
fn short(machine: &RegistrationRecord) -> String {
    machine.fingerprint.to_string().chars().take(12).collect()
}

fn listing(machines: &[RegistrationRecord]) -> Listing {
    let header = ["NAME", "ADDRESS", "FINGERPRINT", "TICKET", "VERSION", "SINCE", "LABELS", "STATE"];
    let mut listing = Listing::new(header);
    for machine in machines {
        let state = match (machine.state, &machine.joins_as) {
            (RegistrationState::Approved, Some(name)) => format!("joins as {name}"),
            (RegistrationState::Waiting, _) if machine.was_removed => "waiting, was removed".to_owned(),
            (state, _) => state.as_str().to_owned(),
        };
        let fields = [
            machine.name.to_string(),
            machine.address.to_string(),
            short(machine),
            machine.ticket.to_string(),
            machine.version.clone(),
            machine.since.to_string(),
            labels::text(&machine.labels),
            state,
        ];
        listing.row(fields.map(Field::new));
    }
    listing
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use microcluster_client::Fingerprint;

    use super::*;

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
        let refused = |text: &str| find(&machines, text).unwrap_err().to_string();
        assert!(refused("image").contains("3e23") && refused("").contains("several"));
        assert!(refused("ffff").contains("no machine ffff"));
    }
}

//! `microctl cluster`: membership commands.

mod labels;
mod recovery;
mod registrations;
mod removal;
mod repair;
mod salvage;
mod settings;
mod upgrade;
mod verify;

use std::io::{self, IsTerminal};

use anyhow::Context as _;
use clap::{Args, Subcommand};
use microcluster::{RaftMember, Readdressed, diagnosis};
use microcluster_client::{Client, Fingerprint, HostAddress, Member, MemberStatus, Name};

use crate::cli::Context;
use crate::cli::command_line::member_selection::MEMBER;
use crate::cli::terminal::exit_code::about_member;
use crate::cli::terminal::output::{Field, Format, Listing, Output, note, print, tell, time_or_never};
use crate::cli::terminal::waiting;

pub(crate) use labels::{InitialRole, pair as label_pair, text as labels_text};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the cluster members
    List(List),
    /// Show one member
    Show {
        /// Name of the member
        #[arg(value_name = MEMBER)]
        name: Name,
        #[command(flatten)]
        output: Output,
    },
    /// Compare all members' databases at one log index; fails unless all were compared and match
    Verify(Output),
    /// Give all members the data of one member, when the cluster does not repair itself
    Repair(repair::Repair),
    /// Accept this stopped member's corrupt database as it is, when no member has a sound one
    Salvage(salvage::Arguments),
    /// Show the leader, or transfer leadership to a voter
    Leader(LeaderArguments),
    /// Show or change cluster settings: name, number of voters and stand-bys, leader's domain, and upgrade timeout
    Settings(settings::Arguments),
    /// Show the progress of a rolling upgrade, the next member to upgrade, and any blockers
    Upgrade(upgrade::Arguments),
    /// Set or remove a member's labels
    Label(labels::Label),
    /// Set whether a member may vote and lead
    Role(labels::Role),
    /// List the machines that registered with a ticket and are awaiting approval
    Waiting(registrations::Waiting),
    /// Approve registered machines so that they join the cluster
    Approve(registrations::Approve),
    /// Reject a registered machine
    Refuse(registrations::Refuse),
    /// Remove a member from the cluster; its daemon becomes uninitialised
    Remove(removal::Arguments),
    /// Change this member's cluster address; also works while the daemon is stopped
    #[command(long_about = READDRESS_ABOUT)]
    Readdress {
        /// New address at which the other members reach this one, as IP:PORT or HOST:PORT
        #[arg(value_parser = HostAddress::cluster)]
        address: HostAddress,
    },
    /// Recover from permanent quorum loss by editing the member list
    #[command(long_about = recovery::ABOUT)]
    Edit(recovery::Edit),
}

/// The help of `microctl cluster readdress`.
const READDRESS_ABOUT: &str = "\
Change this member's cluster address; also works while the daemon is stopped

Run this command on the machine whose address has changed or will change. A running member moves to the new address, \
and reverts if the cluster cannot reach it there. A stopped member announces its new address when it starts. With a \
DNS name, the member follows later changes of its IP address by itself, even if all members move at the same time.";

#[derive(Debug, Args)]
pub struct List {
    /// Read the member list and last log entry from the local disk; also works while the daemon is stopped
    #[arg(long, conflicts_with_all = ["selector", "filter"])]
    local: bool,
    /// Filter by labels: KEY=VALUE, KEY!=VALUE or KEY, separated by commas
    #[arg(short = 'l', long, value_name = "LABELS", value_delimiter = ',')]
    selector: Vec<labels::Condition>,
    /// Filter by a CEL expression, such as "member.labels['rack'] == 'a1'"
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    /// Add a column with the labels
    #[arg(long)]
    show_labels: bool,
    #[command(flatten)]
    output: Output,
}

impl Command {
    /// What the command waits for; `None` if it is interactive.
    pub(crate) fn awaited(&self) -> Option<&'static str> {
        Some(match self {
            Command::Edit(_) => return None,
            Command::Verify(_) => "the members to compare their databases",
            Command::Repair(_) => "the members to rebuild their databases",
            Command::Leader(_) => "the leader",
            Command::Upgrade(arguments) => arguments.awaited().unwrap_or(waiting::CLUSTER),
            Command::Remove(_) => "the removal and its hooks",
            Command::Readdress { .. } => "the cluster to reach the new address",
            _ => waiting::CLUSTER,
        })
    }

    pub async fn run(self, context: &Context) -> anyhow::Result<()> {
        let client = &context.client()?;
        match self {
            Command::Readdress { address } => {
                let moved = context.app()?.readdress(address.clone()).await?;
                print(&readdressed(&moved, &address))?;
                crate::cli::security::certificates::mismatches::check_member(client).await;
                Ok(())
            }
            Command::Edit(edit) => recovery::run(&context.app()?, edit).await,
            Command::List(List { local: true, output, .. }) => list_local(context, output).await,
            Command::List(List { local: false, selector, filter, show_labels, output }) => {
                let mut members = match &filter {
                    Some(filter) => client.cluster_members_where(filter).await?,
                    None => client.cluster_members().await?,
                };
                let selects = !selector.is_empty() || filter.is_some();
                members.retain(|member| selector.iter().all(|condition| condition.matches(&member.labels)));
                let leader = shown_leader(client, output.format).await;
                output.format.print(&members, |m| listing(m, leader.as_ref(), show_labels, output.format))?;
                if let Some(leader) = leader.filter(|_| !io::stdout().is_terminal()) {
                    note(&format!("The leader is {leader}."));
                }
                // The list shows which members an upgrade waits for, but not why it fails.
                if members.iter().any(|member| member.status == MemberStatus::Upgrading)
                    && let Some(waits) = client.daemon_status().await.ok().and_then(|r| r.upgrade.or(r.coming_upgrade))
                {
                    note(&format!("The upgrade {}.", diagnosis::upgrade(&waits)));
                }
                for (member, ahead_ms) in members.iter().filter_map(|m| Some((m, m.clock_ahead_ms?))) {
                    note(&format!("Warning: the clock of {} is {}.", member.name, clock(ahead_ms)));
                }
                if !selects {
                    settings::warn_of_one_voter(client, &members, output.format).await;
                }
                Ok(())
            }
            Command::Leader(arguments) => arguments.run(client).await,
            Command::Settings(arguments) => arguments.run(client).await,
            Command::Upgrade(arguments) => arguments.run(client).await,
            Command::Label(arguments) => arguments.run(client).await,
            Command::Role(arguments) => arguments.run(client).await,
            Command::Waiting(arguments) => arguments.run(client).await,
            Command::Approve(arguments) => arguments.run(client).await,
            Command::Refuse(arguments) => arguments.run(client).await,
            Command::Show { name, output } => {
                let member = client.cluster_member(&name).await.map_err(about_member(&name))?;
                let leader = shown_leader(client, output.format).await;
                output.format.print(&member, |member| details(member, leader.as_ref()))
            }
            Command::Verify(output) => verify::verify(client, output).await,
            Command::Salvage(arguments) => arguments.run(&context.app()?).await,
            Command::Repair(repair) => repair.run(client).await,
            Command::Remove(arguments) => arguments.run(client).await,
        }
    }
}

fn readdressed(Readdressed { name, before, is_running, .. }: &Readdressed, address: &HostAddress) -> String {
    match is_running {
        true => format!("{name} has moved from {before} to {address}, and the cluster knows the new address.\n"),
        false => {
            format!(
                "{name} will move from {before} to {address} at its next start, and then notify the other members.\n"
            )
        }
    }
}

async fn list_local(context: &Context, output: Output) -> anyhow::Result<()> {
    let local = context.app()?.local_members().await?;
    output.format.print(&local.members, |m| local_listing(m))?;
    note(&format!("The last log entry on this disk is in term {}, at index {}.", local.log.term, local.log.index));
    for warning in &local.warnings {
        note(&format!("Warning: {warning}."));
    }
    Ok(())
}

fn local_listing(members: &[RaftMember]) -> Listing {
    let row = |m: &RaftMember| [m.id.to_string(), m.name.to_string(), m.address.to_string(), m.role.as_str().into()];
    Listing::new(["ID", "NAME", "ADDRESS", "ROLE"]).with_rows(members.iter().map(row))
}

/// Lists the members. An optional column appears only if it has content, so that scripts find the usual columns in
/// place. CSV never gets the column for domains, because it has no header.
fn listing(members: &[Member], leader: Option<&Name>, shows_labels: bool, format: Format) -> Listing {
    let shows_domains = format != Format::Csv && members.iter().any(|member| member.failure_domain.is_some());
    let shows_votes = members.iter().any(|member| member.never_votes);
    let shows_hosts = members.iter().any(|member| member.host.is_some());
    let shows_leads = members.iter().any(|member| member.never_leads);
    let further = [(shows_votes, "VOTES"), (shows_labels, "LABELS"), (shows_hosts, "HOST"), (shows_domains, "DOMAIN")];
    let further = further.into_iter().chain([(shows_leads, "LEADS")]).filter(|(shown, _)| *shown);
    let columns = ["NAME", "ADDRESS", "ROLE", "FINGERPRINT", "STATUS"].into_iter().chain(further.map(|(_, name)| name));
    let mut listing = Listing::new(columns);
    for member in members {
        let mut row = vec![
            Field::new(member.name.as_str()),
            Field::new(member.address.to_string()),
            role(member, leader),
            Field::fingerprint(fingerprint(member)),
            status(member.status),
        ];
        row.extend(shows_votes.then(|| Field::new(if member.never_votes { "never" } else { "" })));
        row.extend(shows_labels.then(|| Field::new(labels::text(&member.labels))));
        row.extend(shows_hosts.then(|| Field::new(member.host.as_ref().map_or("", HostAddress::as_str))));
        row.extend(shows_domains.then(|| Field::new(domain_text(member.failure_domain))));
        row.extend(shows_leads.then(|| Field::new(if member.never_leads { "never" } else { "" })));
        listing.row(row);
    }
    listing
}

pub(crate) fn domain_text(domain: Option<u64>) -> String {
    domain.map_or_else(|| "none".to_owned(), |domain| domain.to_string())
}

/// How far a clock is from those of the other members.
fn clock(ahead_ms: i64) -> String {
    let side = if ahead_ms < 0 { "behind" } else { "ahead of" };
    format!("{} s {side} the clocks of the other members", (ahead_ms.unsigned_abs() + 500) / 1_000)
}

fn details(member: &Member, leader: Option<&Name>) -> Listing {
    let mut listing = Listing::of_one_object(["FIELD", "VALUE"]);
    let mut row = |name: &str, value: Field| listing.row([Field::new(name), value]);
    row("name", Field::new(member.name.as_str()));
    row("address", Field::new(member.address.to_string()));
    if let Some(host) = &member.host {
        row("host", Field::new(host.as_str()));
    }
    row("role", role(member, leader));
    if member.never_votes {
        row("votes", Field::new("never"));
    }
    if member.never_leads {
        row("leads", Field::new("never"));
    }
    if !member.labels.is_empty() {
        row("labels", Field::new(labels::text(&member.labels)));
    }
    row("status", status(member.status));
    row("fingerprint", Field::new(fingerprint(member)));
    row("last heartbeat", Field::new(time_or_never(member.last_heartbeat)));
    if let Some(ahead_ms) = member.clock_ahead_ms {
        row("clock", Field::bad(clock(ahead_ms)));
    }
    row("internal schema", Field::new(member.schema_internal_version.to_string()));
    row("product schema", Field::new(member.schema_external_version.to_string()));
    row("extensions", Field::new(member.extensions.join(" ")));
    if let Some(domain) = member.failure_domain {
        row("failure domain", Field::new(domain.to_string()));
    }
    listing
}

/// The leader, if the format is for people.
async fn shown_leader(client: &Client, format: Format) -> Option<Name> {
    if !format.is_table() {
        return None;
    }
    // The Go daemon does not have this route. A daemon still names the last leader after the quorum is lost.
    let status = client.daemon_status().await.ok().filter(|status| status.quorum)?;
    Some(status.leader?.name)
}

/// Marks the leader only on a terminal, because scripts compare the role.
fn role(member: &Member, leader: Option<&Name>) -> Field {
    let is_marked = leader == Some(&member.name) && io::stdout().is_terminal();
    Field::new(format!("{}{}", member.role.as_str(), if is_marked { " (leader)" } else { "" }))
}

fn status(status: MemberStatus) -> Field {
    Field::status(status, status.as_str())
}

fn fingerprint(member: &Member) -> String {
    Fingerprint::of_pem(&member.certificate)
        .map_or_else(|_| "unreadable".to_owned(), |fingerprint| fingerprint.to_string())
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  microctl cluster leader
  microctl cluster leader c2

Writes pause briefly during the transfer, and do not fail. To keep the leader in one site, use `microctl cluster \
settings --leader-domain`.")]
pub struct LeaderArguments {
    /// Voter to transfer leadership to; without it, prints the name of the leader
    #[arg(value_name = MEMBER)]
    name: Option<Name>,
}

impl LeaderArguments {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        let Some(name) = self.name else {
            let status = client.daemon_status().await?;
            let leader = status.leader.filter(|_| status.quorum);
            let leader = leader.context("this member knows no leader with a quorum; `microctl status` shows why")?;
            return print(&format!("{}\n", leader.name));
        };
        client.transfer_leadership(&name).await?;
        tell(&format!("{name} is the leader"));
        Ok(())
    }
}

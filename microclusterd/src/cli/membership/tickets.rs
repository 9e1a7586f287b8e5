//! `microctl tickets`: reusable credentials with which machines register themselves.

use std::time::Duration;

use anyhow::bail;
use clap::{Args, Subcommand};
use microcluster_client::{Client, HostAddress, LabelText, Name, TicketRecord, TicketRequest};

use super::cluster::{InitialRole, domain_text, label_pair, labels_text};
use crate::cli::parse_duration;
use crate::cli::terminal::output::{Field, Format, Listing, Output, print, time_or_never};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create and print a ticket, which machines pass to `microclusterd --register` to request approval to join
    Add(Add),
    /// List the tickets
    List(Output),
    /// Show one ticket, without its secret
    Show {
        /// Name of the ticket
        name: Name,
        #[command(flatten)]
        output: Output,
    },
    /// Revoke a ticket and discard its pending registrations
    Revoke {
        /// Name of the ticket
        name: Name,
    },
}

#[derive(Debug, Args)]
pub struct Add {
    /// Name of the ticket
    name: Name,
    /// How long the ticket is valid; 0 means that it never expires
    #[arg(short, long, value_name = "DURATION", default_value = "30d", value_parser = parse_duration)]
    expire_after: Duration,
    /// Maximum number of machines that can register [default: unlimited]
    #[arg(short, long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    uses: Option<u64>,
    /// Labels for the new members, separated by commas
    #[arg(short, long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = label_pair)]
    label: Vec<(LabelText, LabelText)>,
    /// Failure domain of the new members
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    failure_domain: Option<u64>,
    #[command(flatten)]
    role: InitialRole,
    /// Address at which machines contact the cluster, as HOST:PORT [default: the current members]
    ///
    /// If the ticket should outlive the current members, use a TCP load balancer or a DNS name that resolves to all
    /// members.
    #[arg(short, long, value_name = "ADDRESS", value_delimiter = ',')]
    address: Vec<HostAddress>,
    /// Approve machines automatically; requires --uses and an expiry
    #[arg(long, requires = "uses")]
    approve: bool,
}

impl Command {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        match self {
            Command::Add(add) => {
                let ticket = client.add_ticket(&add.request()).await?;
                print(&format!("{}\n", ticket.expose()))
            }
            Command::List(output) => {
                let tickets = client.tickets().await?;
                output.format.print(&tickets, |tickets| listing(tickets, output.format))
            }
            Command::Show { name, output } => {
                let tickets = client.tickets().await?;
                let Some(ticket) = tickets.iter().find(|ticket| ticket.name == name) else {
                    bail!("there is no ticket {name}; `microctl tickets list` shows the tickets");
                };
                output.format.print(ticket, details)
            }
            Command::Revoke { name } => Ok(client.revoke_ticket(&name).await?),
        }
    }
}

impl Add {
    fn request(self) -> TicketRequest {
        let mut request = TicketRequest::new(self.name).uses(self.uses.unwrap_or_default()).addresses(self.address);
        request = self.label.into_iter().fold(request, |request, (key, value)| request.label(key, value));
        (request.failure_domain, request.role) = (self.failure_domain, self.role.wish());
        request = request.expire_after(self.expire_after);
        if self.approve { request.approve() } else { request }
    }
}

fn listing(tickets: &[TicketRecord], format: Format) -> Listing {
    let shows_domains = format != Format::Csv && tickets.iter().any(|ticket| ticket.failure_domain.is_some());
    let columns = ["NAME", "EXPIRES AT", "USES", "WAITING", "APPROVAL", "LABELS"];
    let mut listing = Listing::new(columns.into_iter().chain(shows_domains.then_some("DOMAIN")));
    for ticket in tickets {
        let domain = shows_domains.then(|| domain_text(ticket.failure_domain));
        listing.row(fields(ticket).into_iter().chain(domain).map(Field::new));
    }
    listing
}

fn details(ticket: &TicketRecord) -> Listing {
    let names = ["name", "expires at", "uses", "waiting", "approval", "labels"];
    let rows = names.into_iter().zip(fields(ticket)).chain([("created at", ticket.created_at.to_string())]);
    let rows = rows.chain(ticket.failure_domain.map(|domain| ("failure domain", domain.to_string())));
    let rows = rows.chain(ticket.role.filter(|role| role.never_votes).map(|_| ("votes", "never".to_owned())));
    let rows = rows.chain(ticket.role.filter(|role| role.never_leads).map(|_| ("leads", "never".to_owned())));
    Listing::of_one_object(["FIELD", "VALUE"]).with_rows(rows.map(|(name, value)| [name.to_owned(), value]))
}

fn fields(ticket: &TicketRecord) -> [String; 6] {
    let expires_at = time_or_never(ticket.expires_at);
    let uses = match ticket.uses_max {
        0 => ticket.uses.to_string(),
        max => format!("{} of {max}", ticket.uses),
    };
    let approval = if ticket.approve { "by itself" } else { "by an operator" };
    let labels = labels_text(&ticket.labels);
    [ticket.name.to_string(), expires_at, uses, ticket.waiting.to_string(), approval.to_owned(), labels]
}

//! The requests that a registering machine sends.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use http::Method;
use microcluster_client::{Address, Client, Error, Name, ServerTrust, Ticket, TlsError, client_config};
use rand::RngExt;
use rustls::pki_types::ServerName;
use tokio::net::lookup_host;

use crate::certificates::tls::{KeyPair, TICKET_SERVER_NAME};
use crate::daemon::address_change::own_ip_towards;
use crate::error::Chain;
use crate::modules::fleet::registrations::{RegistrationRequest, RegistrationResponse};
use crate::state::machine_name;

/// How long the resolver and one member may take to respond.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The fallback for a machine whose host name is not a valid member name.
const NAME_UNKNOWN: &str = "machine";

/// What one run of the daemon remembers of its requests.
pub(super) struct Requests {
    /// A random number by which the cluster distinguishes two machines with the same key.
    run: u64,
    /// The open connections.
    clients: HashMap<Address, Client>,
    /// The member that responded last, and the others that it has named.
    known: Vec<Address>,
}

impl Default for Requests {
    fn default() -> Self {
        // Use 53 bits, because JSON parsers in other languages round larger integers.
        Requests { run: rand::rng().random::<u64>() >> 11, clients: HashMap::new(), known: Vec::new() }
    }
}

impl Requests {
    /// Asks one member after the other, until one responds.
    pub async fn ask(
        &mut self,
        ticket: &Ticket,
        machine: &KeyPair,
        port: u16,
        version: &str,
    ) -> Result<RegistrationResponse, String> {
        let no_tls = |error: TlsError| format!("cannot set up TLS: {error}");
        let config =
            client_config(Some(&machine.identity()), &ServerTrust::Pinned(ticket.fingerprint)).map_err(no_tls)?;
        let server = ServerName::try_from(TICKET_SERVER_NAME)
            .map_err(|_| no_tls(TlsError::Name { name: TICKET_SERVER_NAME.to_owned() }))?;
        let (addresses, mut tried) = self.addresses(ticket).await;
        let mut other_cluster = None;
        for address in addresses {
            let name = machine_name().parse::<Name>().or_else(|_| NAME_UNKNOWN.parse());
            let request = RegistrationRequest {
                secret: ticket.secret.clone(),
                name: name.map_err(|e| format!("the name of this machine cannot be used: {e}"))?,
                address: local_address(address, port)?,
                version: version.to_owned(),
                run: self.run,
            };
            let new = || Client::tls_with_name(address, server.clone(), config.clone());
            let client = self.clients.entry(address).or_insert_with(new).timeout(TIMEOUT);
            match client.query::<RegistrationResponse>(Method::POST, "/core/internal/registrations", request).await {
                Ok(response) => {
                    let others = response.addresses.iter().copied().filter(|other| *other != address);
                    self.known = std::iter::once(address).chain(others).collect();
                    self.clients.retain(|known, _| *known == address);
                    return Ok(response);
                }
                Err(Error::Status { code, message, .. }) if code < 500 => {
                    return Err(message);
                }
                Err(Error::Tls { source: TlsError::WrongCertificate { .. }, .. }) => other_cluster = Some(address),
                Err(e) => tried.push(Chain(&e).to_string()),
            }
        }
        // Drop the connections, because the ticket may be replaced before the next attempt.
        self.clients.clear();
        match other_cluster {
            Some(address) if tried.is_empty() => Err(format!(
                "the server at {address} does not have the ticket's key: it belongs to another cluster, or all tickets \
                 of its cluster were revoked after this one was created"
            )),
            _ => Err(none_reached(&tried)),
        }
    }

    /// The address at which the members can reach this machine: the local one of the connection that worked last.
    pub fn own_address(&self, port: u16) -> Result<Address, String> {
        let member = self.known.first().ok_or_else(|| none_reached(&[]))?;
        local_address(*member, port)
    }

    /// The addresses to try, and the host names that did not resolve.
    async fn addresses(&self, ticket: &Ticket) -> (Vec<Address>, Vec<String>) {
        let (mut addresses, mut tried) = (self.known.clone(), Vec::new());
        for host in &ticket.addresses {
            let late = |_| Err(io::Error::from(io::ErrorKind::TimedOut));
            match tokio::time::timeout(TIMEOUT, lookup_host(host.as_str())).await.unwrap_or_else(late) {
                Ok(resolved) => addresses.extend(resolved.map(Address::from)),
                Err(e) => tried.push(format!("{host}: {e}")),
            }
        }
        let mut seen = std::collections::HashSet::new();
        addresses.retain(|address| seen.insert(*address));
        (addresses, tried)
    }
}

/// The IP address from which this machine reaches a member, combined with `port`.
fn local_address(member: Address, port: u16) -> Result<Address, String> {
    let ip =
        own_ip_towards(member).map_err(|e| format!("this machine has no address on a route to the cluster: {e}"))?;
    Ok(SocketAddr::new(ip, port).into())
}

fn none_reached(tried: &[String]) -> String {
    format!("no member of the cluster can be reached; tried {}", tried.join("; "))
}

//! What a user knows about a cluster on other machines. `microctl` and [`Worker`](crate::Worker) store it, and update
//! it as members move, join and leave.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};

use super::Client;
use super::pool::ConnectionPool;
use super::transport::{CONNECT_TIMEOUT, Connector, server_of};
use crate::{
    Address, ClusterAuthority, Error, Fingerprint, HostAddress, Identity, Invitation, PinnedVerifier, Secret,
    ServerTrust, SignedIn, TlsError, WhoAmI, client_config_with_verifier,
};

/// A member shows its own certificate to clients that ask for this name, and otherwise that of the cluster.
pub const MEMBER_SERVER_NAME: &str = "member.microcluster";
/// Timeout of a request for the member list or a certificate.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a client accepts an invitation if the responses are lost. The cluster gives the same response each time.
const ATTEMPTS_MAX: usize = 3;
/// Maximum number of member host names that a client tries.
const HOSTS_MAX: usize = 16;

/// The addresses and certificates of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownCluster {
    /// Addresses that a person has chosen, such as that of a load balancer. They are kept when members change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    load_balancers: Vec<HostAddress>,
    /// The members' IP addresses at the time of the last update.
    addresses: Vec<Address>,
    /// The members' DNS names, for the case that all of them have moved since.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    hosts: Vec<HostAddress>,
    /// The certificate of the cluster.
    pub fingerprint: Fingerprint,
    /// The operator's CA that has issued it. Its successors from that CA are trusted too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    authority: Option<ClusterAuthority>,
    /// The members' own certificates. They prove a new certificate of the cluster.
    #[serde(default)]
    pub(crate) members: Vec<(Address, Fingerprint)>,
}

impl KnownCluster {
    /// The cluster that has issued an invitation.
    pub fn of(invitation: &Invitation) -> KnownCluster {
        let Invitation { load_balancers, addresses, hosts, fingerprint, .. } = invitation.clone();
        KnownCluster { load_balancers, addresses, hosts, fingerprint, authority: None, members: Vec::new() }
    }

    /// A cluster that is known by one address, which may be that of a member or of a load balancer.
    pub fn at(address: HostAddress, fingerprint: Fingerprint) -> KnownCluster {
        let (addresses, hosts, members) = Default::default();
        KnownCluster { load_balancers: vec![address], addresses, hosts, fingerprint, authority: None, members }
    }

    /// All addresses, in the order in which a client tries them.
    pub fn endpoints(&self) -> Vec<HostAddress> {
        let addresses = self.addresses.iter().copied().map(HostAddress::from);
        let hosts = self.hosts.iter().take(HOSTS_MAX).cloned();
        self.load_balancers.iter().cloned().chain(addresses).chain(hosts).collect()
    }

    /// How a client verifies the cluster certificate.
    pub fn trust(&self) -> ServerTrust {
        self.authority.clone().map_or(ServerTrust::Pinned(self.fingerprint), ServerTrust::PinnedOrAuthority)
    }

    /// Replaces the members' addresses with those that the cluster has named, if any.
    pub(crate) fn follow_addresses(&mut self, members: &[HostAddress]) {
        if members.is_empty() {
            return;
        }
        self.load_balancers.retain(|given| !members.contains(given));
        self.addresses = members.iter().filter_map(HostAddress::address).collect();
        self.hosts = members.iter().filter(|member| member.address().is_none()).cloned().collect();
    }

    /// Adopts the addresses, the members' certificates and the CA that a verified server has named.
    pub fn follow(&mut self, caller: &WhoAmI) {
        self.follow_addresses(&caller.members);
        if !caller.member_certificates.is_empty() {
            self.members = caller.member_certificates.clone().into_iter().collect();
        }
        if let Some(authority) = &caller.cluster_authority {
            (self.fingerprint, self.authority) = (authority.issued, Some(authority.clone()));
        }
    }

    /// The ways to reach a member, in the order in which to try them. Each client accepts only the own certificate of a
    /// known member, which may have moved or renewed it since.
    pub fn member_clients(&self, identity: Option<&Identity>) -> Result<Vec<Client>, Error> {
        let known: Vec<Fingerprint> = self.members.iter().map(|(_, certificate)| *certificate).collect();
        let verifier: Arc<PinnedVerifier> = Arc::new(PinnedVerifier::with_check(move |presented| {
            let unknown = || io::Error::other("its certificate is not that of a known member");
            if known.contains(&presented) { Ok(()) } else { Err(unknown()) }
        }));
        let mut hosts = self.endpoints();
        let unlisted = self.members.iter().filter(|(address, _)| !self.addresses.contains(address));
        hosts.extend(unlisted.map(|(address, _)| HostAddress::from(*address)));
        let current = hosts.into_iter().map(|host| (host, MEMBER_SERVER_NAME.to_owned()));
        let former = self.members.iter().map(|(at, known)| (HostAddress::from(*at), known.former_server_name()));
        let client = |(host, name): (HostAddress, String)| -> Result<Client, Error> {
            let failed = |source| Error::Tls { server: server_of(&host), source };
            let config = client_config_with_verifier(identity, verifier.clone()).map_err(failed)?;
            let name = ServerName::try_from(name.clone()).map_err(|_| failed(TlsError::Name { name }))?;
            let origin = format!("https://{host}");
            let pool = ConnectionPool::new(Connector::tls(host, name, config, CONNECT_TIMEOUT), origin);
            Ok(Client::new(pool).timeout(RESPONSE_TIMEOUT))
        };
        current.chain(former).map(client).collect()
    }

    /// Pins the cluster certificate that one of the [`KnownCluster::member_clients`] names, and forgets the CA.
    pub async fn pin_certificate(&mut self, member: &Client) -> Result<(), Error> {
        let path = "/core/1.0/cluster/certificates/cluster";
        let pem: String = member.query(http::Method::GET, path, ()).await?;
        let fingerprint = Fingerprint::of_pem(&pem).map_err(|error| {
            let source = serde::de::Error::custom(error);
            Error::Body { server: member.server().clone(), path: path.into(), source }
        })?;
        (self.fingerprint, self.authority) = (fingerprint, None);
        Ok(())
    }
}

/// Accepts an invitation, and repeats that if the response is lost.
pub async fn accept(client: &Client, secret: &Secret) -> Result<SignedIn, Error> {
    let mut attempts = 1;
    loop {
        match client.accept_invitation(secret).await {
            Err(e) if e.outcome_unknown() && attempts < ATTEMPTS_MAX => attempts += 1,
            response => return response,
        }
    }
}

/// Names the curve, because rcgen's default differs between its versions, and the cluster must accept the key.
pub fn generate_identity(user: &str) -> io::Result<Identity> {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(io::Error::other)?;
    let certificate = rcgen::CertificateParams::new([user.to_owned()]).and_then(|params| params.self_signed(&key));
    Ok(Identity::new(certificate.map_err(io::Error::other)?.pem(), key.serialize_pem()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(text: &str) -> Vec<HostAddress> {
        text.split(' ').map(|host| host.parse().unwrap()).collect()
    }

    #[test]
    fn a_load_balancer_stays_while_the_members_change() {
        for (given, kept) in [("lb.example:1", "lb.example:1 "), ("10.0.0.1:1", "")] {
            let mut cluster = KnownCluster::at(given.parse().unwrap(), Fingerprint::of_der(b""));
            cluster.follow_addresses(&hosts("10.0.0.1:1 c1.example:1"));
            cluster.follow_addresses(&hosts("10.0.0.2:1 c1.example:1"));
            cluster.follow_addresses(&[]);
            assert_eq!(cluster.endpoints(), hosts(&format!("{kept}10.0.0.2:1 c1.example:1")));
        }
    }

    #[test]
    fn a_users_key_is_on_p256() {
        let key = rcgen::KeyPair::from_pem(generate_identity("ann").unwrap().key_pem.expose()).unwrap();
        assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }
}

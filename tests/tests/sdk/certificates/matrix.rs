//! Takes each kind of certificate through each event. Clients connect once, right after the command has returned.

use cluster_tests::{Authority, DEADLINE, self_signed};
use microcluster::testing::Cluster;
use microcluster_client::Address;

use super::{curl_accepts, distinct_addresses, file, microctl, openssl_accepts, server, set};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Listener {
    /// The cluster address, as clients see it.
    Cluster,
    /// The cluster address, as other members see it.
    Member,
    Dedicated,
    Fallback,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Generated,
    SelfSigned,
    /// An intermediate CA. Clients trust only the root.
    Chain,
}

macro_rules! matrix {
    ($($name:ident: $listener:ident, $source:ident;)*) => {$(
        #[tokio::test]
        async fn $name() {
            all_events(Listener::$listener, Source::$source).await;
        }
    )*};
}

matrix! {
    generated_cluster_certificate: Cluster, Generated;
    custom_cluster_certificate: Cluster, SelfSigned;
    cluster_certificate_with_a_chain: Cluster, Chain;
    generated_member_certificate: Member, Generated;
    custom_member_certificate: Member, SelfSigned;
    member_certificate_with_a_chain: Member, Chain;
    dedicated_certificate: Dedicated, Generated;
    custom_certificate_instead_of_a_dedicated_one: Dedicated, SelfSigned;
    chain_instead_of_a_dedicated_certificate: Dedicated, Chain;
    fallback_certificate: Fallback, Generated;
    custom_certificate_instead_of_the_fallback: Fallback, SelfSigned;
    chain_instead_of_the_fallback: Fallback, Chain;
}

/// Two daemons. The first one bootstraps, and runs the commands.
struct Scenario {
    cluster: Cluster,
    listener: Listener,
    source: Source,
    authority: Authority,
    /// The listener's address on each member.
    addresses: [Address; 2],
    /// What clients trust while an operator's certificate is installed.
    custom_trust: Option<String>,
}

async fn all_events(listener: Listener, source: Source) {
    let [first, second, first_server, second_server, moved] = distinct_addresses();
    let servers = [first_server, second_server];
    let mut cluster = Cluster::start_each(0, move |index, builder| {
        // A command skips a member that is unresponsive for 300 ms, which a busy machine can cause.
        let builder = builder.extra_response_time(DEADLINE);
        match listener {
            Listener::Dedicated => builder.server("api", server(servers[index]).dedicated_certificate()),
            Listener::Fallback => builder.server("api", server(servers[index])),
            Listener::Cluster | Listener::Member => builder,
        }
    })
    .await;
    cluster.add_uninitialised().await;
    cluster.add_uninitialised().await;
    let addresses = if matches!(listener, Listener::Cluster | Listener::Member) { [first, second] } else { servers };
    let authority = Authority::new().intermediate();
    let mut scenario = Scenario { cluster, listener, source, authority, addresses, custom_trust: None };

    scenario.first_start_and_set(first).await;
    scenario.join(second).await;
    scenario.renew().await;
    scenario.move_to(moved).await;
    scenario.restart().await;
    scenario.unset().await;
    scenario.restart().await;
}

impl Scenario {
    async fn first_start_and_set(&mut self, address: Address) {
        microctl(self.cluster.member(0), &format!("init n1 {address} --bootstrap")).await.done();
        // Each certificate has to stand on its own here. `built_in_ca.rs` has the same events with the CA.
        microctl(self.cluster.member(0), "certificates ca disable").await.done();
        assert!(self.accepts(0, &self.trust(0)).await, "after the first start");
        if self.source != Source::Generated {
            self.replace().await;
            assert!(self.accepts(0, &self.trust(0)).await, "after set");
        }
    }

    async fn join(&mut self, address: Address) {
        let (before, token) = (self.trust(0), microctl(self.cluster.member(0), "tokens add n2").await.done());
        microctl(self.cluster.member(1), &format!("init n2 {address} --token {}", token.trim())).await.done();
        // The cluster certificate was generated before the joiner's addresses were known.
        let is_covered = self.source != Source::Generated || self.name() != "cluster";
        assert_eq!(self.accepts(1, &self.trust(1)).await, is_covered, "after the join");
        assert!(self.accepts(0, &before).await, "a join replaces no certificate");
        assert_eq!(self.status_warns_of(1).await, !is_covered);
    }

    async fn renew(&mut self) {
        let before = self.trust(0);
        if self.source != Source::Generated {
            let rejected =
                microctl(self.cluster.member(0), &format!("certificates renew {}", self.name())).await.failed();
            assert!(rejected.contains(&self.remedy()), "{rejected}");
        }
        self.replace().await;
        self.verify("a renewal").await;
        assert_eq!(self.accepts(0, &before).await, self.source == Source::Chain, "a client without an update");
        if self.source == Source::Generated {
            assert!(self.accepts(0, &(before + &self.trust(0))).await, "both certificates in one CA file");
        }
    }

    async fn move_to(&mut self, address: Address) {
        let command = match self.listener {
            Listener::Cluster | Listener::Member => format!("cluster readdress {address}"),
            Listener::Dedicated | Listener::Fallback => format!("servers set api={address}"),
        };
        let (before, old_ip) = (self.trust(0), self.addresses[0].ip());
        let moved = microctl(self.cluster.member(0), &command).await;
        assert_eq!(moved.code, Some(0), "{moved:?}");
        self.addresses[0] = address;
        assert_eq!(self.trust(0), before, "a move replaces no certificate");
        if self.listener != Listener::Member {
            assert!(openssl_accepts(address, &format!("-verify_ip {old_ip}"), &before).await);
            assert!(!self.accepts(0, &before).await);
            assert!(self.warns_of(0, &moved.stderr), "{moved:?}");
            assert!(self.status_warns_of(0).await);
            self.replace().await;
        }
        self.verify("a move").await;
        assert!(!self.status_warns_of(0).await && !self.status_warns_of(1).await);
    }

    async fn restart(&mut self) {
        for index in [1, 0] {
            let before = self.trust(index);
            self.cluster.member_mut(index).stop().await;
            self.cluster.member_mut(index).start().await;
            assert!(self.accepts(index, &before).await, "member {index} after a restart");
            microctl(self.cluster.member(index), "waitready").await.done();
        }
    }

    async fn unset(&mut self) {
        let before = self.trust(0);
        microctl(self.cluster.member(0), &format!("certificates unset {}", self.name())).await.done();
        assert_eq!(self.accepts(0, &before).await, self.source == Source::Generated, "only a custom one is removed");
        let was_custom = self.custom_trust.take().is_some();
        self.source = Source::Generated;
        if was_custom && self.listener == Listener::Fallback {
            for address in self.addresses {
                assert!(openssl_accepts(address, "-verify_hostname cluster.microcluster", &self.trust(0)).await);
            }
            assert!(self.status_warns_of(0).await, "the server has moved since the bootstrap");
            self.replace().await;
        }
        self.verify("unset").await;
    }

    /// Renews a generated certificate, or issues and sets a custom one for the current addresses.
    async fn replace(&mut self) {
        let names = format!("n1,{},{}", self.addresses[0].ip(), self.addresses[1].ip());
        let pair = match self.source {
            Source::Generated => return drop(microctl(self.cluster.member(0), &self.remedy()).await.done()),
            Source::SelfSigned => self_signed(&names),
            Source::Chain => self.authority.sign(&names, -1, 90),
        };
        set(self.cluster.member(0), self.name(), &pair).await;
        self.custom_trust = Some(if pair.ca.is_empty() { pair.cert } else { pair.ca });
    }

    async fn verify(&self, event: &str) {
        for index in [1, 0] {
            assert!(self.accepts(index, &self.trust(index)).await, "member {index} after {event}");
        }
    }

    async fn accepts(&self, index: usize, trusted: &str) -> bool {
        let address = self.addresses[index];
        if self.listener == Listener::Member {
            let options = format!("-servername member.microcluster -verify_hostname n{}", index + 1);
            return openssl_accepts(address, &options, trusted).await;
        }
        let is_accepted = curl_accepts(address, trusted).await;
        assert_eq!(openssl_accepts(address, &format!("-verify_ip {}", address.ip()), trusted).await, is_accepted);
        is_accepted
    }

    async fn status_warns_of(&self, index: usize) -> bool {
        self.warns_of(index, &microctl(self.cluster.member(0), "status").await.done())
    }

    fn warns_of(&self, index: usize, output: &str) -> bool {
        let address = format!(" {} (", self.addresses[index].ip());
        let advice = self.remedy().replace("renew cluster", "ca enable");
        output.lines().any(|line| line.contains(&address) && line.ends_with(&advice))
    }

    fn remedy(&self) -> String {
        format!("certificates {} {}", if self.source == Source::Generated { "renew" } else { "set" }, self.name())
    }

    /// The certificate's name in commands.
    fn name(&self) -> &'static str {
        match (self.listener, self.source) {
            (Listener::Cluster, _) | (Listener::Fallback, Source::Generated) => "cluster",
            (Listener::Member, _) => "server",
            (Listener::Dedicated | Listener::Fallback, _) => "api",
        }
    }

    /// The certificate that the handbook tells a member's clients to trust.
    fn trust(&self, index: usize) -> String {
        let generated = match self.listener {
            Listener::Cluster | Listener::Fallback => "cluster.crt",
            Listener::Member => "server.crt",
            Listener::Dedicated => "certificates/api.crt",
        };
        let custom = self.custom_trust.clone().filter(|_| index == 0 || self.listener != Listener::Member);
        custom.unwrap_or_else(|| file(self.cluster.member(index), generated))
    }
}

//! Builder methods for unattended bootstrap and join, without `microctl init`.

use std::path::PathBuf;

use microcluster_client::{HostAddress, Secret};

use super::Builder;

/// # Unattended bootstrap and join
impl Builder {
    /// Makes the daemon a member at its first start, without `microctl init`. It bootstraps a cluster of one, which
    /// other machines can join later, or joins a cluster if it has a [join token](Builder::join_token). `address` is
    /// its cluster address, as `ip:port` or `host:port`.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), microcluster::RunError> {
    /// microcluster::Daemon::builder("/var/lib/myapp")
    ///     .auto_init("10.0.0.1:9000")
    ///     .join_token(std::env::var("JOIN_TOKEN").ok())
    ///     .run()
    ///     .await
    /// # }
    /// ```
    ///
    /// The start completes when the daemon is a member, and fails if it cannot become one. Later starts ignore the
    /// address and the token. A daemon that has ever been a member does not bootstrap again. Before a bootstrap, the
    /// daemon listens for 3 s, and stays uninitialised if members of a cluster call its address, because it has then
    /// lost its state directory.
    #[doc(alias("standalone", "single_node"))]
    pub fn auto_init(mut self, address: impl Into<String>) -> Self {
        let address = address.into();
        let parsed =
            HostAddress::cluster(&address).map_err(|e| format!("{address:?} cannot be the cluster address: {e}"));
        self.application.settings.unattended.address = self.keep_error("auto_init", parsed);
        self
    }

    /// Makes [`Builder::auto_init`] join the cluster that issued this token, instead of bootstrapping. Create the token
    /// for this [member's name](Builder::member_name) with `microctl tokens add NAME`.
    ///
    /// Only `None` bootstraps. An empty token, as a failed `tokens add` leaves in a variable, fails the first start.
    pub fn join_token(mut self, token: Option<String>) -> Self {
        self.application.settings.unattended.join_token = token.map(Secret::new);
        self
    }

    /// Sets the name under which [`Builder::auto_init`] bootstraps or joins. Default: the host name.
    pub fn member_name(mut self, name: impl Into<String>) -> Self {
        self.application.settings.unattended.name = Some(name.into());
        self
    }

    /// Registers with the ticket in this file, waits for approval, and joins. Use this to provision machines from one
    /// image; see `doc/membership.md` in the handbook. A daemon that is already a member ignores this.
    ///
    /// The cluster address is the local IP address from which the machine reaches the cluster, with the given port.
    pub fn register(mut self, ticket: impl Into<PathBuf>, port: u16) -> Self {
        self.application.settings.unattended.register = Some((ticket.into(), port));
        self
    }

    /// Bootstraps a new cluster from this YAML file, which has `name`, `address`, and optionally `owner` (the first
    /// admin's certificate, in PEM), `built-in-ca`, `cert-names` and `config`. Use this only on the first machine. A
    /// daemon that has ever been a member ignores it, so that a removed member does not bootstrap a second cluster.
    pub fn bootstrap(mut self, file: impl Into<PathBuf>) -> Self {
        self.application.settings.unattended.bootstrap = Some(file.into());
        self
    }
}

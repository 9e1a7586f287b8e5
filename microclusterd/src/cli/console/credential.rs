//! The credential that the console uses to connect to the other members.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use microcluster_client::{
    Address, Client, Fingerprint, Identity, Member, Name, Secret, ServerTrust, UserRequest, text,
};
use parking_lot::Mutex;

use crate::cli::connection::remote::{Proof, Remote, member_client};
use crate::cli::connection::target_selection::Context;

/// The beginning of the names of the users that consoles make.
const USER_PREFIX: &str = "microctl-console-";
/// How long a token works, and so how long a console that was killed leaves one.
const TOKEN_TIME: Duration = Duration::from_mins(15);
const RENEWAL_INTERVAL: Duration = Duration::from_mins(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

pub(super) enum Credential {
    /// The certificate or the token of the user of `--remote`.
    Remote { proof: Proof, cluster: ServerTrust },
    /// The key of the member in this state directory.
    Member(PathBuf),
    /// The tokens of an admin that the console makes for itself. Users in the group of the control socket have all
    /// permissions, but cannot read the member's key.
    Temporary { user: Name, token: Mutex<Option<Secret>> },
}

impl Credential {
    pub fn of(context: &Context) -> anyhow::Result<Credential> {
        if let Some(remote) = Remote::at(context.state_dir.as_deref()) {
            let remote = remote?;
            return Ok(Credential::Remote { proof: remote.proof()?, cluster: remote.trust() });
        }
        if let Some(dir) = context.local_dir().filter(|dir| member_identity(dir).is_ok()) {
            return Ok(Credential::Member(dir));
        }
        let user = format!("{USER_PREFIX}{:08x}", rand::random::<u32>()).parse()?;
        Ok(Credential::Temporary { user, token: Mutex::default() })
    }

    /// A client of a member, with this credential.
    pub fn client(&self, member: &Member) -> anyhow::Result<Client> {
        self.authenticated(|identity| {
            member_client(member.address, Fingerprint::of_pem(&member.certificate)?, identity)
        })
    }

    /// A client of an additional server that presents the cluster certificate. A local console asks `member` for that.
    pub async fn server_client(&self, address: Address, member: &Client) -> anyhow::Result<Client> {
        let trust = match self {
            Credential::Remote { cluster, .. } => cluster.clone(),
            _ => ServerTrust::pinned_pem(&member.certificate(&"cluster".parse()?).await?)?,
        };
        self.authenticated(|identity| Ok(Client::tls(address, identity, &trust)?))
    }

    /// `connect` makes a client with or without a certificate.
    fn authenticated(
        &self,
        connect: impl FnOnce(Option<&Identity>) -> anyhow::Result<Client>,
    ) -> anyhow::Result<Client> {
        match self {
            Credential::Remote { proof, .. } => proof.client(connect),
            Credential::Member(dir) => connect(Some(&member_identity(dir)?)),
            Credential::Temporary { token, .. } => {
                Ok(connect(None)?.bearer(token.lock().clone().context("the console has no token yet")?))
            }
        }
    }

    /// Keeps a temporary credential valid; never returns. `client` gives a client of a member that responds.
    pub async fn renew(&self, client: impl Fn() -> Client) {
        let Credential::Temporary { user, token } = self else { return std::future::pending().await };
        loop {
            let renewed = new_token(&client(), user).await.map(|new| *token.lock() = Some(new));
            if renewed.is_ok() {
                remove_abandoned_users(&client()).await;
            }
            tokio::time::sleep(if renewed.is_ok() { RENEWAL_INTERVAL } else { RETRY_INTERVAL }).await;
        }
    }

    /// Removes a temporary credential from the cluster.
    pub async fn give_up(&self, client: &Client) -> anyhow::Result<()> {
        let Credential::Temporary { user, .. } = self else { return Ok(()) };
        match client.remove_user(user).await {
            Err(error) if error.code() != Some(404) => Err(error).with_context(|| {
                format!("could not remove the console's temporary user; run `microctl users remove {user}`")
            }),
            _ => Ok(()),
        }
    }
}

fn member_identity(dir: &Path) -> std::io::Result<Identity> {
    Ok(Identity::new(text::read_file(dir.join("server.crt"))?, text::read_file(dir.join("server.key"))?))
}

async fn new_token(client: &Client, user: &Name) -> anyhow::Result<Secret> {
    let request = UserRequest::token(user.clone()).groups(["admins".parse()?]).expire_after(TOKEN_TIME);
    Ok(client.add_user(&request).await?)
}

/// Removes the users of consoles that were killed, once their tokens have expired. The next renewal repeats a failure.
async fn remove_abandoned_users(client: &Client) {
    for user in client.users().await.unwrap_or_default() {
        if user.name.as_str().starts_with(USER_PREFIX) && user.credentials.is_empty() {
            client.remove_user(&user.name).await.ok();
        }
    }
}

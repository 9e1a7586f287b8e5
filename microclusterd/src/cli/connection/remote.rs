//! `microctl remote`: manages connections to remote clusters.
//!
//! Each remote has a directory under `~/.config/microcluster/remotes` that holds its credential: a private key that
//! never leaves the machine, or OpenID Connect tokens.

mod login;
mod oauth;
mod oidc;
mod resolver;
mod token_refresh;

use std::fs::{self, DirBuilder};
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::{ArgGroup, Args, Subcommand};
use clap_complete::{ArgValueCandidates, CompletionCandidate};
use microcluster::NewFile;
use microcluster_client::internal::{KnownCluster, MEMBER_SERVER_NAME, RESPONSE_TIMEOUT, accept, generate_identity};
use microcluster_client::{
    Address, Client, Fingerprint, HostAddress, Identity, Invitation, Name, Secret, ServerTrust, Timestamp, TlsError,
    UserRequest, client_config,
};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::cli::terminal::confirmation::is_confirmed;
use crate::cli::terminal::exit_code::Usage;
use crate::cli::terminal::output::{Listing, Output, tell};
use crate::cli::terminal::secret_file::{self, read_pem};
use login::LoginFlags;
use resolver::resolve;
use token_refresh::{Account, Tokens};

pub(crate) use login::has_desktop;
pub(crate) use oauth::needs_consent;
pub(crate) use oidc::chosen_issuer;

const FILE: &str = "remote.json";
/// The user that a bootstrap makes for the certificate in `init --owner`, and its group.
const OWNER: &str = "owner";
const ADMINS: &str = "admins";
/// How long a finished command waits for the members' current addresses.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Add a remote cluster with an invitation, with OpenID Connect, or as the owner of a new cluster
    #[command(after_help = "\
Examples:
  microctl remote add prod INVITATION
  microctl remote add prod --invitation-file invitation.txt
  microctl remote add prod db.example.org:9000 --issuer --device-code
  microctl remote add prod 10.0.0.1:9000 --owner owner.pem --key owner.key
  microctl --remote prod cluster list")]
    Add(Add),
    /// Sign in to a remote cluster again with OpenID Connect
    Login(Login),
    /// List the remote clusters configured on this machine
    List(Output),
    /// Fetch and trust a cluster's new certificate after `certificates renew cluster`
    Renew {
        /// Local name of the cluster
        #[arg(add = completer())]
        name: Name,
    },
    /// Remove a remote cluster from this machine and delete its local credentials
    Remove {
        /// Local name of the cluster
        #[arg(add = completer())]
        name: Name,
    },
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("by_address").args(["owner", "issuer"]))]
pub struct Add {
    /// Local name for the cluster
    name: Name,
    /// Invitation from `microctl users add`; with --issuer or --owner, the HOST:PORT of a member or load balancer
    #[arg(value_name = "INVITATION", required_unless_present = "invitation_file")]
    target: Option<String>,
    /// Read the invitation from this file, or from standard input for `-`, which keeps it out of the process list
    #[arg(long, value_name = "FILE", conflicts_with_all = ["target", "by_address"])]
    invitation_file: Option<PathBuf>,
    /// PEM file with the certificate that was passed to `microctl init --owner`
    #[arg(long, value_name = "FILE", requires = "key")]
    owner: Option<PathBuf>,
    /// PEM file with the owner's private key; the key is used once and not stored
    #[arg(long, value_name = "FILE", requires = "owner")]
    key: Option<PathBuf>,
    /// Expected fingerprint of the cluster certificate; skips the confirmation prompt
    #[arg(long, requires = "by_address")]
    fingerprint: Option<Fingerprint>,
    /// Sign in with an OpenID Connect issuer that the cluster trusts; NAME selects the issuer if there are several
    #[arg(long, value_name = "NAME")]
    issuer: Option<Option<Name>>,
    /// PEM file with CA certificates for verifying the issuer, instead of the system trust store
    #[arg(long, value_name = "FILE", requires = "issuer")]
    issuer_ca: Option<PathBuf>,
    #[command(flatten)]
    way: LoginFlags,
}

#[derive(Debug, Args)]
pub struct Login {
    /// Local name of the cluster
    #[arg(add = completer())]
    name: Name,
    #[command(flatten)]
    way: LoginFlags,
}

/// A cluster on other machines, and the credential for it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Remote {
    #[serde(skip)]
    dir: PathBuf,
    user: String,
    #[serde(flatten)]
    cluster: KnownCluster,
    expires_at: Timestamp,
    /// Both are empty for the user of an issuer.
    certificate: String,
    key: Secret,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    account: Option<Account>,
}

/// What proves the user of a remote cluster.
pub(crate) enum Proof {
    Certificate(Identity),
    Token(watch::Receiver<Secret>),
}

impl Command {
    pub async fn run(self) -> anyhow::Result<()> {
        match self {
            Command::Add(add) => add.run().await,
            Command::Login(Login { name, way }) => oidc::login(Remote::read(&Remote::dir(&name)?)?, &way).await,
            Command::List(output) => {
                let remotes = all()?;
                let public: Vec<_> = remotes.iter().map(|(name, remote)| remote.public(name)).collect();
                output.format.print(&public, |remotes| listing(remotes))
            }
            Command::Renew { name } => renew(&Remote::dir(&name)?).await,
            Command::Remove { name } => {
                let dir = Remote::dir(&name)?;
                let remote = Remote::read(&dir)?;
                fs::remove_dir_all(&dir).with_context(|| format!("cannot delete {}", dir.display()))?;
                if remote.account.is_none() {
                    tell(&format!(
                        "the credential of {} stays valid until an admin revokes it; see `microctl users list`",
                        remote.user
                    ));
                }
                Ok(())
            }
        }
    }
}

impl Add {
    async fn run(mut self) -> anyhow::Result<()> {
        let dir = Remote::dir(&self.name)?;
        if dir.exists() {
            bail!("the remote cluster {} already exists; remove it first with `microctl remote remove`", self.name);
        }
        if let Some(path) = &self.invitation_file {
            self.target = Some(secret_file::read(path, "invitation")?.expose().to_owned());
        }
        if let Some(issuer) = &self.issuer {
            let cluster = self.confirmed_cluster().await?;
            return oidc::add(&dir, cluster, issuer.as_ref(), self.issuer_ca, &self.way).await;
        }
        let invitation = match (&self.owner, &self.key) {
            (Some(owner), Some(key)) => {
                self.invitation_of_owner(&Identity::new(read_pem(owner)?, read_pem(key)?)).await?
            }
            _ if self.target().parse::<HostAddress>().is_ok() => {
                bail!(Usage::new("an address needs --owner and --key, or --issuer; otherwise pass an invitation"));
            }
            _ => self.target().parse::<Invitation>().map_err(|e| Usage::new(e.to_string()))?,
        };
        let identity = generate_identity(invitation.user.as_ref()).context("cannot generate a key")?;
        let mut remote = Remote {
            dir: dir.clone(),
            user: invitation.user.to_string(),
            cluster: KnownCluster::of(&invitation),
            expires_at: Timestamp::ZERO,
            certificate: identity.cert_pem,
            key: identity.key_pem,
            account: None,
        };
        // Stored first, because an invitation is accepted once.
        remote.store()?;
        let accepted = async { anyhow::Ok(accept(&remote.client()?, &invitation.secret).await?) }.await;
        match accepted {
            Ok(user) => remote.expires_at = user.expires_at,
            Err(error) => {
                // The key is of no use without the invitation.
                fs::remove_dir_all(&dir).ok();
                return Err(error);
            }
        }
        remote.learn_members().await;
        remote.store()?;
        let Remote { user, expires_at, .. } = remote;
        tell(&format!("authenticated as {user} until {expires_at}; try: microctl --remote {} cluster list", self.name));
        Ok(())
    }

    /// The invitation or the address.
    fn target(&self) -> &str {
        self.target.as_deref().unwrap_or_default()
    }

    /// Has the first admin invite itself, so that the key of the owner need not stay on this machine.
    async fn invitation_of_owner(&self, owner: &Identity) -> anyhow::Result<Invitation> {
        let (address, shown) = self.confirmed_cluster().await?;
        let client = Client::any_as(resolve(std::slice::from_ref(&address))?, owner, &ServerTrust::Pinned(shown))?;
        let request = UserRequest::invitation(OWNER.parse()?).groups([ADMINS.parse()?]);
        let mut invitation: Invitation = client.add_user(&request).await?.expose().parse()?;
        invitation.load_balancers = vec![address];
        Ok(invitation)
    }

    /// The address of the member, and the certificate of the cluster once the user has confirmed it.
    async fn confirmed_cluster(&self) -> anyhow::Result<(HostAddress, Fingerprint)> {
        let address = HostAddress::cluster(self.target()).map_err(|e| Usage::new(e.to_string()))?;
        let shown = shown_certificate(&address).await?;
        match self.fingerprint {
            Some(expected) if expected == shown => {}
            Some(_) => {
                bail!("the server at {address} presented the certificate {shown}: it is not the expected cluster")
            }
            None => confirm(&address, shown)?,
        }
        Ok((address, shown))
    }
}

impl Remote {
    /// The folder of a remote cluster.
    pub fn dir(name: &Name) -> anyhow::Result<PathBuf> {
        Ok(remotes()?.join(name.as_str()))
    }

    /// The remote cluster of a folder; `None` for the state directory of a daemon.
    pub fn at(dir: Option<&Path>) -> Option<anyhow::Result<Remote>> {
        let dir = dir?;
        let is_remote = dir.join(FILE).exists() || remotes().is_ok_and(|remotes| dir.parent() == Some(&*remotes));
        is_remote.then(|| Remote::read(dir))
    }

    /// A client that tries one address after the other.
    pub fn client(&self) -> anyhow::Result<Client> {
        let (addresses, trust) = (resolve(&self.cluster.endpoints())?, self.trust());
        Ok(match self.proof()? {
            Proof::Certificate(identity) => Client::any_as(addresses, &identity, &trust)?,
            Proof::Token(token) => Client::any(addresses, &trust)?.renewed_bearer(token),
        })
    }

    /// How this machine verifies the cluster certificate.
    pub fn trust(&self) -> ServerTrust {
        self.cluster.trust()
    }

    pub fn proof(&self) -> anyhow::Result<Proof> {
        match &self.account {
            Some(account) => account.token(&self.dir).map(Proof::Token),
            None => Ok(Proof::Certificate(Identity::new(self.certificate.clone(), self.key.expose()))),
        }
    }

    /// Updates the members' addresses and certificates, if the cluster responds.
    async fn learn_members(&mut self) {
        if let Ok(client) = self.client()
            && let Ok(caller) = client.timeout(RESPONSE_TIMEOUT).who_am_i().await
        {
            self.cluster.follow(&caller);
        }
    }

    /// Stores the members' current addresses and certificates, and the cluster's CA.
    async fn follow_members(self) -> anyhow::Result<()> {
        let caller = self.client()?.who_am_i().await?;
        // Read again, because another command may have changed or removed the remote meanwhile.
        let mut remote = Remote::read(&self.dir)?;
        let before = remote.cluster.clone();
        remote.cluster.follow(&caller);
        if remote.cluster == before { Ok(()) } else { remote.store() }
    }

    fn read(dir: &Path) -> anyhow::Result<Remote> {
        let path = dir.join(FILE);
        let text = match microcluster_client::text::read_file(&path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                let name = dir.file_name().unwrap_or_default().to_string_lossy();
                bail!("there is no remote cluster {name}; `microctl remote list` shows the configured ones");
            }
            read => read.with_context(|| format!("cannot read {}", path.display()))?,
        };
        // Without the text of the parser, which may quote the key.
        let parsed = serde_json::from_str(&text).ok().map(|remote| Remote { dir: dir.to_owned(), ..remote });
        parsed
            .with_context(|| format!("{} is corrupt; delete it and ask an admin for a new invitation", path.display()))
    }

    fn store(&self) -> anyhow::Result<()> {
        store(&self.dir, FILE, self)
    }

    fn public(&self, name: &Name) -> ListedRemote {
        let (user, addresses, fingerprint) = (self.user.clone(), self.cluster.endpoints(), self.cluster.fingerprint);
        let expires_at = Tokens::read(&self.dir).map_or(self.expires_at, |tokens| tokens.expires_at);
        let expires_at = Timestamp::from_unix_seconds(expires_at.unix_seconds()).unwrap_or(expires_at);
        ListedRemote { name: name.clone(), user, addresses, fingerprint, expires_at }
    }
}

impl Proof {
    /// A client with this proof. `connect` makes one with or without a certificate.
    pub fn client(&self, connect: impl FnOnce(Option<&Identity>) -> anyhow::Result<Client>) -> anyhow::Result<Client> {
        match self {
            Proof::Certificate(identity) => connect(Some(identity)),
            Proof::Token(token) => Ok(connect(None)?.renewed_bearer(token.clone())),
        }
    }
}

/// Runs a command. If its target is a remote cluster, this updates the stored addresses of the members meanwhile.
pub(crate) async fn following<T>(dir: Option<&Path>, command: impl Future<Output = T>) -> T {
    let Some(Ok(remote)) = Remote::at(dir) else { return command.await };
    // The command itself reports a cluster that cannot be reached.
    let (mut command, mut follow) = (pin!(command), pin!(remote.follow_members()));
    tokio::select! {
        biased;
        done = &mut command => {
            tokio::time::timeout(FOLLOW_TIMEOUT, follow).await.ok();
            done
        }
        _ = &mut follow => command.await,
    }
}

/// Replaces a file in the folder of a remote cluster. Only this user can read it.
fn store(dir: &Path, name: &str, content: &impl Serialize) -> anyhow::Result<()> {
    let write = || -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let mut file = NewFile::create(&dir.join(name))?;
        file.write_all(&serde_json::to_vec_pretty(content)?)?;
        file.finish()
    };
    write().with_context(|| format!("cannot write to {}", dir.display()))
}

/// A client that knows a member by the member's own certificate, which stays when that of the cluster is renewed.
pub(crate) fn member_client(
    address: Address,
    certificate: Fingerprint,
    identity: Option<&Identity>,
) -> anyhow::Result<Client> {
    let config = client_config(identity, &ServerTrust::Pinned(certificate))?;
    Ok(Client::tls_with_name(address, MEMBER_SERVER_NAME.try_into()?, config))
}

/// Learns the present certificate of a cluster from a member that this machine knows.
async fn renew(dir: &Path) -> anyhow::Result<()> {
    let mut remote = Remote::read(dir)?;
    let (proof, mut failed) = (remote.proof()?, None::<anyhow::Error>);
    let identity = if let Proof::Certificate(identity) = &proof { Some(identity) } else { None };
    for member in remote.cluster.member_clients(identity)? {
        match remote.cluster.pin_certificate(&proof.client(|_| Ok(member))?).await {
            Ok(()) => {
                remote.learn_members().await;
                remote.store()?;
                tell(&format!("the cluster certificate is now {}", remote.cluster.fingerprint));
                return Ok(());
            }
            Err(error) => failed = failed.or(Some(error.into())),
        }
    }
    let error = failed.unwrap_or_else(|| anyhow!("this machine knows no member of the cluster"));
    Err(error.context(
        "no known member confirmed the cluster certificate; remove this remote cluster and add it again with a new \
             invitation",
    ))
}

/// A remote cluster in the listing.
#[derive(Serialize)]
struct ListedRemote {
    name: Name,
    user: String,
    addresses: Vec<HostAddress>,
    fingerprint: Fingerprint,
    expires_at: Timestamp,
}

fn listing(remotes: &[ListedRemote]) -> Listing {
    let rows = remotes.iter().map(|remote| {
        let addresses: Vec<_> = remote.addresses.iter().map(ToString::to_string).collect();
        [remote.name.to_string(), remote.user.clone(), addresses.join(" "), remote.expires_at.to_string()]
    });
    Listing::new(["NAME", "USER", "ADDRESSES", "EXPIRES AT"]).with_rows(rows)
}

/// The certificate that a server shows.
async fn shown_certificate(address: &HostAddress) -> anyhow::Result<Fingerprint> {
    let nothing = ServerTrust::Pinned(Fingerprint::of_der(b""));
    let mut failure = None;
    for resolved in resolve(std::slice::from_ref(address))? {
        match Client::tls(resolved, None, &nothing)?.status().await {
            Err(microcluster_client::Error::Tls { source: TlsError::WrongCertificate { presented, .. }, .. }) => {
                return Ok(presented);
            }
            // No certificate has this fingerprint, so the call cannot succeed.
            other => failure = other.err(),
        }
    }
    Err(failure.map_or_else(|| anyhow!("the server at {address} presented no certificate"), Into::into))
}

fn confirm(address: &HostAddress, shown: Fingerprint) -> anyhow::Result<()> {
    if !io::stdin().is_terminal() {
        let question = format!(
            "the cluster at {address} presented the certificate {shown}; if that is the fingerprint of cluster.crt on \
             a member, repeat the command with --fingerprint {shown}"
        );
        return Err(Usage::new(question).into());
    }
    eprint!("The cluster at {address} presented the certificate\n  {shown}\nIs that your cluster? [y/N] ");
    ensure!(is_confirmed()?, "nothing was sent to the server at {address}");
    Ok(())
}

/// Offers the names of the remote clusters to the shell.
pub(super) fn completer() -> ArgValueCandidates {
    ArgValueCandidates::new(|| {
        all().iter().flatten().map(|(name, _)| CompletionCandidate::new(name.as_str())).collect::<Vec<_>>()
    })
}

/// All remote clusters, by name.
fn all() -> anyhow::Result<Vec<(Name, Remote)>> {
    let dir = remotes()?;
    let entries = match fs::read_dir(&dir) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        read => read.with_context(|| format!("cannot read {}", dir.display()))?,
    };
    let mut all = Vec::new();
    for entry in entries {
        let entry = entry.with_context(|| format!("cannot read {}", dir.display()))?;
        if let Some(name) = entry.file_name().to_str().and_then(|name| name.parse::<Name>().ok()) {
            all.push((name, Remote::read(&entry.path())?));
        }
    }
    all.sort_by(|(one, _), (other, _)| one.cmp(other));
    Ok(all)
}

/// The folder of all remote clusters.
fn remotes() -> anyhow::Result<PathBuf> {
    let of = |variable: &str| std::env::var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from);
    let config = of("XDG_CONFIG_HOME").or_else(|| Some(of("HOME")?.join(".config")));
    let config = config
        .context("cannot locate the configuration of remote clusters: neither HOME nor XDG_CONFIG_HOME is set")?;
    Ok(config.join("microcluster/remotes"))
}

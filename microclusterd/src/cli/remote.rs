//! `microctl remote`: clusters that this machine controls from afar.
//!
//! Each has a folder below `~/.config/microcluster/remotes` with one file. The key in it never leaves the machine.

use std::fs::{self, DirBuilder, File};
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use clap::{Args, Subcommand};
use microcluster_client::{
    Address, Client, Fingerprint, Identity, Invitation, Name, Secret, ServerTrust, Timestamp, TlsError, UserRequest,
    client_config,
};
use serde::{Deserialize, Serialize};

use super::certificates::read;
use super::failure::Usage;
use super::output::{Field, Listing, Look, Output, print, tell};

const FILE: &str = "remote.json";
/// The user that a bootstrap makes for the certificate in `init --owner`, and its group.
const OWNER: &str = "owner";
const ADMINS: &str = "admins";
/// How often a client accepts an invitation if the answers are lost. The cluster gives the same answer each time.
const ATTEMPTS_MAX: usize = 3;
/// A member shows its own certificate to clients that ask for this name, and otherwise that of the cluster.
const MEMBER_SERVER_NAME: &str = "member.microcluster";
/// How long a member may take to tell of a certificate.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Add a cluster, by an invitation or as the owner of a new one
    #[command(after_help = "\
Examples:
  microctl remote add prod INVITATION
  microctl remote add prod 10.0.0.1:9000 --owner owner.pem --key owner.key
  microctl --remote prod cluster list")]
    Add(Add),
    /// List the clusters that were added here
    List(Output),
    /// Learn the new certificate of a cluster, after `certificates renew cluster`
    Renew(Renew),
    /// Forget a cluster and delete the key for it
    Remove(Remove),
}

#[derive(Debug, Args)]
pub struct Add {
    /// Name for the cluster on this machine
    name: Name,
    /// An invitation from `microctl users add`; or, with --owner, the address of a member
    #[arg(value_name = "INVITATION")]
    target: String,
    /// File with the certificate that `microctl init --owner` was given, PEM
    #[arg(long, value_name = "FILE", requires = "key")]
    owner: Option<PathBuf>,
    /// File with the private key of the owner, PEM; the key is used once and not kept
    #[arg(long, value_name = "FILE", requires = "owner")]
    key: Option<PathBuf>,
    /// Fingerprint of the certificate of the cluster, instead of the question whether it is the right one
    #[arg(long, requires = "owner")]
    fingerprint: Option<Fingerprint>,
}

#[derive(Debug, Args)]
pub struct Renew {
    /// Name of the cluster on this machine
    name: Name,
}

#[derive(Debug, Args)]
pub struct Remove {
    /// Name of the cluster on this machine
    name: Name,
}

/// A cluster on other machines, and the credential for it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Remote {
    user: Name,
    addresses: Vec<Address>,
    /// The certificate of the cluster.
    fingerprint: Fingerprint,
    /// The members' own certificates. They prove a new certificate of the cluster.
    #[serde(default)]
    members: Vec<(Address, Fingerprint)>,
    expires_at: Timestamp,
    certificate: String,
    key: Secret,
}

impl Command {
    pub async fn run(self) -> anyhow::Result<()> {
        match self {
            Command::Add(add) => add.run().await,
            Command::List(output) => {
                let remotes = all()?;
                let public: Vec<_> = remotes.iter().map(|(name, remote)| remote.public(name)).collect();
                print(&output.format.render(Look::of_stdout(), &public, |remotes| listing(remotes))?)
            }
            Command::Renew(Renew { name }) => renew(&Remote::dir(&name)?).await,
            Command::Remove(Remove { name }) => {
                let dir = Remote::dir(&name)?;
                let remote = Remote::read(&dir)?;
                fs::remove_dir_all(&dir).with_context(|| format!("cannot delete {}", dir.display()))?;
                tell(&format!("an admin can revoke the credential too: microctl users list; {} has it", remote.user));
                Ok(())
            }
        }
    }
}

impl Add {
    async fn run(self) -> anyhow::Result<()> {
        let dir = Remote::dir(&self.name)?;
        if dir.exists() {
            bail!("there is a remote cluster {} already; remove it first with `microctl remote remove`", self.name);
        }
        let invitation = match (&self.owner, &self.key) {
            (Some(owner), Some(key)) => self.invitation_of_owner(&Identity::new(read(owner)?, read(key)?)).await?,
            _ if self.target.parse::<Address>().is_ok() => {
                return Err(Usage::new("an address needs --owner and --key; everyone else needs an invitation").into());
            }
            _ => self.target.parse::<Invitation>().map_err(|e| Usage::new(e.to_string()))?,
        };
        let made = rcgen::generate_simple_self_signed([invitation.user.to_string()]).context("cannot make a key")?;
        let mut remote = Remote {
            user: invitation.user.clone(),
            addresses: invitation.addresses.clone(),
            fingerprint: invitation.fingerprint,
            members: Vec::new(),
            expires_at: Timestamp::ZERO,
            certificate: made.cert.pem(),
            key: Secret::new(made.signing_key.serialize_pem()),
        };
        // Stored first, because an invitation is accepted once.
        remote.store(&dir)?;
        let accepted = accept(&remote.client()?, &invitation).await;
        match accepted {
            Ok(expires_at) => remote.expires_at = expires_at,
            Err(error) => {
                // The key is of no use without the invitation.
                fs::remove_dir_all(&dir).ok();
                return Err(error);
            }
        }
        remote.learn_members().await;
        remote.store(&dir)?;
        let Remote { user, expires_at, .. } = remote;
        tell(&format!("you are {user} until {expires_at}; now: microctl --remote {} cluster list", self.name));
        Ok(())
    }

    /// Has the first admin invite itself, so that the key of the owner need not stay on this machine.
    async fn invitation_of_owner(&self, owner: &Identity) -> anyhow::Result<Invitation> {
        let address = self.target.parse::<Address>().map_err(|e| Usage::new(e.to_string()))?;
        let shown = shown_certificate(address).await?;
        match self.fingerprint {
            Some(expected) if expected == shown => {}
            Some(_) => bail!("the server at {address} has the certificate {shown}: it is not the expected cluster"),
            None => confirm(address, shown)?,
        }
        let client = Client::tls(address, Some(owner), &ServerTrust::Pinned(shown))?;
        let request = UserRequest::invitation(OWNER.parse()?).groups([ADMINS.parse()?]);
        Ok(client.add_user(&request).await?.expose().parse()?)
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
        Ok(Client::any_as(&self.addresses, &self.identity(), &ServerTrust::Pinned(self.fingerprint))?)
    }

    pub fn identity(&self) -> Identity {
        Identity::new(self.certificate.clone(), self.key.expose())
    }

    /// Asks each member for its own certificate. A member that does not answer is left out.
    async fn learn_members(&mut self) {
        let mut members = Vec::new();
        for address in &self.addresses {
            let client = Client::tls(*address, Some(&self.identity()), &ServerTrust::Pinned(self.fingerprint));
            if let Ok(client) = client
                && let Ok(fingerprint) = certificate(&client.timeout(ANSWER_TIMEOUT), "server").await
            {
                members.push((*address, fingerprint));
            }
        }
        self.members = members;
    }

    /// The cluster's certificate, as a member with this certificate of its own says.
    async fn ask_member(&self, address: Address, pinned: Fingerprint) -> anyhow::Result<Fingerprint> {
        let client = member_client(address, pinned, Some(&self.identity()))?;
        certificate(&client.timeout(ANSWER_TIMEOUT), "cluster").await
    }

    fn read(dir: &Path) -> anyhow::Result<Remote> {
        let path = dir.join(FILE);
        let text = match fs::read(&path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                let name = dir.file_name().unwrap_or_default().to_string_lossy();
                bail!("there is no remote cluster {name}; `microctl remote list` shows those there are");
            }
            read => read.with_context(|| format!("cannot read {}", path.display()))?,
        };
        // Without the text of the parser, which may quote the key.
        let parsed = serde_json::from_slice(&text).ok();
        parsed.with_context(|| format!("{} is damaged; delete it, and ask an admin for an invitation", path.display()))
    }

    fn store(&self, dir: &Path) -> anyhow::Result<()> {
        let write = || -> io::Result<()> {
            DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
            let new = dir.join("remote.json.new");
            let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
            file.write_all(&serde_json::to_vec_pretty(self)?)?;
            file.sync_all()?;
            fs::rename(new, dir.join(FILE))
        };
        write().with_context(|| format!("cannot write to {}", dir.display()))
    }

    fn public(&self, name: &Name) -> Listed {
        let Remote { user, addresses, fingerprint, expires_at, .. } = self;
        let (user, addresses) = (user.clone(), addresses.clone());
        Listed { name: name.clone(), user, addresses, fingerprint: *fingerprint, expires_at: *expires_at }
    }
}

/// A client that knows a member by the member's own certificate, which stays when that of the cluster is renewed.
pub(super) fn member_client(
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
    let mut failed = None;
    for (address, pinned) in &remote.members {
        match remote.ask_member(*address, *pinned).await {
            Ok(fingerprint) => {
                remote.fingerprint = fingerprint;
                remote.learn_members().await;
                remote.store(dir)?;
                tell(&format!("the cluster has the certificate {fingerprint}"));
                return Ok(());
            }
            Err(error) => failed = Some(error),
        }
    }
    let error = failed.unwrap_or_else(|| anyhow!("this machine knows no member of the cluster"));
    Err(error
        .context("no known member confirms a certificate; remove this remote cluster, and accept a new invitation"))
}

async fn certificate(client: &Client, name: &str) -> anyhow::Result<Fingerprint> {
    Ok(Fingerprint::of_pem(&client.certificate(&name.parse()?).await?)?)
}

/// A remote cluster in the listing.
#[derive(Serialize)]
struct Listed {
    name: Name,
    user: Name,
    addresses: Vec<Address>,
    fingerprint: Fingerprint,
    expires_at: Timestamp,
}

fn listing(remotes: &[Listed]) -> Listing {
    let mut listing = Listing::new(["NAME", "USER", "ADDRESSES", "EXPIRES AT"]).wrapping(2);
    for remote in remotes {
        let addresses: Vec<_> = remote.addresses.iter().map(ToString::to_string).collect();
        let fields =
            [remote.name.to_string(), remote.user.to_string(), addresses.join(" "), remote.expires_at.to_string()];
        listing.row(fields.map(Field::new));
    }
    listing
}

/// Accepts an invitation, and returns when the access ends.
async fn accept(client: &Client, invitation: &Invitation) -> anyhow::Result<Timestamp> {
    let mut attempts = 1;
    loop {
        match client.accept_invitation(&invitation.secret).await {
            Err(e) if e.outcome_unknown() && attempts < ATTEMPTS_MAX => attempts += 1,
            answer => return Ok(answer?.expires_at),
        }
    }
}

/// The certificate that a server shows.
async fn shown_certificate(address: Address) -> anyhow::Result<Fingerprint> {
    let nothing = ServerTrust::Pinned(Fingerprint::of_der(b""));
    match Client::tls(address, None, &nothing)?.status().await {
        Err(microcluster_client::Error::Tls { source: TlsError::WrongCertificate { presented, .. }, .. }) => {
            Ok(presented)
        }
        Err(e) => Err(e.into()),
        // No certificate has this fingerprint.
        Ok(_) => bail!("the server at {address} shows no certificate"),
    }
}

fn confirm(address: Address, shown: Fingerprint) -> anyhow::Result<()> {
    if !io::stdin().is_terminal() {
        let question = format!(
            "the cluster at {address} has the certificate {shown}; if that is the fingerprint of cluster.crt on a member, \
             repeat the command with --fingerprint {shown}"
        );
        return Err(Usage::new(question).into());
    }
    eprint!("The cluster at {address} has the certificate\n  {shown}\nIs that your cluster? [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).context("cannot read the answer")?;
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => bail!("nothing was sent to the server at {address}"),
    }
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
    let config = config.context("neither HOME nor XDG_CONFIG_HOME is set, so there is no place for remote clusters")?;
    Ok(config.join("microcluster/remotes"))
}

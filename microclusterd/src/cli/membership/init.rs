//! `microctl init`: bootstraps or joins a cluster.

mod from_backup;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Arg, Args};
use microcluster_client::{
    BootstrapOptions, CertificateName, Client, ClusterName, ControlRequest, Error, HostAddress, InitConfig,
    MemberStatus, Name, Secret,
};

use super::cluster::InitialRole;
use crate::cli::data::backup::RestorePoint;
use crate::cli::data::restore::AcceptedChanges;
use crate::cli::monitoring::declarations::warn_after_join;
use crate::cli::security::certificates::built_in_ca;
use crate::cli::terminal::exit_code::{AlreadyMember, Usage};
use crate::cli::terminal::output::{note, tell};
use crate::cli::terminal::progress::with_steps;
use crate::cli::terminal::secret_file::{self, read_pem};
use from_backup::{Kept, Order, Restored};

/// The interval of progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  microctl init c1 10.0.0.1:9000 --bootstrap --built-in-ca --cluster-name production
  microctl init c1 c1.db.example:9000 --bootstrap
  microctl init c1 10.0.0.1:9000 --bootstrap --built-in-ca --cert-names db.example,10.0.0.100
  microctl init c1 10.0.0.1:9000 --bootstrap --restore backup.tar.gz --keep users,members
  microctl init c1 10.0.0.1:9000 --bootstrap --restore s3://backups/production --at \"5m ago\"
  microctl init c2 10.0.0.2:9000 --token \"$(microctl --state-dir /var/lib/c1 tokens add c2)\"
  microctl init c3 10.0.0.3:9000 --token-file c3.token

The exit code is 3 if the daemon is already this member, so that scripts can treat that case as success.")]
#[command(mut_args(without_restore_details))]
pub struct Arguments {
    /// Name of this member in the cluster
    name: Name,
    /// Address at which the other members reach this one, as IP:PORT or HOST:PORT
    ///
    /// A member with a DNS name follows it whenever its IP address changes.
    #[arg(value_parser = HostAddress::cluster)]
    address: HostAddress,
    #[command(flatten)]
    how: Box<How>,
    /// Name of the new cluster, such as production; shown by `status`, the console and the `sql` prompt
    #[arg(long, value_name = "NAME", conflicts_with = "token")]
    // Boxed, because applications have these arguments in an enum with much smaller variants.
    #[arg(value_parser = |text: &str| text.parse::<ClusterName>().map(Box::new))]
    cluster_name: Option<Box<ClusterName>>,
    /// Use the built-in CA's full mode instead of the partial one, so that the CA's certificate alone verifies every
    /// member, as Java's and Apple's clients require
    #[arg(long, conflicts_with_all = ["token", "token_file"])]
    built_in_ca: bool,
    /// Additional names for the cluster certificate, or with --built-in-ca for the CA: the DNS names (or wildcards such
    /// as `*.db.example`) and IP addresses that browsers, curl and other clients connect to
    #[arg(long, value_name = "NAME,IP…", value_delimiter = ',', conflicts_with = "token", hide_short_help = true)]
    cert_names: Vec<CertificateName>,
    /// PEM file with the first admin's certificate, whose holder can then connect with `microctl remote add NAME
    /// ADDRESS --owner FILE --key FILE`
    #[arg(long, value_name = "FILE", conflicts_with = "token", hide_short_help = true)]
    owner: Option<PathBuf>,
    /// Restore the application's tables into the new cluster from a backup, an SQLite file, an SQL script or
    /// s3://BUCKET/PREFIX
    #[arg(long, value_name = "FILE", conflicts_with = "token")]
    restore: Option<PathBuf>,
    #[command(flatten)]
    moment: Box<RestorePoint>,
    /// With --restore: number of the application's migrations that an SQLite file or SQL script already has [default:
    /// inferred from the file]
    #[arg(long, value_name = "N", requires = "restore", conflicts_with = "keep", hide_short_help = true)]
    schema_version: Option<u32>,
    #[command(flatten)]
    accepted: Box<AcceptedChanges>,
    /// With --restore: `users` also restores the users and the cluster certificate that they trust; `members` keeps
    /// their roles, labels and placement, and prints a join command for each other member in the backup
    #[arg(long, value_name = "WHAT", value_delimiter = ',', requires = "restore", hide_short_help = true)]
    keep: Vec<Kept>,
    /// With --restore: `before-hook` lets the application's post_bootstrap hook change restored rows; `after-hook`
    /// discards all that the hook writes to the tables [default: the application's choice]
    #[arg(long, value_name = "ORDER", requires = "restore", hide_short_help = true)]
    restore_order: Option<Order>,
    /// Allow --keep while the source cluster is still running; both clusters then have the same users
    #[arg(long, requires = "keep", hide_short_help = true)]
    beside: bool,
    /// Failure domain of this member; members in the same domain are expected to fail together
    #[arg(long, value_name = "NUMBER")]
    failure_domain: Option<u64>,
    #[command(flatten)]
    role: InitialRole,
    /// Settings for the application's hooks, as comma-separated KEY=VALUE pairs; a comma that is not followed by KEY=
    /// is part of the value
    #[arg(long, value_name = "K=V", value_parser = settings)]
    config: Vec<ConfigArgument>,
}

/// Hides the flags that `restore` shares from the short help of `init` alone.
fn without_restore_details(flag: Arg) -> Arg {
    let is_detail =
        ["at", "backup_key", "skip_entry", "accept_change", "accept_definitions", "accept_repeated_numbers"]
            .contains(&flag.get_id().as_str());
    if is_detail { flag.hide_short_help(true) } else { flag }
}

/// The settings of one `--config`.
#[derive(Debug, Clone, PartialEq)]
struct ConfigArgument(Vec<(String, String)>);

/// One of the two ways to become a member.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct How {
    /// Bootstrap a new cluster
    #[arg(long)]
    bootstrap: bool,
    /// Join the cluster that issued this join token
    #[arg(long, value_parser = |t: &str| secret(t))]
    token: Option<Secret>,
    /// Like --token, but reads the token from this file, or from standard input for `-`, which keeps it out of the
    /// process list
    #[arg(long, value_name = "FILE", conflicts_with_all = ["cluster_name", "cert_names", "owner", "restore"])]
    token_file: Option<PathBuf>,
}

impl Arguments {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        let Arguments { name, address, how, moment, schema_version, accepted, keep, beside, .. } = self;
        let from_file = how.token_file.map(|path| secret_file::read(&path, "join token")).transpose()?;
        let restored = match self.restore {
            Some(source) => {
                let file = moment.local_file(&source).await?;
                let mut options = accepted.options(schema_version.map(u64::from));
                options.with_users = keep.contains(&Kept::Users);
                options.with_members = keep.contains(&Kept::Members);
                options.before_hook = self.restore_order.map(|order| order == Order::BeforeHook);
                let has_domain = self.failure_domain.is_some();
                Some(Restored { file, options, keep, beside, first: name.clone(), has_domain })
            }
            None if !accepted.is_empty() => {
                return Err(Usage::new(
                    "--accept-change, --accept-definitions and --accept-repeated-numbers need --restore",
                )
                .into());
            }
            None if moment.is_empty() => None,
            None => {
                return Err(Usage::new("--at, --backup-key and --skip-entry need --restore s3://BUCKET/PREFIX").into());
            }
        };
        if let Some(restored) = &restored {
            restored.check().await?;
        }
        let owner = self.owner.as_deref().map(read_pem).transpose()?.unwrap_or_default();
        let config = self.config.into_iter().flat_map(|settings| settings.0).collect::<InitConfig>();
        let member = (name.clone(), address.clone());
        let (doing, done, request) = match how.token.or(from_file) {
            None => (
                format!("{name} is bootstrapping a new cluster at {address}"),
                format!("{name} has bootstrapped a new cluster at {address}"),
                ControlRequest { bootstrap: true, ..ControlRequest::default() },
            ),
            Some(token) => (
                format!("{name} at {address} is joining the cluster"),
                format!("{name} at {address} has joined the cluster"),
                ControlRequest { join_token: token, ..ControlRequest::default() },
            ),
        };
        tell(&format!("{doing} …"));
        let request = ControlRequest { name: Some(name), address: address.address(), config, ..request };
        let mut options = BootstrapOptions::default().certificate_names(self.cert_names).owner(owner);
        options.built_in_ca = self.built_in_ca;
        (options.failure_domain, options.role) = (self.failure_domain, self.role.wish());
        options.host = request.address.is_none().then_some(address);
        options.cluster_name = self.cluster_name.map(|name| *name);
        let mut call = Box::pin(async {
            match &restored {
                Some(restored) => restored.bootstrap(client, &request, &options).await.map(Some),
                None => Ok(with_steps(client, client.bootstrap(&request, &options)).await.map(|()| None)?),
            }
        });
        let mut waited = Duration::ZERO;
        let report = loop {
            match tokio::time::timeout(PROGRESS_INTERVAL, &mut call).await {
                Ok(Ok(report)) => break report,
                Ok(Err(e)) => {
                    let error = failure(client, member, e.downcast()?).await;
                    if restored.is_some() && error.is::<AlreadyMember>() {
                        note("nothing was restored; to replace the tables of this cluster, run `microctl restore`");
                    }
                    return Err(error);
                }
                // A restore shows its own progress.
                Err(_) if restored.is_some() => {}
                Err(_) => {
                    waited += PROGRESS_INTERVAL;
                    tell(&format!("{doing}: {} s …", waited.as_secs()));
                }
            }
        };
        drop(call);
        if let Some((restored, report)) = restored.zip(report) {
            restored.finish(client, report).await?;
        }
        if options.built_in_ca {
            built_in_ca::check_bootstrap(client).await?;
        }
        if let Some(name) = request.name.as_ref().filter(|_| !request.bootstrap) {
            warn_after_join(client, name).await;
        }
        note(&done);
        Ok(())
    }
}

/// The error of a daemon that is this member already, or of one that has not become it.
async fn failure(client: &Client, (name, address): (Name, HostAddress), error: Error) -> anyhow::Error {
    // 503: the daemon cannot confirm that it is still a member.
    let is_member = matches!(error.code(), Some(409 | 503))
        && match (client.status().await, address.address()) {
            (Ok(status), _) if status.name != name.as_str() => false,
            (Ok(status), Some(address)) => status.address == Some(address),
            (Ok(_), None) => client.cluster_member(&name).await.is_ok_and(|own| own.host == Some(address)),
            (Err(_), _) => false,
        };
    if is_member && is_rejected_by_peers(client).await {
        return anyhow::anyhow!(
            "this daemon has the state of {name}, but the other members do not trust it. If {name} was removed, run \
             `microctl reset`, and join again"
        );
    }
    if is_member && error.code() == Some(409) { AlreadyMember(error).into() } else { error.into() }
}

/// A member that was removed during a quorum recovery does not learn of that.
async fn is_rejected_by_peers(client: &Client) -> bool {
    client.daemon_status().await.is_ok_and(|status| !status.quorum)
        && client.cluster_members().await.is_ok_and(|all| all.iter().any(|one| one.status == MemberStatus::NotTrusted))
}

fn secret(text: &str) -> Result<Secret, String> {
    match text.trim() {
        "" => Err("the token is empty; create one with `microctl tokens add NAME` on a member".into()),
        token => Ok(Secret::new(token)),
    }
}

fn settings(text: &str) -> Result<ConfigArgument, String> {
    let mut settings: Vec<(String, String)> = Vec::new();
    for chunk in text.split(',') {
        match (chunk.split_once('='), settings.last_mut()) {
            (Some((key, value)), _) if !key.is_empty() => settings.push((key.into(), value.into())),
            (None, Some((_, value))) => value.extend([",", chunk]),
            _ => return Err(format!("{chunk:?} is not of the form key=value")),
        }
    }
    Ok(ConfigArgument(settings))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_pairs() {
        let given = |text: &str| settings(text).unwrap().0;
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        assert_eq!(given("a=b=c"), [pair("a", "b=c")]);
        assert_eq!(given("a=,b=1"), [pair("a", ""), pair("b", "1")]);
        assert_eq!(given(r#"tags=["x","y"],b=1"#), [pair("tags", r#"["x","y"]"#), pair("b", "1")]);
        for wrong in ["a", "=b", "a=1,=b", ""] {
            assert!(settings(wrong).is_err(), "{wrong:?}");
        }
    }
}

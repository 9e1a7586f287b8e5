//! `microctl users`: manages the people and services that access the cluster without being members.

mod sql;

use std::time::Duration;

use anyhow::bail;
use clap::{Args, Subcommand};
use microcluster::axum::http::Method;
use microcluster_client::{
    Client, CredentialRecord, HostAddress, Invitation, Name, Secret, Timestamp, UserRecord, UserRequest, path_segment,
};
use serde::Deserialize;

use crate::cli::parse_duration;
use crate::cli::terminal::output::{Field, Listing, Output, note, print, tell};
use crate::escape;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Print an invitation for a new or existing user; it can be accepted once, within a day
    Add(Invite),
    /// Create and print a bearer token for a new or existing user
    Token(Add),
    /// List the users and their credentials
    List(Output),
    /// Replace a user's groups; their credentials stay valid
    SetGroups {
        /// Name of the user
        name: Name,
        /// All groups of the user
        #[arg(value_name = "GROUP", value_delimiter = ',', required_unless_present = "none")]
        groups: Vec<Name>,
        /// Remove the user from all groups
        #[arg(long, conflicts_with = "groups")]
        none: bool,
    },
    /// Remove a user with all their credentials and role bindings, and close their open connections
    Remove {
        /// Name of the user
        name: Name,
        /// Keep the role bindings and signed certificates of this name, for a user that you add again
        #[arg(long)]
        keep_access: bool,
    },
    /// Revoke one of a user's credentials and close the connections that use it
    Revoke {
        /// Name of the user
        name: Name,
        /// Fingerprint of the credential or of a certificate that it has replaced, or a unique prefix
        fingerprint: String,
    },
    /// Manage the SQL permissions of groups
    #[command(subcommand)]
    Sql(sql::Command),
}

#[derive(Debug, Args)]
pub struct Add {
    /// Name of the user
    name: Name,
    /// Groups for a new user: admins, viewers, approvers, a group with SQL permissions, or one that the application
    /// defines
    #[arg(short, long, value_name = "GROUP", value_delimiter = ',')]
    group: Vec<Name>,
    /// How long the credential is valid, such as 90d [default: 365d for an invitation, 30d for a token]
    #[arg(short, long, value_name = "DURATION", value_parser = access_time)]
    expire_after: Option<Duration>,
}

#[derive(Debug, Args)]
pub struct Invite {
    #[command(flatten)]
    user: Add,
    /// Load balancer or other stable address of the cluster, as HOST:PORT; the user tries it before the members
    #[arg(short, long, value_name = "ADDRESS", value_delimiter = ',')]
    address: Vec<HostAddress>,
    /// Let a worker renew its certificate, each time for the same duration, until you revoke it
    #[arg(long)]
    renewable: bool,
}

impl Command {
    pub async fn run(self, client: &Client) -> anyhow::Result<()> {
        match self {
            Command::Add(Invite { user: add, address, renewable }) => {
                let name = add.name.clone();
                let invitation = add.send(client, UserRequest::invitation, renewable).await?;
                let mut invitation: Invitation = invitation.expose().parse()?;
                invitation.load_balancers = address;
                print(&format!("{}\n", invitation.encode().expose()))?;
                tell(&match renewable {
                    true => "pass it to `Worker::open` on the worker; microctl does not renew certificates".to_owned(),
                    false => format!(
                        "to accept it, {name} runs this on their machine: microctl remote add CLUSTER INVITATION"
                    ),
                });
                Ok(())
            }
            Command::Token(add) => {
                let token = add.send(client, UserRequest::token, false).await?;
                print(&format!("{}\n", token.expose()))
            }
            Command::List(output) => {
                let users = client.users().await?;
                note_signed_certificates(client).await;
                output.format.print(&users, |users| listing(users))
            }
            Command::SetGroups { name, none: true, .. } => Ok(client.set_user_groups(&name, &[]).await?),
            Command::SetGroups { name, groups, .. } => {
                client.set_user_groups(&name, &groups).await?;
                warn_of_typos(client, &name, &groups).await;
                Ok(())
            }
            Command::Remove { name, keep_access } => remove_granted_access(client, &name, keep_access).await,
            Command::Revoke { name, fingerprint } => {
                let users = client.users().await?;
                let credential = match find(&users, &name, &fingerprint) {
                    Ok(credential) => credential,
                    Err(unlisted) => return revoke_replaced(client, &name, &fingerprint, unlisted).await,
                };
                client.revoke_credential(&name, credential).await?;
                note(&format!("revoked {} {}", credential.kind.as_str(), credential.fingerprint));
                Ok(())
            }
            Command::Sql(command) => command.run(client).await,
        }
    }
}

impl Add {
    async fn send(self, client: &Client, kind: fn(Name) -> UserRequest, renewable: bool) -> anyhow::Result<Secret> {
        let mut request = kind(self.name).groups(self.group);
        (request.expire_after, request.renewable) = (self.expire_after, renewable);
        let secret = client.add_user(&request).await?;
        warn_of_typos(client, &request.name, &request.groups).await;
        Ok(secret)
    }
}

async fn warn_of_typos(client: &Client, user: &Name, groups: &[Name]) {
    for warning in typo_warnings(client, user, groups).await {
        note(&format!("warning: {warning}"));
    }
}

/// Only the cluster knows the certificates that a worker has replaced.
async fn revoke_replaced(client: &Client, name: &Name, prefix: &str, unlisted: anyhow::Error) -> anyhow::Result<()> {
    let path = format!("/core/1.0/users/{name}/credentials/{}", path_segment(prefix));
    match client.query::<()>(Method::DELETE, &path, ()).await {
        Err(error) if error.code() == Some(404) => return Err(unlisted),
        revoked => revoked?,
    }
    note(&format!("revoked {prefix} and its successors"));
    Ok(())
}

/// The one credential whose fingerprint begins with a text.
pub(crate) fn find<'a>(users: &'a [UserRecord], name: &Name, beginning: &str) -> anyhow::Result<&'a CredentialRecord> {
    let Some(user) = users.iter().find(|user| user.name == *name) else {
        bail!("there is no user {name}; `microctl users list` shows the users");
    };
    let beginning = beginning.to_ascii_lowercase();
    let is_meant = |credential: &&CredentialRecord| credential.fingerprint.to_string().starts_with(&beginning);
    let mut meant = user.credentials.iter().filter(is_meant);
    match (meant.next(), meant.next()) {
        (Some(credential), None) if !beginning.is_empty() => Ok(credential),
        (None, _) => bail!("{name} has no credential {beginning}; `microctl users list` shows the credentials"),
        _ => bail!("{name} has several credentials that start with {beginning:?}; use a longer prefix"),
    }
}

fn access_time(text: &str) -> Result<Duration, String> {
    match parse_duration(text) {
        Ok(Duration::ZERO) => Err("every credential must expire; use a duration of at most ten years".into()),
        Ok(duration) => Ok(duration),
        Err(e) => Err(e.to_string()),
    }
}

fn listing(users: &[UserRecord]) -> Listing {
    let mut listing = Listing::new(["NAME", "GROUPS", "CREDENTIAL", "FINGERPRINT", "EXPIRES AT"]);
    for user in users {
        let groups: Vec<_> = user.groups.iter().map(Name::as_str).collect();
        let mut row = |[kind, fingerprint, expires_at]: [String; 3]| {
            let fields = [user.name.to_string(), groups.join(","), kind].map(Field::new);
            listing.row(fields.into_iter().chain([Field::fingerprint(fingerprint), Field::new(expires_at)]));
        };
        for credential in &user.credentials {
            let kind = credential.kind.as_str().to_owned();
            row([kind, credential.fingerprint.to_string(), credential.expires_at.to_string()]);
        }
        if user.credentials.is_empty() {
            row(["none".to_owned(), String::new(), String::new()]);
        }
    }
    listing
}

/// A client certificate that the API server has signed.
#[derive(Deserialize)]
struct SignedCertificate {
    user: String,
    fingerprint: String,
    expires_at: Timestamp,
}

/// Removes a user, and says what went with it.
async fn remove_granted_access(client: &Client, name: &Name, keep_access: bool) -> anyhow::Result<()> {
    let removal = client.remove_user_with(name, keep_access).await?;
    note(&format!("removed the user {name} and revoked their credentials"));
    for grant in removal.withdrawn {
        note(&format!("withdrew {}", escape::line(&grant)));
    }
    if keep_access {
        note(&format!("kept any role bindings and signed certificates: the next user named {name} gets that access"));
    }
    Ok(())
}

/// These certificates authenticate a name without a user of the cluster, so the list of users does not have them.
async fn note_signed_certificates(client: &Client) {
    let response = client.query(Method::GET, "/apiserver/1.0/certificates", ()).await;
    let certificates: Vec<SignedCertificate> = match response {
        Ok(certificates) => certificates,
        // The daemon has no API server, or an older one.
        Err(error) if error.code() == Some(404) => return,
        Err(error) => return note(&format!("cannot list the certificates that the API server has signed: {error}")),
    };
    for SignedCertificate { user, fingerprint, expires_at } in certificates {
        let user = escape::line(&user);
        note(&format!("the API server accepts the signed certificate {fingerprint:.12} for {user} until {expires_at}"));
    }
}

// Warns of group names that look like typos. They are not errors, because an application can define any group.

const BUILT_IN_GROUPS: [&str; 3] = ["admins", "viewers", "approvers"];

/// A warning for each of the `groups` of `user` that is unknown and resembles a known group.
pub(crate) async fn typo_warnings(client: &Client, user: &Name, groups: &[Name]) -> Vec<String> {
    if groups.iter().all(|group| BUILT_IN_GROUPS.contains(&group.as_str())) {
        return Vec::new();
    }
    // Ignores errors, because this is only a hint.
    let grants = client.sql_grants().await.unwrap_or_default();
    let known: Vec<&str> = BUILT_IN_GROUPS.into_iter().chain(grants.iter().map(|grant| grant.group.as_str())).collect();
    let warning = |group: &Name| {
        let meant = intended_group(group.as_str(), &known)?;
        Some(format!(
            "the group {group} is not built in and has no SQL permissions; did you mean {meant}? If so, run \
             `microctl users set-groups {user}` with the right groups"
        ))
    };
    groups.iter().filter_map(warning).collect()
}

/// The known group that an unknown one resembles most.
fn intended_group<'a>(group: &str, known: &[&'a str]) -> Option<&'a str> {
    let lower = group.to_ascii_lowercase();
    let distances = known.iter().map(|known| (edit_distance(lower.as_bytes(), known.as_bytes()), *known));
    let nearest = distances.filter(|(distance, known)| *distance <= (known.len() / 3).min(2)).min();
    nearest.map(|(_, known)| known).filter(|_| !known.contains(&group))
}

/// The Levenshtein distance.
fn edit_distance(from: &[u8], to: &[u8]) -> usize {
    let mut row: Vec<usize> = (0..=to.len()).collect();
    for letter in from {
        let mut diagonal = row[0];
        row[0] += 1;
        for (at, other) in to.iter().enumerate() {
            let distance = (diagonal + usize::from(letter != other)).min(row[at] + 1).min(row[at + 1] + 1);
            diagonal = std::mem::replace(&mut row[at + 1], distance);
        }
    }
    row[to.len()]
}

#[cfg(test)]
mod tests {
    use microcluster_client::{CredentialKind, Fingerprint};

    use super::*;

    #[test]
    fn a_credential_is_found_by_the_beginning_of_its_fingerprint() {
        // They begin with ba78 and 3e23.
        let credential = |text: &[u8]| {
            let (kind, time) = (CredentialKind::Token, Timestamp::ZERO);
            CredentialRecord::new(Fingerprint::of_der(text), kind, time, time)
        };
        let alice: Name = "alice".parse().unwrap();
        let users = [UserRecord::new(alice.clone(), Vec::new(), vec![credential(b"abc"), credential(b"b")])];
        assert_eq!(find(&users, &alice, "BA7").unwrap(), &credential(b"abc"));
        let rejected = |name: &Name, text: &str| find(&users, name, text).unwrap_err().to_string();
        assert!(rejected(&alice, "ff").contains("no credential"));
        assert!(rejected(&alice, "").contains("several"));
        assert!(rejected(&"bob".parse().unwrap(), "ba").contains("no user bob"));
    }

    #[test]
    fn only_near_misses_of_known_groups_are_reported() {
        let known = ["admins", "viewers", "shop", "shops"];
        for (group, expected) in [
            ("admin", Some("admins")),
            ("Admins", Some("admins")),
            ("veiwers", Some("viewers")),
            ("shp", Some("shop")),
            ("shop", None),
            ("operators", None),
        ] {
            assert_eq!(intended_group(group, &known), expected, "{group}");
        }
    }
}

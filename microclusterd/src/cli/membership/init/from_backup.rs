//! `microctl init --restore`: fills a new cluster from a backup, and decides what it keeps of the old one.

use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::ValueEnum;
use microcluster_client::{
    Address, BackupDescription, BootstrapOptions, Client, ControlRequest, DaemonConfigUpdate, Name, RestoreOptions,
    RestoreReport, ServerTrust, TokenRequest,
};
use tokio::task::JoinSet;

use crate::cli::data::backup::LocalFile;
use crate::cli::data::restore::{described, send, show_restored_access, tell_rest};
use crate::cli::security::servers::note_closed;
use crate::cli::terminal::exit_code::Usage;
use crate::cli::terminal::output::{advise, note, whole_seconds};

/// How long a member of the old cluster may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The lifetime of the join tokens that `--keep members` prints, as for `tokens add`.
const TOKEN_LIFETIME: Duration = Duration::from_hours(3);

/// What a new cluster keeps of the one in a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Kept {
    Users,
    Members,
}

/// When the file is restored, relative to the hook `post_bootstrap`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Order {
    BeforeHook,
    AfterHook,
}

/// A file whose tables a new cluster begins with.
pub(super) struct Restored {
    pub file: LocalFile,
    pub options: RestoreOptions,
    pub keep: Vec<Kept>,
    /// The old cluster may still run.
    pub beside: bool,
    /// The first member of the new cluster.
    pub first: Name,
    /// The command line gives that member a failure domain, which overrides the backup's.
    pub has_domain: bool,
}

impl Restored {
    /// Checks that the file and the old cluster allow `--keep`. The daemon checks the file's content.
    pub(super) async fn check(&self) -> anyhow::Result<()> {
        let Some(backup) = described(&self.file.path).await? else {
            if self.keep.is_empty() {
                return Ok(());
            }
            bail!(Usage::new("only a cluster backup contains users and members; omit --keep"));
        };
        if !self.keep.is_empty() && !self.beside {
            self.check_old_cluster(&backup).await?;
        }
        Ok(())
    }

    /// Fails if the cluster of the backup still runs. Its users would not know which of the two they use.
    async fn check_old_cluster(&self, backup: &BackupDescription) -> anyhow::Result<()> {
        let mut calls = JoinSet::new();
        for (name, address) in backup.members.clone() {
            let client = Client::tls(address, None, &ServerTrust::Pinned(backup.cluster))?.timeout(RESPONSE_TIMEOUT);
            calls.spawn(
                async move { client.status().await.is_ok_and(|status| status.ready).then_some((name, address)) },
            );
        }
        let mut running: Vec<(Name, Address)> = calls.join_all().await.into_iter().flatten().collect();
        running.sort();
        match running.first() {
            Some((name, address)) if 2 * running.len() > backup.members.len() => bail!(
                "the source cluster of this backup is still running: {name} responds at {address}. To join it, run \
                 `microctl tokens add {first}` there. To bootstrap a second cluster with the same users, add --beside",
                first = self.first
            ),
            _ => Ok(()),
        }
    }

    /// Bootstraps the cluster with the tables of the file.
    pub(super) async fn bootstrap(
        &self,
        client: &Client,
        request: &ControlRequest,
        options: &BootstrapOptions,
    ) -> anyhow::Result<RestoreReport> {
        send(client, &self.file.path, &self.options, Some((request, options))).await
    }

    /// Describes the restore, and prints the commands that join the other members.
    pub(super) async fn finish(self, client: &Client, report: RestoreReport) -> anyhow::Result<()> {
        match &report.backup {
            Some(backup) => note(&format!("restored the tables as of {}", whole_seconds(backup.made_at))),
            None => note("restored the tables from the file"),
        }
        tell_rest(&report);
        show_restored_access(&report);
        if self.keep.contains(&Kept::Users) {
            note(
                "Warning: --keep users revives the credentials and permissions that were revoked after the backup; \
                 check `microctl users list` and `microctl users sql list`.",
            );
        }
        // Each member has these addresses in its own configuration, which no backup contains.
        if let Err(error) = async { note_closed(client, &client.server_reports().await?).await }.await {
            note(&format!("Cannot check the servers: {error}. Run `microctl servers list`."));
        }
        if let Some(domain) = report.failure_domains.get(&self.first).filter(|_| !self.has_domain) {
            let update = DaemonConfigUpdate { failure_domain: Some(*domain), ..DaemonConfigUpdate::default() };
            let failed = || format!("the cluster is restored, but this member lacks its failure domain {domain}");
            client.change_daemon_config(&update).await.with_context(failed)?;
        }
        let members = report.backup.map(|backup| backup.members).unwrap_or_default();
        let others = members.into_iter().filter(|(name, _)| *name != self.first);
        for (name, address) in others.filter(|_| self.keep.contains(&Kept::Members)) {
            let request = TokenRequest { name: name.clone(), expire_after: Some(TOKEN_LIFETIME) };
            let again = || format!("the cluster is restored, but {name} has no join token; run `microctl tokens add`");
            let token = client.add_token(&request).await.with_context(again)?;
            let domain = report.failure_domains.get(&name).map_or(String::new(), |n| format!(" --failure-domain {n}"));
            advise(&format!("microctl init {name} {address} --token {}{domain}\n", token.expose()))?;
        }
        Ok(())
    }
}

//! `microctl debug`: writes one archive with the state of all members, for a bug report.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use flate2::Compression;
use flate2::write::GzEncoder;
use microcluster::diagnosis::{self, Survey};
use microcluster_client::{Client, DaemonStatus, Error, MemberStatus, Timestamp};
use serde::Serialize;
use tempfile::NamedTempFile;
use tokio::task::JoinSet;

use super::status::verdict;
use crate::cli::command_line::output_file;
use crate::cli::connection::target_selection::Context;
use crate::cli::connection::unresponsive;
use crate::cli::parse_duration;
use crate::cli::terminal::exit_code::one_line;
use crate::cli::terminal::output::{note, print, tell};
use crate::cli::terminal::signals::Interruption;

/// How long a member may take for one file.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const PROFILE_SECONDS_MAX: u64 = 60;
/// The directory that the archive unpacks to.
const ROOT: &str = "microcluster-debug";

/// The `debug` command, which writes an archive for a bug report. An application can add it to its own CLI.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Archive to create [default: microcluster-debug-TIME.tar.gz]
    #[arg(value_parser = output_file::parser(|_| "'debug' has no subcommands"))]
    file: Option<PathBuf>,
    /// Also record a CPU profile of every member for this time: 1s to 60s
    #[arg(long, value_name = "DURATION", value_parser = profile_duration)]
    cpu_profile: Option<Duration>,
}

/// The files of the archive by path, and why others are missing.
#[derive(Default)]
struct Findings {
    files: BTreeMap<String, String>,
    errors: BTreeMap<String, String>,
}

impl Arguments {
    /// Writes the archive and prints its path.
    ///
    /// # Errors
    /// Fails if the contacted daemon does not respond, or if the file exists or cannot be written. Other members that
    /// do not respond are listed in the archive.
    pub async fn run(self, context: &Context) -> anyhow::Result<()> {
        self.boxed(context).await
    }

    fn boxed(self, context: &Context) -> crate::cli::Running<'_> {
        Box::pin(self.execute(context))
    }

    async fn execute(self, context: &Context) -> anyhow::Result<()> {
        let (client, now) = (context.client()?, Timestamp::now());
        let path = self.file.unwrap_or_else(|| format!("{ROOT}-{}.tar.gz", now.unix_seconds()).into());
        if path.symlink_metadata().is_ok() {
            bail!("{} already exists; choose another file name", path.display());
        }
        let cannot_write = || format!("cannot write {}", path.display());
        let mut interruption = Interruption::listen()?;
        let mut file = NamedTempFile::new_in(path.parent().unwrap_or(Path::new("."))).with_context(cannot_write)?;
        let collected = interruption.unless(unresponsive::noted(context, collect(&client, self.cpu_profile))).await;
        let findings = collected.context("interrupted; no archive was written")??;
        findings.pack(&mut file, now).with_context(cannot_write)?;
        file.persist_noclobber(&path).map_err(|error| error.error).with_context(cannot_write)?;
        for (part, error) in &findings.errors {
            note(&format!("Warning: {part} is missing: {error}"));
        }
        tell("The archive has no keys, tokens, SQL or rows. It does have names, addresses and error messages.");
        print(&format!("{}\n", path.display()))
    }
}

fn profile_duration(text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text).map_err(|error| error.to_string())?;
    let is_valid = (1..=PROFILE_SECONDS_MAX).contains(&duration.as_secs()) && duration.subsec_nanos() == 0;
    is_valid.then_some(duration).ok_or_else(|| format!("expected whole seconds from 1s to {PROFILE_SECONDS_MAX}s"))
}

async fn collect(client: &Client, profile: Option<Duration>) -> anyhow::Result<Findings> {
    let (quick, mut findings) = (client.timeout(REQUEST_TIMEOUT), Findings::default());
    findings.json("daemon.json", Ok(quick.status().await?));
    let report = match quick.daemon_status().await {
        Ok(report) => report,
        // A daemon that is starting, joining or being rebuilt knows no members.
        Err(error) => {
            findings.text("status.txt", Err(error));
            findings.merge("local", of_member(quick, profile).await);
            return Ok(findings);
        }
    };
    let mut survey = Survey::take(client, report).await;
    survey.report = without_sql(survey.report);
    for record in survey.probes.values_mut() {
        record.report = record.report.take().map(|report| Box::new(without_sql(*report)));
    }
    let problems = diagnosis::of(&survey, Timestamp::now());
    findings.text("status.txt", Ok(verdict(&survey, &problems)));
    findings.json("problems.json", Ok(problems.iter().map(ToString::to_string).collect::<Vec<_>>()));
    findings.json("members.json", Ok(&survey.members));
    findings.json("probes.json", Ok(&survey.probes));
    if let Some(duration) = profile {
        tell(&format!("Profiling for {} s …", duration.as_secs()));
    }
    let (contact, mut calls) = (&survey.report.name, JoinSet::new());
    for member in survey.members.iter().filter(|member| member.name != *contact) {
        let (folder, client) = (format!("members/{}", member.name), quick.on_member(member.name.clone()));
        if member.status == MemberStatus::Unreachable {
            findings.errors.insert(folder, format!("it is unreachable from {contact}; run this command there too"));
        } else {
            calls.spawn(async move { (folder, of_member(client, profile).await) });
        }
    }
    findings.merge(&format!("members/{contact}"), of_member(quick, profile).await);
    for (folder, member) in calls.join_all().await {
        findings.merge(&folder, member);
    }
    Ok(findings)
}

async fn of_member(client: Client, profile: Option<Duration>) -> Findings {
    let mut findings = Findings::default();
    findings.json("status.json", client.daemon_status().await.map(without_sql));
    findings.json("config.json", client.daemon_config().await);
    findings.text("metrics.txt", client.metrics().await);
    match client.debug_state().await {
        Ok(state) => {
            for part in ["raft", "settings", "cluster_settings", "events"] {
                findings.json(&format!("{part}.json"), Ok(&state[part]));
            }
        }
        Err(error) => findings.text("raft.json", Err(error)),
    }
    if let Some(duration) = profile {
        findings.text("cpu.folded", client.cpu_profile(duration).await);
    }
    findings
}

/// A statement may contain the application's data.
fn without_sql(mut report: DaemonStatus) -> DaemonStatus {
    report.slow_writes.iter_mut().for_each(|write| write.sql.clear());
    report
}

impl Findings {
    fn text(&mut self, path: &str, content: Result<String, Error>) {
        match content {
            Ok(text) => self.files.insert(path.to_owned(), text),
            Err(error) => self.errors.insert(path.to_owned(), one_line(&error.into())),
        };
    }

    fn json(&mut self, path: &str, content: Result<impl Serialize, Error>) {
        // All of these values were parsed from JSON.
        self.text(path, content.map(|value| serde_json::to_string_pretty(&value).unwrap_or_default() + "\n"));
    }

    fn merge(&mut self, folder: &str, other: Findings) {
        let below = |(path, text): (String, String)| (format!("{folder}/{path}"), text);
        self.files.extend(other.files.into_iter().map(below));
        self.errors.extend(other.errors.into_iter().map(below));
    }

    fn pack(&self, file: impl Write, now: Timestamp) -> std::io::Result<()> {
        let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        let missing: String = self.errors.iter().map(|(part, error)| format!("{part}: {error}\n")).collect();
        let files = self.files.iter().map(|(path, text)| (path.as_str(), text));
        for (path, text) in files.chain([("missing.txt", &missing)]) {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o600);
            header.set_mtime(now.unix_seconds().unsigned_abs());
            archive.append_data(&mut header, format!("{ROOT}/{path}"), text.as_bytes())?;
        }
        archive.into_inner()?.finish()?.flush()
    }
}

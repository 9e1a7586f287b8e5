//! `microctl cluster edit`: disaster recovery after permanent quorum loss.

use std::fmt::Write as _;
use std::fs::{self, OpenOptions};
use std::io::{self, BufRead, IsTerminal, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail};
use clap::Args;
use microcluster::db::LogEntries;
use microcluster::{App, PreparedRecovery, RaftMember, Recovery, yaml};
use microcluster_client::{Role, SkippedWrite, text};
use microcluster_db::internal::support::tasks::blocking;

use crate::cli::terminal::output::{advise, note, tell};

/// The help of the command.
pub const ABOUT: &str = "\
Recover from permanent quorum loss by editing the member list

Recovery loses the acknowledged writes that only the lost members had. If those members start again with their old \
state, they can form a second cluster.

Stop the daemons on all members first. Run this command on the member with the most recent log: the one where \
`cluster list --local` shows the highest term and, within that term, the highest index. Give the surviving members the \
role voter and the lost members the role spare. You can change roles and addresses, but not names or IDs, and every \
member must stay in the list. Then copy recovery_db.tar.gz into the state directory of each other surviving member, \
and start them all.

On a terminal the list opens in $VISUAL, $EDITOR or vi. Otherwise it is read from standard input, as YAML or JSON.";

const REVIVED_ACCESS: &str = "a recovery revives the credentials, permissions and members whose revocation this member \
                              has missed; afterwards, check `microctl users list` and `microctl users sql list`";

/// Maximum size of a member list.
const TEXT_BYTES_MAX: usize = 4 << 20;

/// The flags of the command.
#[derive(Debug, Args)]
pub struct Edit {
    /// Drop the writes in these log entries that this binary cannot apply; copy the value from the error. INDEX can be
    /// a range, FIRST-LAST. Can be repeated
    #[arg(long, value_name = "CLUSTER:TERM:INDEX")]
    skip_entry: Vec<LogEntries>,
}

/// Recovers the cluster on the member of a state directory.
pub async fn run(app: &App, Edit { skip_entry }: Edit) -> anyhow::Result<()> {
    tell("Copying the database and its log …");
    let prepared = app.prepare_recovery_skipping(skip_entry.clone()).await?;
    if !skip_entry.is_empty() && prepared.skipped_writes().is_empty() {
        note("--skip-entry drops nothing, because no write fails in those entries");
    }
    for warning in warnings(&prepared) {
        note(&format!("Warning: {warning}."));
    }
    let present = prepared.members().to_vec();
    let (prepared, members) = blocking("member list", move || {
        let members = if io::stdin().is_terminal() { edit(&prepared) } else { read(&prepared) };
        members.map(|members| (prepared, members))
    })
    .await
    .context("cannot read the member list")??;
    tell("Writing the backup and the recovery archive …");
    let recovery = prepared.commit(members.clone()).await?;
    for RaftMember { name, .. } in members.iter().filter(|member| !recovery.members.contains(member)) {
        note(&format!("Warning: {name} had not completed its join, and is not a member. Join it again."));
    }
    for name in &recovery.allowed_to_vote {
        note(&format!(
            "Warning: {name} was set never to vote, and may vote from now on. Once another member votes, `microctl \
             cluster role {name} --never-vote` sets that again."
        ));
    }
    for write in &recovery.skipped_writes {
        note(&format!("Warning: {write}."));
    }
    note(&format!("Warning: {REVIVED_ACCESS}."));
    advise(&report(&recovery, &present))
}

/// What the recovery may discard or change.
fn warnings(prepared: &PreparedRecovery) -> Vec<String> {
    let mut warnings = prepared.warnings();
    for SkippedWrite { count, first_index, statement, cause, .. } in prepared.skipped_writes() {
        let writes = if *count == 1 { "1 write".to_owned() } else { format!("{count} writes") };
        warnings.push(format!(
            "this recovery drops {writes} from log entry {first_index} on, which may have been acknowledged. This \
             binary fails ({cause}) in: {statement}. If it lacks an SQL function, use the application's own \
             command-line tool instead"
        ));
    }
    warnings
}

fn read(prepared: &PreparedRecovery) -> anyhow::Result<Vec<RaftMember>> {
    parse(prepared, &text::read_to_string(io::stdin(), TEXT_BYTES_MAX).context("cannot read standard input")?)
}

fn parse(prepared: &PreparedRecovery, text: &str) -> anyhow::Result<Vec<RaftMember>> {
    if text.trim().is_empty() {
        bail!(
            "the member list is empty; use the output of `microctl cluster list --local -f yaml` and change the roles"
        );
    }
    let members: Vec<RaftMember> = yaml::from_str(text).context("invalid member list")?;
    prepared.check(&members)?;
    Ok(members)
}

/// Opens the list in an editor until it is valid.
fn edit(prepared: &PreparedRecovery) -> anyhow::Result<Vec<RaftMember>> {
    let before = prepared.members();
    let file = Draft::write(&draft(prepared)?)?;
    loop {
        run_editor(&file.0)?;
        let text = text::read_file(&file.0).context("cannot read the edited list");
        match text.and_then(|text| parse(prepared, &text)) {
            Ok(members) if members == before => bail!("the list was not edited; nothing was changed"),
            Ok(members) => return Ok(members),
            Err(e) => note(&format!(
                "Error: {}\nPress Enter to edit the list again, or Ctrl-C to cancel.",
                crate::cli::terminal::exit_code::one_line(&e)
            )),
        }
        let mut line = String::new();
        if io::stdin().lock().read_line(&mut line).context("cannot read from the terminal")? == 0 {
            bail!("nothing was changed");
        }
    }
}

fn draft(prepared: &PreparedRecovery) -> anyhow::Result<String> {
    let log = prepared.log();
    let mut text = format!(
        "# The last log entry on this disk is in term {}, at index {}. Later entries on other members will be lost.\n",
        log.term, log.index
    );
    for warning in warnings(prepared).into_iter().chain([REVIVED_ACCESS.to_owned()]) {
        // A line break in a cause would end the comment.
        writeln!(text, "# WARNING: {}.", warning.replace(char::is_control, " "))?;
    }
    text += "#\n# Give the surviving members the role voter (or stand-by), and the lost members the role spare.\n\
             # You can also change addresses. Do not change names or IDs, and keep every member in the list.\n";
    Ok(text + &yaml::to_string(prepared.members())?)
}

fn run_editor(path: &Path) -> anyhow::Result<()> {
    let set = |name: &str| std::env::var(name).ok().filter(|value| !value.trim().is_empty());
    let editor = set("VISUAL").or_else(|| set("EDITOR")).unwrap_or_else(|| "vi".to_owned());
    // The variable may contain arguments, as for git.
    let status = Command::new("sh").arg("-c").arg(format!("{editor} \"$1\"")).arg(&editor).arg(path).status();
    let status = status.with_context(|| format!("cannot run the editor {editor}"))?;
    if !status.success() {
        bail!("the editor {editor} failed ({status}); nothing was changed");
    }
    Ok(())
}

/// The file with the list, removed on drop.
struct Draft(PathBuf);

impl Draft {
    fn write(text: &str) -> anyhow::Result<Draft> {
        let path = std::env::temp_dir().join(format!("microctl-members-{}.yaml", std::process::id()));
        let failed = format!("cannot write {}", path.display());
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        let mut file = file.with_context(|| failed.clone())?;
        // Only from here on, so that a failed creation does not remove the file of another process.
        let draft = Draft(path);
        file.write_all(text.as_bytes()).context(failed)?;
        Ok(draft)
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // A file that stays is harmless: `cluster list --local` shows the same members.
        let _ = fs::remove_file(&self.0);
    }
}

fn report(recovery: &Recovery, before: &[RaftMember]) -> String {
    let Recovery { name, members, backup, archive, .. } = recovery;
    let mut text = format!("Recovered the cluster on {name}.\n");
    for member in members {
        let Some(old) = before.iter().find(|old| old.id == member.id) else { continue };
        let mut changes = Vec::new();
        if old.role != member.role {
            changes.push(format!("{}, was {}", member.role, old.role));
        }
        if old.address != member.address {
            changes.push(format!("at {}, was at {}", member.address, old.address));
        }
        if !changes.is_empty() {
            text += &format!("  {}: {}\n", member.name, changes.join("; "));
        }
    }
    text += &format!("Backup of the previous database: {}\n", backup.display());
    text += &format!("Recovery archive for the other members: {}\n", archive.display());
    let listed = |members: &[&RaftMember]| {
        members.iter().map(|m| format!("{} ({})", m.name, m.address)).collect::<Vec<_>>().join(", ")
    };
    match recovery.others().as_slice() {
        [] => text += &format!("Next: start {name}.\n"),
        others => {
            text += &format!(
                "Next: copy the archive into the state directory of {}; then start {name} and those members.\n",
                listed(others)
            );
        }
    }
    let gone: Vec<&RaftMember> = members.iter().filter(|m| m.role == Role::Spare && m.name != *name).collect();
    if !gone.is_empty() {
        text += &format!(
            "Never start {} again without the archive. Once the cluster is running, remove the permanently lost \
             members: microctl cluster remove NAME --force\n",
            listed(&gone)
        );
    }
    text + "Backups to S3 stay paused until you run `microctl backup take-over`. Do not run it on a test copy.\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_draft_does_not_overwrite_a_file() {
        let own = Draft::write("own").unwrap();
        let path = own.0.clone();
        assert!(Draft::write("another").is_err());
        assert_eq!(fs::read_to_string(&path).unwrap(), "own");
        drop(own);
        assert!(!path.exists());
    }
}

//! `microctl cluster edit`: recovery from the loss of a quorum for good.

use std::fmt::Write as _;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail};
use microcluster::{App, PreparedRecovery, RaftMember, Recovery};
use microcluster_client::Role;
use tokio::task::spawn_blocking;

use super::super::output::{advise, note, tell};

/// The help of the command.
pub const ABOUT: &str = "\
Recover a cluster that has lost its quorum for good: name the remaining members in an editor or on stdin

Stop the daemons of all members first. Run the command on the member with the newest log: there `cluster list --local` \
shows the latest term and, within that term, the highest entry. Give the remaining members the role voter, and the \
lost members the role spare. You may change roles and addresses. Names and ids must stay, and the list must have all \
members. Then copy recovery_db.tar.gz into the state directories of the other remaining members, and start them all.

On a terminal the list opens in $VISUAL, $EDITOR or vi. Otherwise it is read from standard input, as YAML or JSON.";

/// Most bytes of a list of members.
const TEXT_BYTES_MAX: u64 = 4 << 20;

/// Recovers the cluster on the member of a state directory.
pub async fn run(app: &App) -> anyhow::Result<()> {
    tell("Copying the database, with all of its log …");
    let prepared = app.prepare_recovery().await?;
    for warning in prepared.warnings() {
        note(&format!("Warning: {warning}."));
    }
    let present = prepared.members().to_vec();
    let (prepared, members) = spawn_blocking(move || {
        let members = if io::stdin().is_terminal() { edit(&prepared) } else { read(&prepared) };
        members.map(|members| (prepared, members))
    })
    .await
    .context("cannot read the list of members")??;
    tell("Writing the backup and the archive …");
    let recovery = prepared.commit(members).await?;
    advise(&report(&recovery, &present))
}

fn read(prepared: &PreparedRecovery) -> anyhow::Result<Vec<RaftMember>> {
    parse(prepared, &text_of(io::stdin().lock()).context("cannot read standard input")?)
}

/// Reads a text, and refuses one that is too long for a list of members.
fn text_of(source: impl Read) -> io::Result<String> {
    let mut text = String::new();
    source.take(TEXT_BYTES_MAX + 1).read_to_string(&mut text)?;
    if text.len() as u64 > TEXT_BYTES_MAX {
        return Err(io::Error::other(format!("a list of members has at most {} MiB", TEXT_BYTES_MAX >> 20)));
    }
    Ok(text)
}

fn parse(prepared: &PreparedRecovery, text: &str) -> anyhow::Result<Vec<RaftMember>> {
    if text.trim().is_empty() {
        bail!("the list of members is empty; give that of `microctl cluster list --local -f yaml`, with other roles");
    }
    let members: Vec<RaftMember> = serde_norway::from_str(text).context("this is not a list of members")?;
    prepared.check(&members)?;
    Ok(members)
}

/// Opens the list in an editor until it is valid.
fn edit(prepared: &PreparedRecovery) -> anyhow::Result<Vec<RaftMember>> {
    let before = prepared.members();
    let file = Draft::write(&draft(prepared)?)?;
    loop {
        run_editor(&file.0)?;
        let text = File::open(&file.0).and_then(text_of).context("cannot read the edited list");
        match text.and_then(|text| parse(prepared, &text)) {
            Ok(members) if members == before => bail!("the list is the same as before; nothing was changed"),
            Ok(members) => return Ok(members),
            Err(e) => note(&format!(
                "Error: {}\nPress Enter to edit the list again, or Ctrl-C to change nothing.",
                super::super::failure::one_line(&e)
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
        "# The log on this disk ends in term {}, at entry {}. Later entries of other members are lost.\n",
        log.term, log.index
    );
    for warning in prepared.warnings() {
        writeln!(text, "# WARNING: {warning}.")?;
    }
    text += "#\n# Give the remaining members the role voter (or stand-by), and the lost members the role spare.\n\
             # You may change addresses too. Names and ids must stay, and the list must have all members.\n";
    Ok(text + &serde_norway::to_string(prepared.members())?)
}

fn run_editor(path: &Path) -> anyhow::Result<()> {
    let set = |name: &str| std::env::var(name).ok().filter(|value| !value.trim().is_empty());
    let editor = set("VISUAL").or_else(|| set("EDITOR")).unwrap_or_else(|| "vi".to_owned());
    // The variable may contain arguments, as for git.
    let status = Command::new("sh").arg("-c").arg(format!("{editor} \"$1\"")).arg(&editor).arg(path).status();
    let status = status.with_context(|| format!("cannot run the editor {editor}"))?;
    if !status.success() {
        bail!("the editor {editor} ended with {status}; nothing was changed");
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
        // A file that stays is harmless: `cluster list --local` shows the same list.
        let _ = fs::remove_file(&self.0);
    }
}

fn report(recovery: &Recovery, before: &[RaftMember]) -> String {
    let Recovery { name, members, backup, archive, .. } = recovery;
    let mut text = format!("The cluster is recovered on {name}.\n");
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
    text += &format!("The database as it was: {}\n", backup.display());
    text += &format!("The archive for the other members: {}\n", archive.display());
    let listed = |members: &[&RaftMember]| {
        members.iter().map(|m| format!("{} ({})", m.name, m.address)).collect::<Vec<_>>().join(", ")
    };
    match recovery.others().as_slice() {
        [] => text += &format!("Next: start {name}.\n"),
        others => {
            text += &format!(
                "Next: copy the archive into the state directory of {}; then start {name} and all of these.\n",
                listed(others)
            );
        }
    }
    let gone: Vec<&RaftMember> = members.iter().filter(|m| m.role == Role::Spare && m.name != *name).collect();
    if !gone.is_empty() {
        text += &format!(
            "Never start {} again without the archive. When the cluster runs, remove the members that are lost for good: \
             microctl cluster remove NAME --force\n",
            listed(&gone)
        );
    }
    text
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_text_that_is_too_long_is_refused_and_not_cut() {
        let text = |bytes| text_of(io::repeat(b' ').take(bytes));
        assert_eq!(text(TEXT_BYTES_MAX).unwrap().len() as u64, TEXT_BYTES_MAX);
        assert!(text(u64::MAX).unwrap_err().to_string().contains("at most 4 MiB"));
    }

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

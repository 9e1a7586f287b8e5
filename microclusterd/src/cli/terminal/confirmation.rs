//! Asks the user before a command replaces something.

use std::io::{self, IsTerminal};

use anyhow::{Context as _, ensure};
use microcluster_db::internal::support::tasks::blocking;

use super::output::activity::{self, Activity};
use super::output::prompt;

/// Whether a command asks before it replaces something: on a terminal, unless it has `--yes`.
pub(crate) fn is_asking(yes: bool) -> bool {
    !yes && io::stdin().is_terminal()
}

/// Like [`is_asking`], for a step that scripts take without `--yes`. One that has redirected standard error would wait
/// at a hidden prompt.
pub(crate) fn is_attended(yes: bool) -> bool {
    is_asking(yes) && io::stderr().is_terminal()
}

/// For a step that can lose data: asks on a terminal, and fails in a script that lacks `--yes`.
pub(crate) async fn require_consent(yes: bool, what: &str) -> anyhow::Result<()> {
    if is_asking(yes) {
        return confirm(what).await;
    }
    ensure!(yes, "nothing was changed. {what} To accept that, add --yes");
    Ok(())
}

/// Fails unless the user agrees. Signals are handled meanwhile.
pub(crate) async fn confirm(what: &str) -> anyhow::Result<()> {
    prompt(&format!("{what} Continue? [y/N] "));
    ensure!(blocking("confirmation", is_confirmed).await??, "nothing was changed");
    Ok(())
}

/// Reads the response to a question from standard input.
pub(crate) fn is_confirmed() -> anyhow::Result<bool> {
    let mut response = String::new();
    activity::record(Activity::Question);
    io::stdin().read_line(&mut response).context("cannot read the answer")?;
    activity::record(Activity::Text);
    Ok(matches!(response.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}

//! The interactive `microctl sql` prompt, with history and completion.

use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{env, fs};

use anyhow::{Context as _, bail};
use microcluster_client::sql::Splitter;
use microcluster_client::{Client, ClusterName};
use microcluster_db::internal::support::tasks::blocking;
use rustyline::error::ReadlineError;
use rustyline::history::DefaultHistory;
use rustyline::{CompletionType, Config, Editor};
use signal_hook::consts::{SIGHUP, SIGTERM};
use tokio::signal::unix::{SignalKind, signal};

use super::catalog::Lookup;
use super::completion::TableNames;
use super::prompt_commands::{mode, mode_name, script, split, switch};
use super::session::Session;
use super::{AWAITED, Form, unless_interrupted};
use crate::cli::connection::quorum_advice;
use crate::cli::terminal::exit_code::one_line;
use crate::cli::terminal::output::{ClosedPipe, note, print, tell};
use crate::cli::terminal::waiting;

/// Maximum number of statements in the history.
const HISTORY_LENGTH_MAX: usize = 1000;
/// How long the prompt waits for the name of the cluster.
const NAME_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs the prompt, and rolls back the transaction that it leaves open. `timeout` is that of `--timeout`.
pub(super) async fn run_prompt(client: &Client, form: Form, timeout: Option<Duration>) -> anyhow::Result<()> {
    let mut session = Session::new(client.clone(), form, timeout);
    let (mut hang_up, mut terminate) = (signal(SignalKind::hangup())?, signal(SignalKind::terminate())?);
    let ended = tokio::select! {
        outcome = read_and_run(client, &mut session) => Ok(outcome),
        _ = hang_up.recv() => Err(SIGHUP),
        _ = terminate.recv() => Err(SIGTERM),
    };
    if session.marker().is_some() {
        note("The transaction is rolled back, because it had no COMMIT.");
    }
    session.close().await;
    // The signal ends the process, because a thread may still be reading the terminal.
    ended.unwrap_or_else(|signal| Ok(signal_hook::low_level::emulate_default_handler(signal)?))
}

/// Reads statements and runs them until the end of the input. An error is printed, and the prompt continues.
async fn read_and_run(client: &Client, session: &mut Session) -> anyhow::Result<()> {
    let history = history_file();
    let config = Config::builder().max_history_size(HISTORY_LENGTH_MAX)?.completion_type(CompletionType::List).build();
    let mut editor = Editor::with_config(config).context("cannot use this terminal")?;
    editor.set_helper(Some(TableNames(client.clone())));
    if let Some(history) = &history {
        // The file is missing the first time.
        let _ = editor.load_history(history);
    }
    tell("End a statement with a semicolon. .help lists the commands, Ctrl-D exits.");
    // Without a response, the first statement shows the error.
    let name = client.timeout(NAME_TIMEOUT).daemon_status().await.ok().and_then(|report| report.cluster_name);
    let mut has_timer = false;
    loop {
        let mut label = name.as_ref().map_or("sql", ClusterName::as_str).to_owned();
        label.extend(session.marker());
        let (returned, entered) = blocking("prompt", move || {
            let entered = read_statement(&mut editor, &label);
            (editor, entered)
        })
        .await?;
        editor = returned;
        let Some(statement) = entered? else { break };
        if matches!(statement.as_str(), ".exit" | ".quit") {
            break;
        }
        let (started_at, daemon) = (Instant::now(), || Some(client.clone()));
        let running = waiting::announced(daemon, AWAITED, run(client, session, &statement, &mut has_timer));
        match unless_interrupted(async { quorum_advice::added(daemon, running.await).await }).await {
            Some(Err(error)) if error.is::<ClosedPipe>() => return Err(error),
            Some(Err(error)) => note(&format!("Error: {}", one_line(&error))),
            None if session.marker().is_some() => note("The transaction has failed. End it with ROLLBACK."),
            Some(Ok(())) | None => {}
        }
        if has_timer && (!statement.starts_with('.') || split(&statement).0 == ".read") {
            note(&format!("Time: {:.3} ms", started_at.elapsed().as_secs_f64() * 1e3));
        }
        session.close_if_lost().await;
    }
    if let Some(history) = &history {
        // The command does not fail because of its history.
        let _ = editor.save_history(history);
    }
    Ok(())
}

async fn run(client: &Client, session: &mut Session, input: &str, has_timer: &mut bool) -> anyhow::Result<()> {
    // A pasted text can have several lines.
    if input.contains('\n') || !input.starts_with('.') {
        return session.run(input).await;
    }
    if let Some(lookup) = Lookup::parse(input)? {
        return lookup.print(session.query(&lookup.query()).await?, session.form);
    }
    match split(input) {
        (".mode", "") => print(&format!("{}\n", mode_name(session.form.format)))?,
        (".mode", name) => session.form.format = mode(name)?,
        (command @ (".headers" | ".header"), value) => session.form.has_header = switch(command, value)?,
        (command @ ".timer", value) => *has_timer = switch(command, value)?,
        (".read", file) => session.run(&script(file).await?).await?,
        (".dump", "") if session.marker().is_some() => {
            bail!(".dump cannot show the changes of a transaction; first end it with COMMIT or ROLLBACK")
        }
        _ => super::run(client, input, session.form).await?,
    }
    Ok(())
}

/// Reads lines up to the end of a statement, or a dot command; `None` at the end of the input.
fn read_statement(editor: &mut Editor<TableNames, DefaultHistory>, name: &str) -> anyhow::Result<Option<String>> {
    let (first, further) = (format!("{name}> "), format!("{:>1$}> ", "...", name.len()));
    let mut typed = Typed::default();
    loop {
        match editor.readline(if typed.text.is_empty() { &first } else { &further }) {
            Ok(line) => {
                if let Some(whole) = typed.add(&line) {
                    editor.add_history_entry(&whole)?;
                    return Ok(Some(whole));
                }
            }
            // Ctrl-C drops what was typed.
            Err(ReadlineError::Interrupted) => typed = Typed::default(),
            Err(ReadlineError::Eof) => {
                if !typed.text.is_empty() {
                    note("Error: the last statement was not run: it has no semicolon");
                }
                return Ok(None);
            }
            Err(error) => return Err(error).context("cannot read from this terminal"),
        }
    }
}

/// What was typed since the last statement.
#[derive(Default)]
struct Typed {
    text: String,
    splitter: Splitter,
    /// Whether the text has a complete statement. Blank lines and comments alone are not run.
    has_statement: bool,
}

impl Typed {
    /// Adds a line. Returns the whole text if a statement or a dot command ends there.
    fn add(&mut self, line: &str) -> Option<String> {
        if self.text.is_empty() && matches!(line.trim().trim_end_matches(';'), "exit" | "quit" | "\\q") {
            return Some(".exit".to_owned());
        }
        if self.text.is_empty() && line.trim_start().starts_with('.') && !line.trim().contains('\n') {
            return Some(line.trim().trim_end_matches(';').to_owned());
        }
        self.text.push_str(line);
        self.text.push('\n');
        while self.splitter.read(&self.text.as_bytes()[self.splitter.position()..]).is_some() {
            self.has_statement = true;
        }
        if self.splitter.is_open() {
            return None;
        }
        let Typed { text, has_statement, .. } = std::mem::take(self);
        has_statement.then(|| text.trim().to_owned())
    }
}

/// The file with the history, in the XDG directory for a user's state.
fn history_file() -> Option<PathBuf> {
    let absolute = |path: PathBuf| path.is_absolute().then_some(path);
    let state = env::var_os("XDG_STATE_HOME").map(PathBuf::from).and_then(absolute).or_else(|| {
        let home = env::var_os("HOME").map(PathBuf::from).and_then(absolute)?;
        Some(home.join(".local/state"))
    })?;
    let dir = state.join("microctl");
    fs::create_dir_all(&dir).ok()?;
    Some(dir.join("sql_history"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_taken_up_to_the_end_of_a_statement() {
        for (lines, whole) in [
            (&["SELECT 1;"][..], "SELECT 1;"),
            (&[" SELECT 1; -- done "], "SELECT 1; -- done"),
            (&["SELECT", "1", "; SELECT 2", ";"], "SELECT\n1\n; SELECT 2\n;"),
            (&["-- a comment", "", ";", "SELECT ';", "';"], "SELECT ';\n';"),
            (&["SELECT 1; /* ;", "*/"], "SELECT 1; /* ;\n*/"),
            (
                &["CREATE TRIGGER t AFTER INSERT ON a BEGIN DELETE FROM b;", "END;"],
                "CREATE TRIGGER t AFTER INSERT ON a BEGIN DELETE FROM b;\nEND;",
            ),
            (&[" .schema "], ".schema"),
            (&["quit;"], ".exit"),
        ] {
            let mut typed = Typed::default();
            let found: Vec<_> = lines.iter().map(|line| typed.add(line)).collect();
            assert!(found[..lines.len() - 1].iter().all(Option::is_none), "{found:?}");
            assert_eq!(found[lines.len() - 1].as_deref(), Some(whole));
            assert!(typed.text.is_empty());
        }
    }
}

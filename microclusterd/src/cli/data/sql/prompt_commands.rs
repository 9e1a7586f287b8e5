//! The arguments of the dot commands that exist only at the prompt: `.mode`, `.headers`, `.timer` and `.read`.

use std::fs::File;
use std::io::{Cursor, Read};
use std::path::PathBuf;

use anyhow::{Context as _, anyhow, bail, ensure};
use microcluster_client::sql::ScriptReader;
use microcluster_client::sql::tokens::unquoted;
use microcluster_db::internal::support::tasks::blocking;

use super::classify::reject_invalid_in;
use super::hints::reject_binary;
use super::script_chunks::REQUEST_BYTES_MAX;
use crate::cli::terminal::output::Format;

/// The last two are the names of similar modes in `sqlite3`.
const MODES: [(&str, Format); 9] = [
    ("table", Format::Table),
    ("compact", Format::Compact),
    ("line", Format::Line),
    ("csv", Format::Csv),
    ("spreadsheet", Format::Spreadsheet),
    ("json", Format::Json),
    ("yaml", Format::Yaml),
    ("box", Format::Table),
    ("column", Format::Compact),
];

/// Splits a dot command into its name and its argument.
pub(super) fn split(input: &str) -> (&str, &str) {
    input.split_once(char::is_whitespace).map_or((input, ""), |(command, argument)| (command, argument.trim()))
}

/// What replaces a command outside the prompt.
pub(super) fn alternative(command: &str) -> Option<&'static str> {
    match command {
        ".mode" => Some("-f, as in `microctl sql -f csv QUERY`"),
        ".headers" | ".header" => Some("`microctl sql -f csv --header QUERY`"),
        ".timer" => Some("`time microctl sql QUERY`"),
        ".read" => Some("`microctl sql - < FILE`"),
        _ => None,
    }
}

pub(super) fn mode(name: &str) -> anyhow::Result<Format> {
    let mode = MODES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, format)| *format);
    mode.ok_or_else(|| anyhow!("unknown mode {name}; use one of {}", MODES.map(|(name, _)| name).join(", ")))
}

pub(super) fn mode_name(format: Format) -> &'static str {
    MODES.iter().find(|(_, known)| *known == format).map_or("", |(name, _)| name)
}

pub(super) fn switch(command: &str, value: &str) -> anyhow::Result<bool> {
    match value.to_ascii_lowercase().as_str() {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => bail!("usage: {command} on|off"),
    }
}

/// Reads the file that `.read` names, with the checks of a script on standard input.
pub(super) async fn script(argument: &str) -> anyhow::Result<String> {
    let name = if argument.starts_with(['"', '\'']) { unquoted(argument) } else { Some(argument.to_owned()) };
    let name = name.filter(|name| !name.is_empty()).context("usage: .read FILE")?;
    let path = match name.strip_prefix("~/").zip(std::env::var_os("HOME")) {
        Some((rest, home)) => PathBuf::from(home).join(rest),
        None => PathBuf::from(&name),
    };
    let read = move || {
        let (file, mut bytes) = (File::open(path)?, Vec::new());
        let start = Cursor::new(reject_binary(&file)?);
        ScriptReader::new(start.chain(file)).take(REQUEST_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
        ensure!(bytes.len() <= REQUEST_BYTES_MAX, "it is larger than 16 MiB; load it with `microctl sql - < FILE`");
        let text = String::from_utf8(bytes)?;
        ensure!(!text.trim().is_empty(), "it is empty");
        reject_invalid_in(&text)?;
        // The remaining NUL bytes are between statements. SQLite would stop reading there.
        Ok(text.replace('\0', " "))
    };
    blocking("SQL input", read).await?.with_context(|| format!("cannot run {name}"))
}

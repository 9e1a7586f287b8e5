//! Command output: results in several formats, progress messages and warnings.

mod rows;
mod table;

use std::io::{self, IsTerminal, Write};

use anyhow::Context as _;
use clap::{Args, ValueEnum};
use microcluster_client::Timestamp;
use serde::Serialize;

use super::program::named;

pub(super) use table::{Field, Listing, Look};

/// A time for people.
pub(super) fn whole_seconds(time: Timestamp) -> String {
    let text = time.to_string();
    text.split_once('.').map_or(text.clone(), |(seconds, _)| format!("{seconds}Z"))
}

/// An output format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// A table with borders that fits the terminal
    #[default]
    Table,
    /// A table without borders
    Compact,
    /// Comma-separated values, without a header
    Csv,
    /// The API's objects as JSON
    Json,
    /// The API's objects as YAML
    Yaml,
}

/// The `--format` option.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct Output {
    /// The selected output format.
    #[arg(short, long, value_enum, default_value_t, value_name = "FORMAT", hide_possible_values = true)]
    #[arg(help = "Output format: table, compact, csv (no header), json or yaml")]
    pub format: Format,
}

impl Output {
    /// Prints an application's rows in the same style as `microctl`. Each field of `T` becomes a column.
    ///
    /// ```no_run
    /// #[derive(serde::Serialize)]
    /// struct Host {
    ///     name: String,
    ///     zone: String,
    /// }
    ///
    /// fn list(output: microclusterd::cli::Output, hosts: &[Host]) -> anyhow::Result<()> {
    ///     output.print(hosts)
    /// }
    /// ```
    ///
    /// # Errors
    /// Fails if a row cannot be serialized, or if [`print()`] fails.
    pub fn print<T: Serialize>(self, rows: &[T]) -> anyhow::Result<()> {
        // Without rows, the columns of a table are unknown.
        if rows.is_empty() && !matches!(self.format, Format::Json | Format::Yaml) {
            return Ok(());
        }
        let listing = rows::listing(rows)?;
        print(&self.format.render(Look::of_stdout(), &rows, |_| listing)?)
    }
}

/// The reader closed standard output, as `| head` does. The command stops and exits successfully.
#[derive(Debug, thiserror::Error)]
#[error("standard output was closed")]
pub struct ClosedPipe;

/// Writes a string to standard output.
///
/// # Errors
/// Returns [`ClosedPipe`] if the reader has closed standard output, or another error if the write fails.
pub fn print(text: &str) -> anyhow::Result<()> {
    print_bytes(text.as_bytes())
}

/// Like [`print`], for a text that names commands.
pub(super) fn advise(text: &str) -> anyhow::Result<()> {
    print(&named(text))
}

/// Like [`print`], for a part of a text that may end within a character.
pub(super) fn print_bytes(bytes: &[u8]) -> anyhow::Result<()> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        Err(e) if e.kind() == io::ErrorKind::BrokenPipe => Err(ClosedPipe.into()),
        result => result.context("cannot write to standard output"),
    }
}

/// Writes a line of progress to standard error, if that is a terminal.
pub(super) fn tell(message: &str) {
    let mut stderr = io::stderr().lock();
    if stderr.is_terminal() {
        // A command does not fail because of its progress.
        let _ = writeln!(stderr, "{}", named(message));
    }
}

/// Writes a line beside the result, such as a warning, to standard error.
pub(super) fn note(message: &str) {
    // A command does not fail because of a note.
    let _ = writeln!(io::stderr().lock(), "{}", named(message));
}

impl Format {
    /// Writes `objects` for programs, or the listing made from them for people.
    pub(super) fn render<T: Serialize>(
        self,
        look: Look,
        objects: &T,
        listing: impl FnOnce(&T) -> Listing,
    ) -> anyhow::Result<String> {
        Ok(match self {
            Format::Table => listing(objects).table(look),
            Format::Compact => listing(objects).compact(look),
            Format::Csv => listing(objects).csv(),
            Format::Json => serde_json::to_string_pretty(objects)? + "\n",
            Format::Yaml => serde_norway::to_string(objects)?,
        })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[derive(Serialize)]
    struct Member {
        name: &'static str,
        votes: bool,
    }

    fn rendered(format: Format) -> String {
        let members = [Member { name: "c1", votes: true }, Member { name: "a,\"b\"", votes: false }];
        let listing = |members: &[Member; 2]| {
            let mut listing = Listing::new(["NAME", "VOTES"]);
            for member in members {
                listing.row([Field::new(member.name), Field::new(member.votes.to_string())]);
            }
            listing
        };
        format.render(Look::PLAIN, &members, listing).unwrap()
    }

    #[test]
    fn every_format_has_its_shape() {
        let table = "\
+-------+-------+
| NAME  | VOTES |
+===============+
| c1    | true  |
| a,\"b\" | false |
+-------+-------+
";
        assert_eq!(rendered(Format::Table), table);
        assert_eq!(rendered(Format::Compact), "NAME   VOTES\nc1     true\na,\"b\"  false\n");
        assert_eq!(rendered(Format::Csv), "c1,true\n\"a,\"\"b\"\"\",false\n");
        let json: serde_json::Value = serde_json::from_str(&rendered(Format::Json)).unwrap();
        assert_eq!(json[1]["name"], "a,\"b\"");
        assert_eq!(rendered(Format::Yaml), "- name: c1\n  votes: true\n- name: a,\"b\"\n  votes: false\n");
    }

    #[test]
    fn unknown_formats_are_refused() {
        assert!(Format::from_str("xml", true).is_err());
        assert_eq!(Format::from_str("yaml", true), Ok(Format::Yaml));
    }
}

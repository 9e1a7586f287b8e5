//! Command output: results in several formats, progress messages and warnings.

pub(crate) mod activity;
mod csv;
mod rows;
mod table;

use std::io::{self, IsTerminal, Write};

use anyhow::Context as _;
use microcluster_client::Timestamp;
use serde::Serialize;

use super::program_name::named;
use crate::escape;
use activity::Activity;

pub(crate) use self::csv::needs_quotes;
pub(crate) use rows::listing as listing_of_fields;
pub(crate) use table::{Field, Listing, Look};

/// A time for people.
pub(crate) fn whole_seconds(time: Timestamp) -> String {
    let text = time.to_string();
    text.split_once('.').map_or(text.clone(), |(seconds, _)| format!("{seconds}Z"))
}

/// Formats a time, or returns `never` for the zero time.
pub(crate) fn time_or_never(time: Timestamp) -> String {
    if time.is_zero() { "never".to_owned() } else { time.to_string() }
}

/// An output format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
#[non_exhaustive]
pub enum Format {
    /// A table with borders that fits the terminal
    #[default]
    Table,
    /// A table without borders
    Compact,
    /// Comma-separated values, without a header
    Csv,
    /// CSV that is safe to open in a spreadsheet: with a header, and with an apostrophe before each formula
    Spreadsheet,
    /// One field per line, for `.mode line`
    #[value(skip)]
    Line,
    /// The API's objects as JSON
    Json,
    /// The API's objects as YAML
    Yaml,
    /// Comma-separated values, with a header
    #[value(name = "csv,header")]
    CsvWithHeader,
}

/// The `--format` option.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub struct Output {
    /// The selected output format.
    #[arg(short, long, value_enum, default_value_t, value_name = "FORMAT", hide_possible_values = true)]
    #[arg(help = "Output format: table, compact, csv, \"csv,header\", spreadsheet, json or yaml")]
    pub format: Format,
}

/// The reader closed standard output, as `| head` does. The command stops and exits successfully.
#[derive(Debug, thiserror::Error)]
#[error("standard output was closed")]
pub struct ClosedPipe;

/// Writes a string to standard output: escaped for a terminal, and exact for a pipe or a file.
pub(crate) fn print(text: &str) -> anyhow::Result<()> {
    print_bytes(text.as_bytes())
}

/// Like [`print`], for a text that names commands.
pub(crate) fn advise(text: &str) -> anyhow::Result<()> {
    print(&named(text))
}

/// Like [`print`], for bytes. A terminal shows a replacement for an incomplete character.
pub(crate) fn print_bytes(bytes: &[u8]) -> anyhow::Result<()> {
    if io::stdout().is_terminal() {
        print_unescaped(escape::text(&String::from_utf8_lossy(bytes)).as_bytes())
    } else {
        print_unescaped(bytes)
    }
}

/// Only for output with escape sequences of its own, such as colours, whose data is already escaped.
pub(crate) fn print_unescaped(bytes: &[u8]) -> anyhow::Result<()> {
    let mut stdout = io::stdout().lock();
    let written = stdout.write_all(bytes).and_then(|()| stdout.flush());
    activity::record(Activity::Text);
    match written {
        Err(e) if e.kind() == io::ErrorKind::BrokenPipe => Err(ClosedPipe.into()),
        result => result.context("cannot write to standard output"),
    }
}

/// Writes a line of progress to standard error, if that is a terminal.
pub(crate) fn tell(message: &str) {
    if io::stderr().is_terminal() {
        note(message);
    }
}

/// Writes a line that is not part of the result, such as a warning, to standard error.
pub(crate) fn note(message: &str) {
    prompt(&format!("{message}\n"));
}

/// Like [`note`], without a line ending.
pub(crate) fn prompt(message: &str) {
    // A command does not fail because of a note.
    let _ = io::stderr().write_all(escape::text(&named(message)).as_bytes());
    activity::record(Activity::Text);
}

impl Format {
    pub(crate) fn is_csv(self) -> bool {
        matches!(self, Format::Csv | Format::CsvWithHeader | Format::Spreadsheet)
    }

    pub(crate) fn is_table(self) -> bool {
        matches!(self, Format::Table | Format::Compact)
    }

    /// Prints `objects` for programs, or the listing made from them for people.
    pub(crate) fn print<T: Serialize>(self, objects: &T, listing: impl FnOnce(&T) -> Listing) -> anyhow::Result<()> {
        self.render(Look::of_stdout(), objects, listing)?.print()
    }

    /// The output of [`Format::print`].
    pub(crate) fn render<T: Serialize>(
        self,
        look: Look,
        objects: &T,
        listing: impl FnOnce(&T) -> Listing,
    ) -> anyhow::Result<Rendered> {
        let mut formula = None;
        let text = match self {
            // Tables escape their cells before they add colours.
            Format::Table => return Ok(Rendered { text: listing(objects).table(look), formula }),
            Format::Compact => return Ok(Rendered { text: listing(objects).compact(look), formula }),
            Format::Line => return Ok(Rendered { text: listing(objects).lines(look), formula }),
            Format::Csv | Format::CsvWithHeader => {
                let mut listing = listing(objects);
                if self == Format::CsvWithHeader {
                    listing.insert_header_row();
                }
                formula = listing.formula().map(|text| text.chars().take(40).collect());
                listing.csv()
            }
            Format::Spreadsheet => listing(objects).spreadsheet(),
            Format::Json => serde_json::to_string_pretty(objects)? + "\n",
            Format::Yaml => microcluster::yaml::to_string(objects)?,
        };
        Ok(Rendered { text: if look.terminal { escape::text(&text).into_owned() } else { text }, formula })
    }
}

/// Output whose data is escaped as its destination requires.
#[derive(Debug, Default)]
pub(crate) struct Rendered {
    text: String,
    /// The start of the first CSV field that a spreadsheet would evaluate.
    formula: Option<String>,
}

impl Rendered {
    /// A message for people.
    pub fn message(text: &str) -> Rendered {
        Rendered { text: escape::text(text).into_owned(), formula: None }
    }

    pub fn append(&mut self, other: Rendered) {
        // A spreadsheet has one byte-order mark.
        let has_mark = self.text.starts_with('\u{feff}');
        self.text.push_str(other.text.strip_prefix('\u{feff}').filter(|_| has_mark).unwrap_or(&other.text));
        self.formula = self.formula.take().or(other.formula);
    }

    pub fn print(self) -> anyhow::Result<()> {
        self.print_part(&mut false)
    }

    /// Prints one of several parts, of which only the first with a formula has a warning.
    pub fn print_part(self, has_warned: &mut bool) -> anyhow::Result<()> {
        if let Some(formula) = self.formula.filter(|_| !std::mem::replace(has_warned, true)) {
            let advice = "`-f spreadsheet` writes a file that is safe to open";
            note(&format!("Warning: a spreadsheet would run {formula:?} as a formula; {advice}"));
        }
        print_unescaped(self.text.as_bytes())
    }

    #[cfg(test)]
    pub fn into_text(self) -> String {
        self.text
    }
}

pub(crate) fn show_warnings(warnings: &[String]) {
    warnings.iter().for_each(|warning| note(&format!("Warning: {}", escape::line(warning))));
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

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
        format.render(Look::PLAIN, &members, listing).unwrap().into_text()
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
        let with_header = rendered(Format::from_str("csv,header", false).unwrap());
        assert_eq!(with_header, format!("NAME,VOTES\n{}", rendered(Format::Csv)));
        assert_eq!(rendered(Format::Spreadsheet), "\u{feff}NAME,VOTES\r\nc1,true\r\n\"a,\"\"b\"\"\",false\r\n");
        let json: serde_json::Value = serde_json::from_str(&rendered(Format::Json)).unwrap();
        assert_eq!(json[1]["name"], "a,\"b\"");
        assert_eq!(rendered(Format::Yaml), "- name: c1\n  votes: true\n- name: a,\"b\"\n  votes: false\n");
    }

    #[test]
    fn no_format_lets_data_control_a_terminal() {
        let stored = "=\u{1b}[2J\u{9b}\u{202e}";
        let listing = |text: &&str| {
            let mut listing = Listing::new([*text]);
            listing.row([Field::new(*text)]);
            listing
        };
        for format in Format::value_variants() {
            let shown = format.render(Look::TERMINAL, &stored, listing).unwrap();
            assert!(shown.text.contains("[2J") && !shown.text.contains(['\u{1b}', '\u{9b}', '\u{202e}']), "{shown:?}");
            assert_eq!(shown.formula.is_some(), matches!(format, Format::Csv | Format::CsvWithHeader));
        }
        assert_eq!(Format::Csv.render(Look::PLAIN, &stored, listing).unwrap().text, format!("{stored}\n"));
    }

    #[test]
    fn unknown_formats_are_rejected() {
        assert!(Format::from_str("xml", true).is_err());
        assert_eq!(Format::from_str("yaml", true), Ok(Format::Yaml));
    }
}

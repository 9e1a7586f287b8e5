//! Renders rows as CSV, or as tables that fit the terminal.

use std::env;
use std::io::{self, IsTerminal};

use comfy_table::presets::{ASCII_FULL_CONDENSED, NOTHING};
use comfy_table::{Cell, Color, ColumnConstraint, ContentArrangement, Table};
use microcluster_client::MemberStatus;

use super::csv;
use crate::escape;

/// What standard output can show.
#[derive(Debug, Clone, Copy)]
pub(in crate::cli) struct Look {
    /// Whether tables must fit a terminal.
    pub(super) terminal: bool,
    colour: bool,
}

/// The narrowest terminal that tables are fitted to.
const WIDTH_MIN: u16 = 60;
const FINGERPRINT_SHOWN: usize = 12;

impl Look {
    /// A file or a pipe.
    #[cfg(test)]
    pub const PLAIN: Look = Look { terminal: false, colour: false };
    #[cfg(test)]
    pub const TERMINAL: Look = Look { terminal: true, colour: false };

    /// The look for standard output. Only a terminal without `NO_COLOR` gets colour.
    pub fn of_stdout() -> Self {
        let terminal = io::stdout().is_terminal();
        let unwanted = env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        Look { terminal, colour: terminal && !unwanted }
    }
}

/// Rows under a header.
pub(in crate::cli) struct Listing {
    header: Vec<String>,
    rows: Vec<Vec<Field>>,
    /// The columns that wrap on a narrow terminal; `None` for all.
    wrapped: Option<&'static [usize]>,
}

/// One field of a [`Listing`].
pub(in crate::cli) struct Field {
    text: String,
    colour: Option<Color>,
    /// How many characters a terminal shows.
    shown_max: Option<usize>,
    /// Whether CSV quotes it even if its syntax does not require that.
    is_quoted: bool,
}

impl Field {
    pub fn new(text: impl Into<String>) -> Self {
        Field { text: text.into(), colour: None, shown_max: None, is_quoted: false }
    }

    pub fn quoted(text: impl Into<String>) -> Self {
        Field { is_quoted: true, ..Field::new(text) }
    }

    /// A value without a problem.
    pub fn good(text: impl Into<String>) -> Self {
        Field { colour: Some(Color::Green), ..Field::new(text) }
    }

    /// A value that needs attention.
    pub fn bad(text: impl Into<String>) -> Self {
        Field { colour: Some(Color::Red), ..Field::new(text) }
    }

    /// A text in the colour of a member's status. An upgrade is no failure.
    pub fn status(status: MemberStatus, text: impl Into<String>) -> Self {
        match status {
            MemberStatus::Online => Field::good(text),
            _ if status.is_online() => Field { colour: Some(Color::Yellow), ..Field::new(text) },
            _ => Field::bad(text),
        }
    }

    /// A terminal shows the beginning, which tells fingerprints apart. Programs get the whole fingerprint.
    pub fn fingerprint(text: impl Into<String>) -> Self {
        Field { shown_max: Some(FINGERPRINT_SHOWN), ..Field::new(text) }
    }

    fn shown(&self, look: Look) -> &str {
        let shown_max = self.shown_max.filter(|_| look.terminal);
        shown_max.and_then(|count| self.text.get(..count)).unwrap_or(&self.text)
    }
}

impl Listing {
    pub fn new<T: Into<String>>(header: impl IntoIterator<Item = T>) -> Self {
        let header = header.into_iter().map(Into::into).collect();
        Listing { header, rows: Vec::new(), wrapped: None }
    }

    pub fn row(&mut self, fields: impl IntoIterator<Item = Field>) {
        self.rows.push(fields.into_iter().collect());
    }

    /// Adds rows of plain text.
    pub fn with_rows<const N: usize>(mut self, rows: impl IntoIterator<Item = [String; N]>) -> Self {
        self.rows.extend(rows.into_iter().map(|row| Vec::from(row.map(Field::new))));
        self
    }

    /// The same listing, but only these columns wrap on a narrow terminal.
    pub fn wrapping(mut self, columns: &'static [usize]) -> Self {
        self.wrapped = Some(columns);
        self
    }

    pub fn table(&self, look: Look) -> String {
        let mut table = self.arranged(look);
        table.load_style(ASCII_FULL_CONDENSED);
        table.to_string() + "\n"
    }

    pub fn compact(&self, look: Look) -> String {
        let mut table = self.arranged(look);
        table.load_style(NOTHING);
        for column in table.column_iter_mut() {
            column.set_padding((0, 2));
        }
        let lines = table.lines().map(|line| line.trim_end().to_owned() + "\n");
        lines.collect()
    }

    pub fn csv(&self) -> String {
        let line = |row: &Vec<Field>| {
            row.iter().map(|field| csv::field(&field.text, field.is_quoted)).collect::<Vec<_>>().join(",") + "\n"
        };
        self.rows.iter().map(line).collect()
    }

    /// The first field that a spreadsheet would evaluate.
    pub fn formula(&self) -> Option<&str> {
        self.rows.iter().flatten().map(|field| field.text.as_str()).find(|text| csv::is_formula(text))
    }

    /// Excel reads a file as UTF-8 only if it has a byte-order mark.
    pub fn spreadsheet(&self) -> String {
        let header: Vec<String> = self.header.iter().map(|name| csv::spreadsheet_field(name)).collect();
        let mut text = format!("\u{feff}{}\r\n", header.join(","));
        for row in &self.rows {
            let fields: Vec<String> = row.iter().map(|field| csv::spreadsheet_field(&field.text)).collect();
            text.extend([fields.join(",").as_str(), "\r\n"]);
        }
        text
    }

    fn arranged(&self, look: Look) -> Table {
        let mut table = Table::new();
        if !look.terminal {
            table.force_no_tty();
        }
        // A narrower terminal shows wrapped long lines better than a table with many short lines.
        let is_wide = look.terminal && table.width().is_some_and(|width| width >= WIDTH_MIN);
        let arrangement = if is_wide { ContentArrangement::Dynamic } else { ContentArrangement::Disabled };
        table.set_content_arrangement(arrangement);
        table.set_header(self.header.iter().map(|name| escape::cell(name)));
        for row in &self.rows {
            table.add_row(row.iter().map(|field| {
                let cell = Cell::new(escape::cell(field.shown(look)));
                match field.colour {
                    Some(colour) if look.colour => cell.fg(colour),
                    _ => cell,
                }
            }));
        }
        if let Some(wrapped) = self.wrapped {
            for column in table.column_iter_mut().filter(|column| !wrapped.contains(&column.index)) {
                column.set_constraint(ColumnConstraint::ContentWidth);
            }
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_terminal_gets_short_fingerprints() {
        let (mut listing, whole) = (Listing::new(["FINGERPRINT"]), "0123456789abcdef".repeat(4));
        listing.row([Field::fingerprint(&whole)]);
        assert_eq!(listing.compact(Look::TERMINAL), "FINGERPRINT\n0123456789ab\n");
        assert!(listing.table(Look::PLAIN).contains(&whole) && listing.csv().contains(&whole));
    }

    #[test]
    fn a_table_without_rows_is_its_header() {
        let listing = Listing::new(["NAME"]);
        assert_eq!(listing.csv(), "");
        assert_eq!(listing.compact(Look::PLAIN), "NAME\n");
        assert!(listing.table(Look::PLAIN).contains("| NAME |"));
    }
}

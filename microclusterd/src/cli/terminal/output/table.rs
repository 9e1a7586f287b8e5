//! Renders rows as CSV or as a table. A table that is wider than the terminal becomes one field per line.

use std::env;
use std::io::{self, IsTerminal};

use clap::builder::styling::AnsiColor;
use comfy_table::presets::{ASCII_FULL_CONDENSED, NOTHING};
use comfy_table::{Cell, Color, Table};
use microcluster_client::MemberStatus;

use super::csv;
use crate::escape;

/// What standard output can show.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Look {
    pub(super) terminal: bool,
    colour: bool,
    /// The columns of the terminal, or `usize::MAX`.
    width: usize,
}

const FINGERPRINT_SHOWN: usize = 12;

impl Look {
    /// A file or a pipe.
    #[cfg(test)]
    pub const PLAIN: Look = Look { terminal: false, colour: false, width: usize::MAX };
    #[cfg(test)]
    pub const TERMINAL: Look = Look { terminal: true, colour: false, width: 80 };

    /// The look for standard output. Only a terminal without `NO_COLOR` gets colour.
    pub fn of_stdout() -> Self {
        let terminal = io::stdout().is_terminal();
        let unwanted = env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        let width = terminal_size::terminal_size_of(io::stdout()).map_or(usize::MAX, |(width, _)| width.0.into());
        Look { terminal, colour: terminal && !unwanted, width }
    }
}

/// Rows under a header.
pub(crate) struct Listing {
    header: Vec<String>,
    rows: Vec<Vec<Field>>,
    /// Whether each row is the name and the value of a field.
    is_one_object: bool,
    /// Whether a spreadsheet starts with the header.
    has_header: bool,
}

/// One field of a [`Listing`].
pub(crate) struct Field {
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

    /// The field after its label. It gets no line break of ours, so it can be copied even if the terminal wraps it.
    fn line(&self, label: &str, look: Look) -> String {
        let (value, indent) = (escape::cell(self.shown(look)), width_of(label));
        let is_long_word = !value.contains(char::is_whitespace) && indent + 3 + width_of(&value) > look.width;
        let value = value.replace('\n', &format!("\n{} | ", " ".repeat(indent)));
        let colour = self.colour.filter(|_| look.colour).map(|colour| match colour {
            Color::Green => AnsiColor::BrightGreen,
            Color::Yellow => AnsiColor::BrightYellow,
            _ => AnsiColor::BrightRed,
        });
        let style = colour.map(AnsiColor::on_default).unwrap_or_default();
        format!("{label} |{}{style}{value}{style:#}\n", if is_long_word { '\n' } else { ' ' })
    }

    fn shown(&self, look: Look) -> &str {
        let shown_max = self.shown_max.filter(|_| look.terminal);
        shown_max.and_then(|count| self.text.get(..count)).unwrap_or(&self.text)
    }
}

/// How many columns of a terminal a text occupies.
fn width_of(text: &str) -> usize {
    Table::new().add_row([text]).column_max_content_widths().into_iter().map(usize::from).sum()
}

/// Pads names to the same width.
fn labels<'a>(names: impl Iterator<Item = &'a String>) -> Vec<String> {
    let names: Vec<_> = names.map(|name| escape::line(name)).collect();
    let width = names.iter().map(|name| width_of(name)).max().unwrap_or_default();
    names.iter().map(|name| format!("{name}{}", " ".repeat(width - width_of(name)))).collect()
}

impl Listing {
    pub fn new<T: Into<String>>(header: impl IntoIterator<Item = T>) -> Self {
        let header = header.into_iter().map(Into::into).collect();
        Listing { header, rows: Vec::new(), is_one_object: false, has_header: true }
    }

    /// A listing whose rows are the names and values of one object's fields.
    pub fn of_one_object(header: [&str; 2]) -> Self {
        Listing { is_one_object: true, ..Listing::new(header) }
    }

    pub fn row(&mut self, fields: impl IntoIterator<Item = Field>) {
        self.rows.push(fields.into_iter().collect());
    }

    /// For CSV, which has only the rows.
    pub fn insert_header_row(&mut self) {
        self.rows.insert(0, self.header.iter().map(Field::new).collect());
    }

    /// For a spreadsheet that continues an earlier one.
    pub fn omit_header(&mut self) {
        self.has_header = false;
    }

    /// Adds rows of plain text.
    pub fn with_rows<const N: usize>(mut self, rows: impl IntoIterator<Item = [String; N]>) -> Self {
        self.rows.extend(rows.into_iter().map(|row| Vec::from(row.map(Field::new))));
        self
    }

    pub fn table(&self, look: Look) -> String {
        let Some(mut table) = self.fitted(look, 3 * self.header.len() + 1) else { return self.lines(look) };
        table.load_style(ASCII_FULL_CONDENSED);
        table.to_string() + "\n"
    }

    pub fn compact(&self, look: Look) -> String {
        let Some(mut table) = self.fitted(look, 2 * self.header.len().saturating_sub(1)) else {
            return self.lines(look);
        };
        table.load_style(NOTHING);
        for column in table.column_iter_mut() {
            column.set_padding((0, 2));
        }
        let lines = table.lines().map(|line| line.trim_end().to_owned() + "\n");
        lines.collect()
    }

    /// One field per line.
    pub fn lines(&self, look: Look) -> String {
        if self.rows.is_empty() {
            return "(no rows)\n".to_owned();
        }
        if self.is_one_object {
            let labels = labels(self.rows.iter().map(|row| &row[0].text));
            return self.rows.iter().zip(labels).map(|(row, label)| row[1].line(&label, look)).collect();
        }
        let (labels, mut text) = (labels(self.header.iter()), String::new());
        for (index, row) in self.rows.iter().enumerate() {
            text += &format!("--- row {} ---\n", index + 1);
            text.extend(row.iter().zip(&labels).map(|(field, label)| field.line(label, look)));
        }
        text
    }

    pub fn csv(&self) -> String {
        let mut text = String::new();
        for row in &self.rows {
            for (index, field) in row.iter().enumerate() {
                if index > 0 {
                    text.push(',');
                }
                text.push_str(&csv::field(&field.text, field.is_quoted));
            }
            text.push('\n');
        }
        text
    }

    /// The first field that a spreadsheet would evaluate.
    pub fn formula(&self) -> Option<&str> {
        self.rows.iter().flatten().map(|field| field.text.as_str()).find(|text| csv::is_formula(text))
    }

    /// Excel reads a file as UTF-8 only if it has a byte-order mark.
    pub fn spreadsheet(&self) -> String {
        let header: Vec<String> = self.header.iter().map(|name| csv::spreadsheet_field(name)).collect();
        let mut text = if self.has_header { format!("\u{feff}{}\r\n", header.join(",")) } else { String::new() };
        for row in &self.rows {
            let fields: Vec<String> = row.iter().map(|field| csv::spreadsheet_field(&field.text)).collect();
            text.extend([fields.join(",").as_str(), "\r\n"]);
        }
        text
    }

    /// The table, if the terminal is wide enough for its values and for `borders` more columns.
    fn fitted(&self, look: Look, borders: usize) -> Option<Table> {
        let mut table = Table::new();
        if !look.terminal {
            table.force_no_tty();
        }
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
        let values: usize = table.column_max_content_widths().into_iter().map(usize::from).sum();
        (values + borders <= look.width).then_some(table)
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

    #[test]
    fn no_width_splits_a_value() {
        let row = ["100234", "at the door", "日本語", "someone@example.org"];
        let listing = Listing::new(["id", "note", "名前", "mail"]).with_rows([row.map(String::from)]);
        for render in [Listing::table, Listing::compact] {
            let whole = render(&listing, Look::PLAIN);
            for width in 20..70 {
                let text = render(&listing, Look { width, ..Look::TERMINAL });
                assert!(width_of(&text) <= width && row.iter().all(|value| text.contains(value)), "{width}:\n{text}");
                assert_eq!(text == whole, width_of(&whole) <= width, "{width}:\n{text}");
            }
        }
    }

    #[test]
    fn fields_on_their_own_lines_are_aligned_and_escaped() {
        let rows = [["id", "1"], ["名前", "a\n\u{1b}b"]].map(|row| row.map(String::from));
        let object = Listing::of_one_object(["FIELD", "VALUE"]).with_rows(rows);
        assert_eq!(object.lines(Look::TERMINAL), "id   | 1\n名前 | a\n     | \\u001bb\n");
        let listing = Listing::new(["a\u{1b}"]).with_rows([["1".to_owned()]]);
        assert_eq!(listing.lines(Look::TERMINAL), "--- row 1 ---\na\\u001b | 1\n");
    }
}

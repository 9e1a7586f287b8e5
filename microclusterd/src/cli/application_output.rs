//! Output for an application's own commands. Applications may match on [`Format`] exhaustively, so the formats that
//! were added after its release exist only in [`output::Format`].

use serde::Serialize;

use super::output;

output::formats!("Output format: table, compact, csv (no header), json or yaml", {});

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
    /// Fails if a row cannot be serialized, or as [`print()`] does.
    pub fn print<T: Serialize>(self, rows: &[T]) -> anyhow::Result<()> {
        let format = match self.format {
            Format::Json => output::Format::Json,
            Format::Yaml => output::Format::Yaml,
            // Without rows, the columns of a table are unknown.
            _ if rows.is_empty() => return Ok(()),
            Format::Table => output::Format::Table,
            Format::Compact => output::Format::Compact,
            Format::Csv => output::Format::Csv,
        };
        let listing = output::listing_of_fields(rows)?;
        let rendered = format.render(output::Look::of_stdout(), &rows, |_| listing)?;
        rendered.print_with_advice("import the columns as text instead of opening the file")
    }
}

/// Writes a string to standard output unchanged. Use [`print_escaped`] for text that users can influence.
///
/// # Errors
/// Returns [`ClosedPipe`](super::ClosedPipe) if the reader has closed standard output, or another error if the write
/// fails.
pub fn print(text: &str) -> anyhow::Result<()> {
    output::print_unescaped(text.as_bytes())
}

/// Writes a string to standard output. On a terminal, control characters other than tabs and line endings, and
/// bidirectional overrides, appear as escapes such as `\u001b`. A pipe or a file gets the exact string.
///
/// # Errors
/// As [`print()`].
pub fn print_escaped(text: &str) -> anyhow::Result<()> {
    output::print(text)
}

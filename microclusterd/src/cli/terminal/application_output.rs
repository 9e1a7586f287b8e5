//! Output for an application's own commands.

use serde::Serialize;

use super::output::{self, Format, Output};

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
        // Without rows, the columns of a table are unknown.
        if rows.is_empty() && !matches!(self.format, Format::Json | Format::Yaml) {
            return Ok(());
        }
        let listing = output::listing_of_fields(rows)?;
        self.format.print(&rows, |_| listing)
    }
}

/// Writes a string to standard output unchanged. Use [`print_escaped`] for text that users can influence.
///
/// # Errors
/// Returns [`ClosedPipe`](crate::cli::ClosedPipe) if the reader has closed standard output, or another error if the
/// write fails.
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

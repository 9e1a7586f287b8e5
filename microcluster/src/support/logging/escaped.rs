//! Keeps text from clients and from the database from controlling the terminal that shows the log.

use std::fmt;

use tracing::{Event, Subscriber};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use super::escape;

/// Escapes the output of a formatter: of whole events, or only of their fields if the rest of the line has colours.
pub struct Escaped<F>(pub F);

impl<'writer, F: for<'a> FormatFields<'a>> FormatFields<'writer> for Escaped<F> {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        // Enough for the span of a request.
        let mut text = String::with_capacity(256);
        self.0.format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape::text(&text))
    }
}

impl<S, N, F> FormatEvent<S, N> for Escaped<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let mut text = String::new();
        self.0.format_event(context, Writer::new(&mut text), event)?;
        writer.write_str(&escape::text(&text))
    }
}

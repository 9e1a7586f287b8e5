//! Prints a result while the member streams it. The output is the same as for a result in one piece.

use anyhow::{Context as _, bail};
use microcluster_client::{SqlResult, SqlResults, SqlRowStream};

use super::{Form, export, print_results};
use crate::cli::terminal::output::{self, Format, Look};

/// What precedes and follows the rows in indented JSON. No string can contain these, because they have line breaks.
const JSON_ROWS_START: &str = "\"rows\": [\n";
const JSON_ROWS_END: &str = "\n      ],\n";

/// Prints the rows as they arrive. Fails for a format that needs all of them first.
pub(super) async fn print(mut stream: Box<SqlRowStream>, form: Form) -> anyhow::Result<()> {
    if !form.format.is_csv() && form.format != Format::Json {
        bail!(
            "the result is over the limit of this format; add a LIMIT, or stream all rows with `-f csv` or `-f json`"
        );
    }
    let (look, mut is_continued, mut has_warned, mut ending) = (Look::of_stdout(), false, false, String::new());
    while let Some(rows) = stream.next().await {
        let part = SqlResult::select(stream.columns().to_vec(), rows.context("the result is incomplete")?);
        if form.format == Format::Json {
            let json = serde_json::to_string_pretty(&SqlResults::from(vec![part]))? + "\n";
            let (text, rest) = json_part(&json, is_continued).context("the result has no rows")?;
            output::print(&text)?;
            rest.clone_into(&mut ending);
        } else {
            let rendered = form.format.render(look, &part, |part| export::part_listing(part, form, is_continued))?;
            rendered.print_part(&mut has_warned)?;
        }
        is_continued = true;
    }
    if !is_continued {
        return print_results(&SqlResults::from(vec![SqlResult::select(stream.columns().to_vec(), Vec::new())]), form);
    }
    output::print(&ending)
}

/// Splits the JSON of some rows into what is printed for them, and the ending that follows the last of all rows.
fn json_part(json: &str, is_continued: bool) -> Option<(String, &str)> {
    let (text, ending) = json.split_at(json.rfind(JSON_ROWS_END)?);
    let text = if is_continued { format!(",\n{}", text.split_once(JSON_ROWS_START)?.1) } else { text.to_owned() };
    Some((text, ending))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_json_of_all_parts_is_that_of_the_whole_result() {
        let columns = vec![JSON_ROWS_START.to_owned(), JSON_ROWS_END.to_owned()];
        let rows = [1, 2, 3].map(|number| vec![json!(number), json!({"text": JSON_ROWS_END})]);
        let json = |rows: &[Vec<_>]| {
            let results = SqlResults::from(vec![SqlResult::select(columns.clone(), rows.to_vec())]);
            serde_json::to_string_pretty(&results).unwrap()
        };
        let (first, second) = (json(&rows[..2]), json(&rows[2..]));
        let ((start, _), (rest, ending)) = (json_part(&first, false).unwrap(), json_part(&second, true).unwrap());
        assert_eq!(start + &rest + ending, json(&rows));
    }
}

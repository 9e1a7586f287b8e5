//! `microctl sql -`: runs a script from standard input, as one transaction or, if it is large, in chunks.

use std::fs::File;
use std::io::{self, Cursor, Read, Seek, SeekFrom, Write};
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail};
use microcluster_client::sql::ScriptReader;
use microcluster_client::{Client, Error, SqlRequest, SqlResult, SqlResultType, SqlResults};
use microcluster_db::internal::support::tasks::blocking;
use serde_json::Value;

use super::catalog::Lookup;
use super::classify::reject_invalid_in;
use super::script_chunks::{Chunk, Chunker, REQUEST_BYTES_MAX};
use super::{Form, hints, print_results, run};
use crate::cli::terminal::output::{note, tell};
use crate::cli::terminal::progress::ProgressLine;

/// How long a chunk is retried while the cluster responds with 503, and the pause between two tries unless the daemon
/// names one.
const RETRIES_DURATION: Duration = Duration::from_mins(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Bytes that are read at a time.
const PART_BYTES: u64 = 1 << 20;
/// How many rows with a missing parent an error names.
const ORPHANS_SHOWN: usize = 3;

/// Runs the statements on standard input. Texts up to 16 MiB are one transaction unless `in_chunks` is set.
pub(super) async fn load(client: &Client, form: Form, in_chunks: bool, from_line: usize) -> anyhow::Result<()> {
    let mut stdin = File::from(io::stdin().as_fd().try_clone_to_owned().context("cannot read the input")?);
    let position = if stdin.metadata()?.is_file() { Some(stdin.stream_position()?) } else { None };
    let source = stdin.try_clone()?;
    let start = blocking("SQL input", || hints::reject_binary(source)).await??;
    let mut input = ScriptReader::new(Cursor::new(start).chain(stdin.try_clone()?));
    let mut text = Vec::new();
    let mut is_whole = false;
    while !is_whole && text.len() <= REQUEST_BYTES_MAX && (text.is_empty() || !in_chunks) {
        let (returned, part) = read(input).await?;
        input = returned;
        is_whole = part.is_empty();
        text.extend(part);
    }
    if text.len() > REQUEST_BYTES_MAX || in_chunks && !text.is_empty() {
        let file = position.map(|position| (stdin, position));
        let checked = blocking("SQL input", move || check(Cursor::new(text).chain(input), file, from_line));
        let file = checked.await?.map_err(|error| anyhow!("{error:#}; nothing was loaded"))?;
        let load = Load::begin(client.clone(), form, from_line, Some(file.try_clone()?)).await?;
        // The copy of a pipe is decoded already.
        let input: Box<dyn Read + Send> =
            if position.is_some() { Box::new(ScriptReader::new(file)) } else { Box::new(file) };
        return load.run(input).await;
    }
    let text = String::from_utf8(text)?;
    if text.trim() == ".dump" || !text.trim().contains('\n') && Lookup::parse(&text)?.is_some() {
        return run(client, &text, form).await;
    }
    reject_invalid_in(&text).map_err(|error| anyhow!("{error}; nothing was loaded"))?;
    if text.trim().is_empty() {
        note("The script is empty, so nothing was run.");
        return Ok(());
    }
    // The remaining NUL bytes are between statements. SQLite would stop reading there.
    run(client, &text.replace('\0', " "), form).await
}

/// Reads the whole script before its first chunk runs, so that a truncated one changes nothing. Returns the script's
/// `file` at its start position, or a temporary copy if there is no file.
fn check(mut script: impl Read, file: Option<(File, u64)>, from_line: usize) -> anyhow::Result<File> {
    const NO_COPY: &str =
        "cannot copy standard input to a temporary file; set TMPDIR, or redirect the input from a file";
    let is_copy = file.is_none();
    let (mut file, start) = file.map_or_else(|| tempfile::tempfile().map(|copy| (copy, 0)), Ok).context(NO_COPY)?;
    let (mut chunker, mut part) = (Chunker::new(from_line), Vec::new());
    while script.by_ref().take(PART_BYTES).read_to_end(&mut part)? > 0 {
        if is_copy {
            file.write_all(&part).context(NO_COPY)?;
        }
        chunker.push(&part);
        while chunker.next()?.is_some() {}
        part.clear();
    }
    chunker.end();
    while chunker.next()?.is_some() {}
    file.seek(SeekFrom::Start(start))?;
    Ok(file)
}

/// The load of a text in chunks.
pub(super) struct Load {
    client: Client,
    form: Form,
    chunker: Chunker,
    from_line: usize,
    /// The first line that is not loaded.
    next_line: usize,
    progress: ProgressLine,
    /// A handle that shares its position with the input, if that is a regular file.
    file: Option<File>,
    bytes_read: u64,
    rows_affected: u64,
    /// The daemon has rejected a statement, so its chunk has changed nothing.
    is_rejected: bool,
}

impl Load {
    pub async fn begin(client: Client, form: Form, from_line: usize, file: Option<File>) -> anyhow::Result<Load> {
        // Fails immediately if the cluster is unavailable, whereas a chunk is retried for minutes.
        client.sql_piece("SELECT 1").await?;
        tell("Loading in chunks of about 1 MiB, one transaction each.");
        let size =
            file.as_ref().and_then(|file| file.metadata().ok()).filter(|file| file.is_file()).map(|file| file.len());
        Ok(Load {
            client,
            form,
            chunker: Chunker::new(from_line),
            from_line,
            next_line: from_line,
            progress: ProgressLine::new("loaded", size),
            file: file.filter(|_| size.is_some()),
            bytes_read: 0,
            rows_affected: 0,
            is_rejected: false,
        })
    }

    /// Runs a whole text, which must be valid UTF-8.
    pub async fn run<R: Read + Send + 'static>(mut self, input: R) -> anyhow::Result<()> {
        let ran = self.run_text(input).await;
        self.finish(ran).await
    }

    /// Like [`Load::run`], for statements with many rows. If one fails, the load continues with the same rows and lines
    /// as `single` statements, so that the error names the line of its row.
    pub async fn run_grouped<R: Read + Send + 'static>(
        mut self,
        grouped: R,
        single: impl FnOnce() -> anyhow::Result<R>,
    ) -> anyhow::Result<()> {
        let mut ran = self.run_text(grouped).await;
        if self.is_rejected
            && let Ok(single) = single()
        {
            self.chunker = Chunker::new(self.next_line);
            ran = self.run_text(single).await;
        }
        self.finish(ran).await
    }

    async fn run_text<R: Read + Send + 'static>(&mut self, input: R) -> anyhow::Result<()> {
        let (mut input, mut part) = read(input).await?;
        loop {
            self.bytes_read += part.len() as u64;
            if part.is_empty() {
                self.chunker.end();
                break self.run_chunks().await;
            }
            self.chunker.push(&part);
            if let Err(error) = self.run_chunks().await {
                break Err(error);
            }
            (input, part) = match read(input).await {
                Ok(read) => read,
                Err(error) => break Err(anyhow!("{error:#}; {}", self.next_step())),
            };
        }
    }

    async fn finish(mut self, ran: anyhow::Result<()>) -> anyhow::Result<()> {
        self.progress.clear();
        ran?;
        let all = SqlResults::from(vec![SqlResult::exec(self.rows_affected)]);
        print_results(&all, self.form)?;
        if self.chunker.foreign_keys_were_off() { check_foreign_keys(&self.client).await } else { Ok(()) }
    }

    /// Runs all chunks that are complete.
    async fn run_chunks(&mut self) -> anyhow::Result<()> {
        while let Some(chunk) = self.chunker.next().map_err(|error| anyhow!("{error}; {}", self.next_step()))? {
            // The daemon names every line but the first.
            let sent = send(&self.client, &format!("\n{}", chunk.text)).await;
            self.is_rejected =
                sent.as_ref().is_err_and(|error| !error.outcome_unknown() && place(&error.to_string()).is_some());
            let results = sent.map_err(|error| self.failed(&error, &chunk))?;
            self.rows_affected += results.results.iter().flatten().map(|result| result.rows_affected).sum::<u64>();
            self.next_line = self.next_line.max(chunk.last_line() + 1);
            let rows = results.into_iter().filter(|result| result.kind == SqlResultType::Select).collect::<Vec<_>>();
            if !rows.is_empty() {
                self.progress.clear();
                let printed = print_results(&SqlResults::from(rows), self.form);
                // A closed pipe is an error too, because the rest of the text is not loaded.
                printed.map_err(|error| anyhow!("{error:#}; {}", self.next_step()))?;
            }
            let position = self.file.as_mut().and_then(|file| file.stream_position().ok());
            self.progress
                .show_with(position.unwrap_or(self.bytes_read), || format!(", up to line {}", self.next_line - 1));
        }
        Ok(())
    }

    /// Names the line that has failed, the lines that are loaded, and the next step.
    fn failed(&self, error: &Error, chunk: &Chunk) -> anyhow::Error {
        let (first, last) = (chunk.first_line(), chunk.last_line());
        if error.outcome_unknown() && last < self.next_line {
            return anyhow!(
                "{error}: all rows were loaded, but the virtual tables may not have been; if they are missing, load \
                 the script again with --from-line {}",
                self.next_line
            );
        }
        if error.outcome_unknown() {
            return anyhow!(
                "{error}: the lines before line {first} are loaded, and lines {first} to {last} may be; check whether \
                 their rows exist, then continue with --from-line {first} or --from-line {}",
                last + 1
            );
        }
        let message = error.to_string();
        let (place, message) = match place(&message) {
            Some((line, message)) => (format!("line {}", chunk.line(line.saturating_sub(1))), message),
            None if first == last => (format!("line {first}"), message.as_str()),
            None => (format!("lines {first} to {last}"), message.as_str()),
        };
        anyhow!("{place}: {message}; {}", self.next_step())
    }

    fn next_step(&self) -> String {
        let next = self.next_line;
        if next <= self.from_line {
            return "nothing was loaded".to_owned();
        }
        format!("the lines before line {next} are loaded; fix the input and resume with --from-line {next}")
    }
}

/// Sends statements. Retries while the cluster responds with 503, because rejected statements have changed nothing.
async fn send(client: &Client, text: &str) -> Result<SqlResults, Error> {
    let begun = Instant::now();
    loop {
        match client.sql_piece(text).await {
            Err(error) if error.code() == Some(503) && begun.elapsed() < RETRIES_DURATION => {
                tokio::time::sleep(error.retry_after().unwrap_or(RETRY_INTERVAL)).await;
            }
            result => return result,
        }
    }
}

/// The line that the daemon names in `statement 3, line 4: message`, and the message.
pub(super) fn place(message: &str) -> Option<(usize, &str)> {
    let (statement, rest) = message.strip_prefix("statement ")?.split_once(", line ")?;
    statement.parse::<usize>().ok()?;
    let (line, message) = rest.split_once(": ")?;
    Some((line.parse().ok()?, message))
}

/// Fails if rows refer to missing rows, after a text that has switched foreign keys off.
async fn check_foreign_keys(client: &Client) -> anyhow::Result<()> {
    let sql = "SELECT \"table\", rowid, parent FROM pragma_foreign_key_check LIMIT 4";
    let response = client.sql(&SqlRequest::new(sql)).await;
    let response = response
        .context("the script was loaded, but its foreign keys could not be checked; run PRAGMA foreign_key_check")?;
    let rows: Vec<_> = response.untagged().into_iter().flat_map(|result| result.rows.unwrap_or_default()).collect();
    if rows.is_empty() {
        return Ok(());
    }
    let name = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let orphans = rows.iter().take(ORPHANS_SHOWN).map(|row| match row.as_slice() {
        [table, row, parent] => format!("row {} of {} (to {})", name(row), name(table), name(parent)),
        _ => String::new(),
    });
    let orphans = orphans.collect::<Vec<_>>().join(", ");
    let more = if rows.len() > ORPHANS_SHOWN { " and others" } else { "" };
    bail!("the script was loaded, but it violates foreign keys: {orphans}{more}; PRAGMA foreign_key_check lists them")
}

/// Reads the next part of the text on a thread that may block. It is empty at the end.
async fn read<R: Read + Send + 'static>(mut input: R) -> anyhow::Result<(R, Vec<u8>)> {
    let read = move || {
        let mut part = Vec::new();
        input.by_ref().take(PART_BYTES).read_to_end(&mut part).map(|_| (input, part))
    };
    blocking("SQL input", read).await?.map_err(|error| match error.kind() {
        // The message names the line.
        io::ErrorKind::InvalidData => error.into(),
        _ => anyhow::Error::new(error).context("cannot read the input"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_line_in_an_error_of_the_daemon() {
        assert_eq!(place("statement 3, line 4: near \"x\": no"), Some((4, "near \"x\": no")));
        assert_eq!(place("near \"x\": syntax error, line 2: a"), None);
    }
}

//! Prints the response of `microctl query`: the result within an envelope, or any other body as it arrives.

use std::future::poll_fn;
use std::io::{self, IsTerminal};
use std::pin::Pin;

use anyhow::{Context as _, ensure};
use microcluster::axum::body::{Body, HttpBody};
use microcluster::axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE, LOCATION};
use microcluster::axum::http::response::Parts;
use microcluster_client::internal::key_headers::{EXECUTED_BY, REPLAYED};
use microcluster_client::{Envelope, Error, Outcome, RawResponse};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::cli::terminal::exit_code::advice;
use crate::cli::terminal::output::{note, print, print_bytes, show_warnings};

/// The limit for a response that is parsed.
const DOCUMENT_BYTES_MAX: usize = 512 << 20;
/// How the envelope of a result starts.
const ENVELOPE_START: &[u8] = br#"{"type":"sync","status":"#;

pub(super) struct Printer {
    pub has_head: bool,
    pub is_raw: bool,
    /// Whether an empty object is a result. After a write, it only means success.
    pub is_read: bool,
}

/// The optional part of an envelope.
#[derive(Deserialize)]
struct Warnings {
    warnings: Vec<String>,
}

impl Printer {
    /// Fails unless the response is complete and successful.
    pub async fn print(&self, response: RawResponse) -> anyhow::Result<()> {
        let (head, body) = response.into_parts();
        let mut body = Download { body: Body::new(body), received: Vec::new() };
        if self.has_head {
            print(&head_text(&head))?;
        }
        if !head.status.is_success() {
            return Err(self.failure(&head, body).await?.into());
        }
        outcome(&head).iter().for_each(|outcome| note(outcome));
        if self.is_raw || !body.is_json_document(&head).await? {
            return body.print().await;
        }
        body.receive_all().await?;
        if !self.is_read
            && body.received.starts_with(ENVELOPE_START)
            && let Ok(Warnings { warnings }) = serde_json::from_slice(&body.received)
        {
            show_warnings(&warnings);
        }
        let json = match serde_json::from_slice::<Envelope<&RawValue>>(&body.received) {
            Ok(envelope) => envelope.metadata.map_or("null", RawValue::get),
            Err(_) => match serde_json::from_slice::<&RawValue>(&body.received) {
                Ok(json) if io::stdout().is_terminal() => json.get(),
                _ => return body.print().await,
            },
        };
        if self.is_read || !matches!(json, "{}" | "null") { print(&indented(json)) } else { Ok(()) }
    }

    /// Also prints the body, unless the error has its message.
    async fn failure(&self, head: &Parts, mut body: Download) -> anyhow::Result<Error> {
        body.receive_all().await?;
        let envelope = serde_json::from_slice::<Envelope<&RawValue>>(&body.received);
        let message = envelope.ok().map(|envelope| envelope.error.into_owned()).filter(|error| !error.is_empty());
        let outcome = outcome(head);
        if self.is_raw || message.is_none() {
            // A closed pipe must not turn the failure into a success.
            body.print().await.ok();
        }
        let code = head.status.as_u16();
        let message = match (message, head.headers.get(LOCATION).and_then(|location| location.to_str().ok())) {
            (Some(message), _) => {
                let error = Error::status(code, message);
                format!("{error} (HTTP {code}){}", advice(&error))
            }
            (None, Some(location)) => format!("the route redirects to {location} (HTTP {code})"),
            (None, None) => format!("the daemon responded with {}", head.status),
        };
        let message = outcome.iter().fold(message, |message, outcome| format!("{message}. {outcome}"));
        Ok(Error::status(code, message))
    }
}

/// Explains the outcome of a request with a key. `None` for the handler's own response to this attempt.
fn outcome(head: &Parts) -> Option<String> {
    let meaning = match Outcome::of(head.status, &head.headers)? {
        Outcome::Finished if !head.headers.contains_key(REPLAYED) => return None,
        Outcome::Finished => "This is the response to an earlier request with the same key",
        Outcome::FinishedWithoutBody => "The request has finished",
        Outcome::Interrupted => "The request was interrupted",
        Outcome::Undone => "The request's write is undone",
        Outcome::PossiblyUndone => "The request's write is possibly undone",
        _ => "The request may have taken effect",
    };
    let member = head.headers.get(EXECUTED_BY).and_then(|name| name.to_str().ok());
    let place = member.map(|member| format!("; it ran on {member}")).unwrap_or_default();
    Some(format!("{meaning}{place}. This outcome is final, so the same key does not run it again."))
}

/// A body, and the part of it that has arrived but is not printed yet.
struct Download {
    body: Body,
    received: Vec<u8>,
}

impl Download {
    /// A JSON response of unknown length can be an endless stream, unless it is an envelope.
    async fn is_json_document(&mut self, head: &Parts) -> anyhow::Result<bool> {
        if !head.headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/json")) {
            return Ok(false);
        }
        while ENVELOPE_START.starts_with(&self.received) && self.receive().await? {}
        Ok(head.headers.contains_key(CONTENT_LENGTH) || self.received.starts_with(ENVELOPE_START))
    }

    /// Receives the next chunk. Returns false at the end of the body.
    async fn receive(&mut self) -> anyhow::Result<bool> {
        let Some(frame) = poll_fn(|context| Pin::new(&mut self.body).poll_frame(context)).await else {
            self.body = Body::empty();
            return Ok(false);
        };
        let frame = frame.map_err(|error| anyhow::Error::from_boxed(error.into_inner()));
        self.received.extend_from_slice(&frame.context("the response is incomplete")?.into_data().unwrap_or_default());
        Ok(true)
    }

    async fn receive_all(&mut self) -> anyhow::Result<()> {
        while self.receive().await? {
            ensure!(self.received.len() <= DOCUMENT_BYTES_MAX, "the response is larger than 512 MiB; use --raw");
        }
        Ok(())
    }

    /// Prints each chunk as it arrives. A pipe or a file gets the exact bytes.
    async fn print(mut self) -> anyhow::Result<()> {
        let (is_terminal, mut is_line_open) = (io::stdout().is_terminal(), false);
        loop {
            ensure!(
                !(is_terminal && self.received.contains(&0)),
                "the request succeeded, but its response is binary; redirect it to a file"
            );
            let length = if is_terminal { complete_length(&self.received) } else { self.received.len() };
            is_line_open = self.received.last().map_or(is_line_open, |last| *last != b'\n');
            print_bytes(self.received.drain(..length).as_slice())?;
            if !self.receive().await? {
                self.received.extend((is_terminal && is_line_open).then_some(b'\n'));
                return print_bytes(&self.received);
            }
        }
    }
}

/// The length of a text without an unfinished character or line ending, which cannot be escaped yet.
fn complete_length(text: &[u8]) -> usize {
    let unfinished = text.utf8_chunks().last().map_or(0, |chunk| chunk.invalid().len());
    text.len() - unfinished - usize::from(text.ends_with(b"\r"))
}

fn head_text(head: &Parts) -> String {
    let headers =
        head.headers.iter().map(|(name, value)| format!("{name}: {}\n", String::from_utf8_lossy(value.as_bytes())));
    format!("{:?} {}\n{}\n", head.version, head.status, headers.collect::<String>())
}

/// Indents valid JSON. A `serde_json::Value` would reorder its fields and round its large numbers.
fn indented(json: &str) -> String {
    let (mut text, mut depth, mut is_in_string) = (String::new(), 0, false);
    let mut characters = json.chars();
    while let Some(character) = characters.next() {
        if is_in_string {
            text.push(character);
            text.extend(if character == '\\' { characters.next() } else { None });
            is_in_string = character != '"';
        } else if !character.is_whitespace() {
            let (has_opened, closes) = (text.ends_with(['{', '[']), matches!(character, '}' | ']'));
            depth = depth + usize::from(has_opened) - usize::from(closes);
            if has_opened != closes || text.ends_with(',') {
                text.push('\n');
                text.extend(std::iter::repeat_n("  ", depth));
            }
            text.push(character);
            text.extend((character == ':').then_some(' '));
            is_in_string = character == '"';
        }
    }
    text + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indenting_changes_only_the_layout() {
        let value = serde_json::json!({"a": [1, {}, [], [{"b": null}]], "c": "x\\\", {[: \\"});
        assert_eq!(indented(&value.to_string()), format!("{value:#}\n"));
        assert_eq!(indented(r#"{ "z":1e999,"a":[ ] }"#), "{\n  \"z\": 1e999,\n  \"a\": []\n}\n");
    }

    #[test]
    fn a_terminal_gets_whole_characters() {
        assert_eq!([&b"a\xc3"[..], b"a\xc3\xa9", b"a\r", b"\xffa", b""].map(complete_length), [1, 3, 1, 2, 0]);
    }
}

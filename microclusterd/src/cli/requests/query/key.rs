//! Gives a request to a tracked route an idempotency key, and tells the user how to learn a lost outcome.

use anyhow::{Context as _, bail};
use microcluster::axum::http::{HeaderValue, Method};
use microcluster_client::internal::key_headers::{KEY, REQUIRE_KEY, random_key};
use microcluster_client::{Client, Error, Outcome, RawResponse, path_segment};

use super::response::Printer;
use crate::cli::terminal::output::note;
use crate::cli::terminal::program_name::named;
use crate::cli::terminal::signals::Interruption;

pub(super) struct QueryKey {
    key: String,
    /// Whether the command line has it.
    is_given: bool,
}

impl QueryKey {
    /// `None` unless the daemon says that the route honours keys.
    pub async fn for_route(
        daemon: &Client,
        method: &Method,
        path: &str,
        given: Option<&HeaderValue>,
    ) -> anyhow::Result<Option<QueryKey>> {
        if method.is_safe() || path.starts_with("/core/") {
            return Ok(None);
        }
        let path = path_segment(path.split('?').next().unwrap_or_default());
        let support = format!("/core/1.0/operations/support?method={}&path={path}", path_segment(method));
        match daemon.query(Method::GET, &support, ()).await {
            Ok(true) => {}
            Err(Error::Timeout { server, after }) => {
                bail!("no response from {server} within {} s; the request was not sent", after.as_secs_f32())
            }
            Err(error @ (Error::Unreachable { .. } | Error::Tls { .. })) => return Err(error.into()),
            // Some of an application's routes work where the Core API does not.
            Ok(false) | Err(_) => return Ok(None),
        }
        let key = given.map(|key| String::from_utf8_lossy(key.as_bytes()).into_owned()).or_else(random_key);
        Ok(Some(QueryKey { key: key.context("cannot generate a random key")?, is_given: given.is_some() }))
    }

    pub fn added_to(&self, client: &Client) -> anyhow::Result<Client> {
        let client = client.header(REQUIRE_KEY, HeaderValue::from_static("1"));
        Ok(if self.is_given { client } else { client.header(KEY, self.key.parse()?) })
    }

    /// Prints the response, or how to get it later.
    pub async fn print(
        &self,
        printer: &Printer,
        request: impl Future<Output = Result<RawResponse, Error>>,
    ) -> anyhow::Result<()> {
        let mut is_unknown = true;
        let exchange = async {
            let response = request.await.inspect_err(|error| is_unknown = error.outcome_unknown())?;
            let outcome = Outcome::of(response.status(), response.headers());
            is_unknown = matches!(response.status().as_u16(), 502 | 504) && outcome.is_none();
            printer.print(response).await
        };
        let printed = Interruption::listen()?.unless(exchange).await;
        if is_unknown {
            self.advise();
        }
        printed.context("stopped waiting for the response")?
    }

    fn advise(&self) {
        let mut words: Vec<_> = std::env::args_os().map(|word| quoted(&word.to_string_lossy())).collect();
        if !self.is_given {
            let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
            words.insert(end, format!("-H 'Idempotency-Key: {}'", self.key));
        }
        note("The request may still be running. This command fetches its outcome, and never runs it twice:");
        note(&format!("  {}", words.join(" ")));
        let (command, key) = (named("microctl operations"), quoted(self.key.trim_matches('"')));
        note(&format!("It needs the same body. To see only the state, use `{command} --key {key}`."));
    }
}

/// A word as a POSIX shell reads it.
fn quoted(word: &str) -> String {
    let is_plain = !word.is_empty() && word.chars().all(|it| it.is_ascii_alphanumeric() || "-_./:@=,".contains(it));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

//! `microctl query`: sends one request to any route, of the Core API or of the application.

mod response;

use std::fs::File;
use std::io::{self, Read};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use microcluster::axum::http::header::{ACCEPT, COOKIE};
use microcluster::axum::http::{HeaderMap, HeaderName, HeaderValue, Method};
use microcluster_client::internal::key_headers::{KEY, REQUIRE_KEY, random_key};
use microcluster_client::{Client, Error, Outcome, RawResponse, path_segment};

use crate::cli::command_line::member_selection::Target;
use crate::cli::terminal::exit_code::Usage;
use crate::cli::terminal::output::note;
use crate::cli::terminal::program_name::named;
use crate::cli::terminal::progress::progress_bar;
use crate::cli::terminal::signals::Interruption;
use crate::cli::terminal::waiting;
use crate::cli::{Context, Running, supervised};
use crate::escape::shell_word;
use response::Printer;

/// The body stays in memory, because a remote's client may have to send it to several members.
const BODY_BYTES_MAX: u64 = 256 << 20;
const IDLE_TIMEOUT: Duration = Duration::from_mins(2);

/// The arguments of `query`, which calls any route. An application adds them to its own commands, under any name.
#[derive(Debug, Args)]
#[command(after_help = "\
Prints the result without the API's envelope. Other responses, such as text, files and the \
stream /core/1.0/events, are printed as they arrive. The exit code is 1 unless the status is 2xx. On a tracked \
route, it sends an Idempotency-Key, and shows the handler's progress on a terminal. A timeout or Ctrl-C does not \
cancel the request, but prints the command that fetches its outcome.

Examples:
  microctl query /core/1.0/cluster
  microctl query --target c2 /core/1.0/daemon/status
  microctl query -X PUT -d '{\"levels\": \"info\"}' /core/1.0/daemon/log
  echo '{\"query\": \"SELECT 1\"}' | microctl query -d @- /core/internal/sql
  microctl query /core/1.0/openapi.json > openapi.json")]
pub struct Arguments {
    /// Path of the route, with an optional query string, such as /core/1.0/cluster or /1.0/machines?rack=a1
    #[arg(value_parser = path)]
    path: String,
    /// HTTP method [default: GET, or POST with --data]
    #[arg(short = 'X', long, alias = "request", value_parser = method)]
    method: Option<Method>,
    /// Request body, sent as JSON unless --header sets a Content-Type; `@FILE` reads a file, and `@-` standard input
    #[arg(short, long, value_name = "BODY", allow_negative_numbers = true)]
    data: Option<String>,
    /// Add a request header; can be repeated
    #[arg(short = 'H', long, value_name = "NAME: VALUE", value_parser = header)]
    header: Vec<(HeaderName, HeaderValue)>,
    #[command(flatten)]
    target: Target,
    /// Print the status line and the response headers before the body
    #[arg(short, long)]
    include: bool,
    /// Print the body unchanged, with its envelope, also after an error
    #[arg(long)]
    raw: bool,
    /// Maximum time until the response starts; a stream can then last any time [default: 2m, which restarts while
    /// the upload or a tracked request makes progress]
    #[arg(long, value_name = "DURATION", value_parser = crate::daemon::positive)]
    timeout: Option<Duration>,
}

impl Arguments {
    /// Sends the request and prints the response.
    ///
    /// # Errors
    /// Fails if no complete response arrives, or if its status is not 2xx.
    pub async fn run(self, context: &Context) -> anyhow::Result<()> {
        self.boxed(context).await
    }

    fn boxed(self, context: &Context) -> Running<'_> {
        Box::pin(supervised(context, None, self.execute(context)))
    }

    async fn execute(self, context: &Context) -> anyhow::Result<()> {
        let daemon = context.client()?;
        let client = self.configured(&daemon)?;
        let method = self.method.unwrap_or(if self.data.is_some() { Method::POST } else { Method::GET });
        let body = self.data.map(body).transpose()?.unwrap_or_default();
        let printer = Printer { has_head: self.include, is_raw: self.raw, is_read: method.is_safe() };
        let given_key = self.header.iter().find(|(name, _)| name == KEY).map(|(_, key)| key);
        let probe = daemon.timeout(self.timeout.unwrap_or(IDLE_TIMEOUT));
        let key = QueryKey::for_route(&probe, &method, &self.path, given_key);
        let key = waiting::announced(|| Some(daemon.clone()), "the response", key).await?;
        let Some(key) = key else {
            let request = client.query_raw(method, &self.path, body);
            return printer.print(waiting::announced(|| Some(daemon), "the response", request).await?).await;
        };
        let client = key.added_to(&client)?;
        let request = client.query_raw_with_progress(method, &self.path, body.into(), Box::new(progress_bar()));
        key.print(&printer, waiting::announced(|| Some(daemon), "the response", request)).await
    }

    fn configured(&self, client: &Client) -> anyhow::Result<Client> {
        let client = self.timeout.map_or_else(|| client.idle_timeout(IDLE_TIMEOUT), |timeout| client.timeout(timeout));
        let mut client = client.header(ACCEPT, HeaderValue::from_static("application/json, */*"));
        let headers: HeaderMap = self.header.iter().cloned().collect();
        for name in headers.keys() {
            let values: Vec<_> = headers.get_all(name).iter().map(HeaderValue::as_bytes).collect();
            let separator = if name == COOKIE { "; " } else { ", " };
            client = client.header(name.clone(), HeaderValue::from_bytes(&values.join(separator.as_bytes()))?);
        }
        if self.target.is_named() && self.path.split(['?', '&']).any(|parameter| parameter.starts_with("target=")) {
            bail!(Usage::new("the path already has a target; remove it, or omit --target"));
        }
        Ok(self.target.if_named(&client))
    }
}

fn body(data: String) -> anyhow::Result<Vec<u8>> {
    let mut body = Vec::new();
    let mut read = |source: &mut dyn Read| source.take(BODY_BYTES_MAX + 1).read_to_end(&mut body);
    match data.strip_prefix('@') {
        None => return Ok(data.into_bytes()),
        Some("-") => read(&mut io::stdin()).context("cannot read the body from standard input")?,
        Some(path) => File::open(path)
            .and_then(|mut file| read(&mut file))
            .with_context(|| format!("cannot read the body from {path}"))?,
    };
    ensure!(body.len() as u64 <= BODY_BYTES_MAX, "the body is larger than 256 MiB; send it with curl instead");
    Ok(body)
}

/// Adds the leading slash, and percent-encodes the characters that a URL cannot contain.
fn path(text: &str) -> Result<String, &'static str> {
    let first_segment = text.split(['/', '?']).next().unwrap_or_default();
    if first_segment.contains(char::is_whitespace) {
        return Err("expected a path such as /core/1.0; to run SQL, use the command `sql`");
    }
    if text.is_empty() || first_segment.contains(':') {
        return Err("expected a path such as /core/1.0; --state-dir or --remote selects the daemon");
    }
    let encoded = text.strip_prefix('/').unwrap_or(text).bytes().map(|byte| {
        let is_allowed = byte.is_ascii_graphic() && !br##""#<>\^`{|}"##.contains(&byte);
        if is_allowed { char::from(byte).to_string() } else { format!("%{byte:02X}") }
    });
    Ok(format!("/{}", encoded.collect::<String>()))
}

fn method(text: &str) -> Result<Method, &'static str> {
    text.to_ascii_uppercase().parse().map_err(|_| "expected a method such as GET, POST, PUT, PATCH or DELETE")
}

fn header(text: &str) -> Result<(HeaderName, HeaderValue), &'static str> {
    let parse =
        |(name, value): (&str, &str)| name.parse().ok().zip(HeaderValue::from_bytes(value.trim().as_bytes()).ok());
    text.split_once(':').and_then(parse).ok_or("expected a header such as 'Content-Type: text/plain'")
}

struct QueryKey {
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
        let mut words: Vec<_> = std::env::args_os().map(|word| shell_word(word.display())).collect();
        if !self.is_given {
            let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
            words.insert(end, format!("-H 'Idempotency-Key: {}'", self.key));
        }
        note("The request may still be running. This command fetches its outcome, and never runs it twice:");
        note(&format!("  {}", words.join(" ")));
        let (command, key) = (named("microctl operations"), shell_word(self.key.trim_matches('"')));
        note(&format!("It needs the same body. To see only the state, use `{command} --key {key}`."));
        note(&format!("With the ID that this shows, `{command} cancel ID` asks the handler to stop."));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_may_have_any_text_without_control_characters() {
        assert_eq!(header("X-Name: José").unwrap().1.as_bytes(), "José".as_bytes());
        assert!(header("X-Name: a\nb").is_err());
    }

    #[test]
    fn a_path_reaches_the_daemon_whole() {
        assert_eq!(path("core/1.0").as_deref(), Ok("/core/1.0"));
        assert_eq!(path("/1.0/é#1%2F?a=b c&d=\"e\"").as_deref(), Ok("/1.0/%C3%A9%231%2F?a=b%20c&d=%22e%22"));
    }
}

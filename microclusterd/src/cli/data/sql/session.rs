//! The prompt's session with the daemon. A statement that was typed for a transaction never runs outside of it.

use std::time::Duration;

use anyhow::{anyhow, bail};
use microcluster::axum::body::{Body, to_bytes};
use microcluster::axum::http::Method;
use microcluster::db::TransactionControl;
use microcluster_client::sql::statements;
use microcluster_client::sql::tokens::begins_with;
use microcluster_client::{Client, Error, SqlResult, SqlResultType, SqlResults};
use microcluster_db::internal::Pragma;
use serde::Deserialize;
use serde_json::json;

use super::classify::{Setting, StatementClass, kind};
use super::{Form, hints, print_results};
use crate::cli::terminal::exit_code::one_line;

const RESPONSE_BYTES_MAX: usize = 128 << 20;
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
const FAILED: &str = "the transaction has failed, so nothing runs until you end it with ROLLBACK";

pub(super) struct Session {
    client: Client,
    /// The query parameter for `--timeout`, if any.
    timeout: String,
    /// How results are printed. `.mode` changes it.
    pub form: Form,
    /// Names the session in the next request. `ID@MEMBER` if a member holds it.
    pub token: Option<String>,
    /// Whether the last request got no new token, so that the daemon's state is unknown.
    is_lost: bool,
    /// Whether the daemon has reported an open transaction in its last response.
    is_in_transaction: bool,
    /// Whether the user has begun a transaction that the daemon does not have.
    has_failed: bool,
    settings: PromptPragmas,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Envelope {
    error: String,
    metadata: Option<SqlResults>,
}

impl Session {
    pub fn new(client: Client, form: Form, timeout: Option<Duration>) -> Session {
        let timeout = timeout.map(|timeout| format!("&timeout_ms={}", timeout.as_millis())).unwrap_or_default();
        let settings = PromptPragmas::default();
        Session {
            client,
            timeout,
            form,
            token: None,
            is_lost: false,
            is_in_transaction: false,
            has_failed: false,
            settings,
        }
    }

    /// The state of the transaction in the prompt, as in `psql`. `None` outside a transaction.
    pub fn marker(&self) -> Option<char> {
        if self.has_failed { Some('!') } else { self.is_in_transaction.then_some('*') }
    }

    /// Runs an input up to its first error, and prints the results. An input without a transaction is atomic.
    pub async fn run(&mut self, input: &str) -> anyhow::Result<()> {
        let form = self.form;
        let all: Vec<_> = statements(input).collect();
        if let Some(command) = all.iter().find(|statement| statement.text.starts_with('.')) {
            // A dot command has no semicolon, so it hides the start of the next statement.
            self.has_failed |= !self.is_in_transaction && input.split(['\n', ';']).any(begins);
            bail!("line {}: enter a dot command by itself; nothing was run", command.line);
        }
        if self.marker().is_none() && !all.iter().any(|statement| is_control(statement.text)) {
            return print_results(&self.query(input).await?, form);
        }
        // If the input stops before this statement has run, the user would still expect its transaction.
        let unended = all.iter().rposition(|statement| begins(statement.text) || ends(statement.text));
        let unended = unended.filter(|index| begins(all[*index].text));
        // Consecutive statements without rows share one count.
        let mut writes = Vec::new();
        let print_count = |writes: &mut Vec<SqlResult>| {
            if writes.is_empty() { Ok(()) } else { print_results(&SqlResults::from(std::mem::take(writes)), form) }
        };
        for (index, statement) in all.iter().enumerate() {
            let is_expected = unended.is_some_and(|unended| index <= unended);
            let outcome = match self.execute(statement.text, is_expected).await {
                Ok(_) if is_control(statement.text) => continue,
                Ok(results) if results.results.iter().flatten().all(|result| result.kind == SqlResultType::Exec) => {
                    writes.extend(results);
                    continue;
                }
                outcome => outcome,
            };
            print_count(&mut writes)?;
            match outcome {
                Ok(results) => print_results(&results, form)?,
                Err(error) if all.len() == 1 => return Err(error),
                Err(error) => {
                    return Err(error.context(format!("stopped at statement {}, line {}", index + 1, statement.line)));
                }
            }
        }
        print_count(&mut writes)
    }

    /// Runs statements that neither begin nor end a transaction.
    pub async fn query(&mut self, sql: &str) -> anyhow::Result<SqlResults> {
        self.execute(sql, false).await
    }

    /// Call this after each input, also an interrupted one.
    pub async fn close_if_lost(&mut self) {
        if self.is_lost {
            self.close().await;
        }
    }

    /// Rolls the transaction back. If the daemon is unreachable, its timeouts do that.
    pub async fn close(&mut self) {
        if self.holder().is_some() {
            tokio::time::timeout(CLOSE_TIMEOUT, self.send(None)).await.ok();
        }
        (self.token, self.is_lost) = (None, false);
    }

    /// With `is_expected`, the next input is meant for a transaction.
    async fn execute(&mut self, sql: &str, is_expected: bool) -> anyhow::Result<SqlResults> {
        let is_rollback = TransactionControl::parse(sql) == Some(TransactionControl::Rollback);
        if self.has_failed {
            self.has_failed = !is_rollback && (is_expected || !ends(sql));
            return match (is_rollback, self.has_failed) {
                (true, _) => Ok(SqlResults::default()),
                (_, true) => Err(anyhow!(FAILED)),
                _ => Err(anyhow!("the transaction had failed, and is rolled back instead of committed")),
            };
        }
        let was_open = self.is_in_transaction;
        // Set beforehand, so that it also holds after Ctrl-C.
        self.has_failed = is_expected || was_open && !ends(sql);
        let mut outcome = self.resume_and_send(sql).await;
        let is_unsent = outcome.as_ref().is_err_and(|error| matches!(error.code(), Some(404 | 410 | 503)));
        if is_unsent && self.is_lost && !was_open && self.holder().is_some() {
            // Only pragmas were lost, and a new session gets them again.
            self.token = None;
            outcome = self.resume_and_send(sql).await;
        }
        if was_open && is_rollback && outcome.is_err() {
            self.close().await;
            outcome = Ok(SqlResults::default());
        }
        self.has_failed &= outcome.is_err() && !self.is_in_transaction;
        // A failed input may not have reached its pragmas, so a new session applies them.
        self.is_lost |= self.settings.note(sql) && outcome.is_err() && !self.is_in_transaction;
        outcome.map_err(|error| {
            let is_rolled_back = was_open && !self.is_in_transaction && !error.outcome_unknown();
            let error = match (error.code(), self.holder()) {
                (Some(404), Some(member)) => anyhow!("cannot reach {member}, which has the transaction"),
                _ => hints::explain(error, sql),
            };
            match (self.has_failed, is_rolled_back) {
                (true, _) => anyhow!("{}; {FAILED}", one_line(&error)),
                (_, true) => anyhow!("{}; nothing was committed", one_line(&error)),
                _ => error,
            }
        })
    }

    async fn resume_and_send(&mut self, sql: &str) -> Result<SqlResults, Error> {
        if self.token.is_none() {
            for pragma in self.settings.statements() {
                self.send(Some(&pragma)).await.inspect_err(|_| self.is_lost = true)?;
            }
        }
        self.send(Some(sql)).await
    }

    /// Sends one request, without the prompt's handling of errors. `None` closes the session.
    pub async fn send(&mut self, query: Option<&str>) -> Result<SqlResults, Error> {
        (self.is_lost, self.is_in_transaction) = (true, false);
        // A load balancer or a failover may send the request to another member.
        let target = self.holder().unwrap_or_default();
        // Only for 0.2.0: its members tag strings only on request.
        let path = format!("/core/internal/sql/session?tagged=1{}&target={target}", self.timeout);
        let body = json!({"query": query, "session": self.token}).to_string();
        let (head, body) = self.client.query_raw(Method::POST, &path, body).await?.into_parts();
        let token = head.headers.get("microcluster-session").and_then(|token| token.to_str().ok());
        self.token = token.map(str::to_owned).or(self.token.take());
        let server = self.client.server().clone();
        let body = to_bytes(Body::new(body), RESPONSE_BYTES_MAX).await;
        let body = body.map_err(|error| Error::Interrupted { server: server.clone(), source: error.into() })?;
        self.is_lost = token.is_none();
        self.is_in_transaction = !self.is_lost && head.headers.contains_key("microcluster-transaction");
        let envelope = serde_json::from_slice::<Envelope>(&body);
        if !head.status.is_success() {
            let message = envelope.map_or_else(|_| head.status.to_string(), |envelope| envelope.error);
            return Err(Error::status(head.status.as_u16(), message));
        }
        if self.is_lost && query.is_some() {
            let source = "a proxy has removed the header Microcluster-Session".into();
            return Err(Error::Interrupted { server, source });
        }
        Ok(envelope.map_err(|source| Error::Body { server, path, source })?.metadata.unwrap_or_default())
    }

    /// The member that holds the session.
    fn holder(&self) -> Option<&str> {
        Some(self.token.as_ref()?.split_once('@')?.1)
    }
}

/// Whether a statement is meant to begin a transaction, even if its syntax is invalid or that of another database.
fn begins(statement: &str) -> bool {
    ["BEGIN", "SAVEPOINT", "START"].into_iter().any(|word| begins_with(statement, &[word]))
}

fn ends(statement: &str) -> bool {
    matches!(TransactionControl::parse(statement), Some(TransactionControl::Commit | TransactionControl::Rollback))
}

fn is_control(statement: &str) -> bool {
    begins(statement) || TransactionControl::parse(statement).is_some()
}

// Pragmas that hold at the prompt. A new session repeats them.

#[derive(Clone, Default, PartialEq)]
pub(super) struct PromptPragmas {
    /// The settings that differ from their defaults.
    changed: Vec<Setting>,
    is_query_only: bool,
}

impl PromptPragmas {
    /// Notes the pragmas of an input. Returns whether they change a setting.
    pub fn note(&mut self, input: &str) -> bool {
        let before = self.clone();
        for statement in statements(input) {
            if let StatementClass::Setting(setting) = kind(statement.text) {
                self.changed.retain(|held| held.name != setting.name);
                self.changed.extend((!setting.is_default()).then_some(setting));
            }
            let pragma = Pragma::parse(statement.text).filter(|pragma| pragma.name.eq_ignore_ascii_case("query_only"));
            self.is_query_only = pragma.and_then(|pragma| pragma.is_on()).unwrap_or(self.is_query_only);
        }
        *self != before
    }

    /// The statements that give a new session these settings.
    pub fn statements(&self) -> Vec<String> {
        let query_only = self.is_query_only.then_some(Setting { name: "query_only", is_on: true });
        self.changed.iter().chain(&query_only).map(Setting::to_string).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_holds_until_it_is_reset() {
        let mut settings = PromptPragmas::default();
        assert!(settings.note("pragma foreign_keys=0;") && !settings.note("DROP TABLE t;"));
        assert_eq!(settings.statements(), ["PRAGMA foreign_keys=OFF;"]);
        assert!(settings.note("PRAGMA foreign_keys=1;") && settings.statements().is_empty());
    }
}

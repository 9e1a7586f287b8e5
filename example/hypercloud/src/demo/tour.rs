//! Prints each demo step as a shell command with its output.

use std::time::Duration;

use anyhow::{Context as _, bail};
use kube::Api;
use kube::api::PostParams;
use microcluster::axum::http::{Method, Uri};
use microcluster::client::{Client, Empty, Message};
use microcluster::{App, State};
use microcluster_apiserver::Kube as _;
use microclusterd::cli::{Output, print};
use serde_json::Value;

use crate::claims::{ClaimRow, NamespaceClaim};
use crate::{http, trials};

const CLAIM_TIMEOUT: Duration = Duration::from_secs(30);
/// Longer commands continue in another line.
const WIDTH: usize = 80;

/// Calls the routes of the first member.
pub(super) struct Tour {
    pub state: State,
    /// The address for the console, such as `http://127.0.0.1:8080`.
    console: String,
    /// As `hypercloudctl` calls the member.
    operator: Client,
}

impl Tour {
    pub fn new(state: State, console: String) -> anyhow::Result<Tour> {
        let (console, operator) = (format!("http://{console}"), App::new(state.state_dir()).local_client());
        print(&format!("$ H={console}\n"))?;
        Ok(Tour { state, console, operator })
    }

    /// Prints selected fields of each item in the response, such as `metadata.name`.
    pub async fn get(&self, path: &str, fields: &[&str]) -> anyhow::Result<()> {
        let response: Value = serde_json::from_str(&self.ask("GET", path, None).await?)?;
        let (items, place) = match response.get("items") {
            Some(items) => (items, ".items[]"),
            None => (&response, ".[]"),
        };
        let filter = format!("| jq -c '{place} | [.{}]'", fields.join(", ."));
        print(&command(&[&format!("$ curl -s \"$H{path}\""), &filter]))?;
        let items = items.as_array().with_context(|| format!("{path} returned {response}"))?;
        items.iter().try_for_each(|item| print(&format!("{}\n", chosen(item, fields))))
    }

    /// Sends a write request, and prints it with its response.
    pub async fn send(&self, method: &str, path: &str, body: Option<Value>) -> anyhow::Result<()> {
        // `curl` takes POST for a request with a body.
        let (option, body) = match body {
            Some(body) => (String::new(), body.to_string()),
            None => (format!("-X {method} "), String::new()),
        };
        let data = if body.is_empty() { String::new() } else { format!("-d '{body}'") };
        print(&command(&[&format!("$ curl -s {option}\"$H{path}\""), &data]))?;
        let response = self.ask(method, path, Some(body)).await?;
        if response.is_empty() { Ok(()) } else { print(&format!("{response}\n")) }
    }

    async fn ask(&self, method: &str, path: &str, body: Option<String>) -> anyhow::Result<String> {
        let address: Uri = format!("{}{path}", self.console).parse()?;
        let (status, response) = http::send(method.parse::<Method>()?, &address, body.unwrap_or_default()).await?;
        match status {
            200 => Ok(response),
            _ => bail!("{method} {path} returned {status}: {response}"),
        }
    }

    pub async fn claim(&self, namespace: &str, owner: &str, is_trial: bool) -> anyhow::Result<()> {
        let mut claim = NamespaceClaim::new(namespace, namespace, owner);
        claim.metadata.labels = is_trial.then(|| [(trials::TRIAL.to_owned(), "t".to_owned())].into());
        Api::all(self.state.kube()).create(&PostParams::default(), &claim).await?;
        self.claim_status(namespace, |claim| claim.status.is_some()).await
    }

    /// Approves a claim, and waits for its namespace.
    pub async fn approve(&self, name: &str) -> anyhow::Result<()> {
        print(&format!("$ hypercloudctl claims approve {name}\n"))?;
        self.operator.query::<Empty>(Method::POST, &format!("/1.0/claims/{name}/approval"), ()).await?;
        self.claim_status(name, |claim| !claim.waits()).await
    }

    async fn claim_status(&self, name: &str, is_right: impl Fn(&NamespaceClaim) -> bool) -> anyhow::Result<()> {
        let claims: Api<NamespaceClaim> = Api::all(self.state.kube());
        let wait = async {
            while !is_right(&claims.get(name).await?) {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            anyhow::Ok(())
        };
        tokio::time::timeout(CLAIM_TIMEOUT, wait)
            .await
            .with_context(|| format!("timed out waiting for the claim {name}"))?
    }

    pub async fn list_claims(&self) -> anyhow::Result<()> {
        print("$ hypercloudctl claims list\n")?;
        Output::default().print(&self.operator.query::<Vec<ClaimRow>>(Method::GET, "/1.0/claims", ()).await?)
    }

    /// Prints the WebSocket message caused by a change to a namespace.
    pub async fn watch(&self, path: &str, change: &str, fields: &[&str]) -> anyhow::Result<()> {
        let mut socket = self.operator.websocket(path).await?;
        self.send("PUT", change, None).await?;
        while let Some(message) = socket.next().await {
            if let Message::Text(frame) = message? {
                let frame: Value = serde_json::from_str(&frame)?;
                let object = chosen(&frame["object"], fields);
                print(&format!("(the websocket receives {} {object})\n", frame["type"].as_str().unwrap_or_default()))?;
                return Ok(socket.close().await?);
            }
        }
        bail!("the websocket was closed")
    }
}

/// The parts of a command in one line, or in one line each.
fn command(parts: &[&str]) -> String {
    let parts: Vec<_> = parts.iter().filter(|part| !part.is_empty()).copied().collect();
    let line = parts.join(" ");
    if line.chars().count() <= WIDTH { line + "\n" } else { parts.join(" \\\n    ") + "\n" }
}

/// The fields of an item, as `jq` prints an array of them.
fn chosen(item: &Value, fields: &[&str]) -> Value {
    let field = |path: &&str| item.pointer(&format!("/{}", path.replace('.', "/"))).cloned().unwrap_or_default();
    fields.iter().map(field).collect()
}

//! The probe's Rust client, which reports the texts and predicates of its errors, and routes that cause such errors.
//!
//! With `PROBE_CALL` set to a [`Call`] as JSON, the probe is that client.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use microcluster::axum::http::{Method, StatusCode};
use microcluster::client::{self, Client};
use microcluster::{Error, Json, Once, Path, Result, State};
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Call {
    socket: PathBuf,
    path: String,
    body: Value,
    key: Option<String>,
    /// Whether to use `Client::once`, instead of sending the key as a header.
    is_once: bool,
    timeout_ms: u64,
}

pub fn report(call: &str) -> ExitCode {
    let call: Call = serde_json::from_str(call).expect("the scenarios pass a valid PROBE_CALL");
    let report = match tokio::runtime::Runtime::new().expect("a runtime").block_on(call.send()) {
        Ok(_) => json!({"code": 200}),
        Err(error) => json!({
            "code": error.code(),
            "text": error.to_string(),
            "retry_after": error.retry_after().map(|pause| pause.as_secs()),
            "outcome_unknown": error.outcome_unknown(),
            "is_final": error.is_final(),
            "outcome": format!("{:?}", error.outcome()),
        }),
    };
    println!("{report}");
    ExitCode::SUCCESS
}

impl Call {
    async fn send(self) -> Result<Value, client::Error> {
        let client = Client::unix(self.socket).timeout(Duration::from_millis(self.timeout_ms));
        match self.key {
            Some(key) if self.is_once => client.once().key(key).query(Method::POST, &self.path, self.body).await,
            Some(key) => {
                let client = client.header("idempotency-key".parse().unwrap(), key.parse().unwrap());
                client.query(Method::POST, &self.path, self.body).await
            }
            None => client.query(Method::POST, &self.path, self.body).await,
        }
    }
}

/// Fails with `status`, either in the `closure` or `after` the commit.
pub async fn once_write(once: Once, Path((step, status)): Path<(String, u16)>) -> Result<Json<()>> {
    let failure = move || Error::new(StatusCode::from_u16(status).unwrap_or_default(), "on purpose");
    let write = once.transaction(move |transaction| {
        transaction.execute("INSERT INTO effects VALUES ('once')", ())?;
        if step == "closure" { Err(failure()) } else { Ok(()) }
    });
    write.await?;
    Err(failure())
}

/// Relays the error of a keyed peer call. The body is the key.
pub async fn relay(state: State, Path(status): Path<u16>, Json(key): Json<String>) -> Result<Json<()>> {
    let form = if status == 500 { "panic" } else { "error" };
    let peer = state.connect()?.member("c3")?.client.clone();
    Ok(Json(peer.once().key(key).query(Method::POST, &format!("/1.0/tracked/none/{form}/{status}"), ()).await?))
}

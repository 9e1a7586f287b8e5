//! The application that `compare.py` observes. It may use only the API that the previous release has too.
//!
//! Handlers record their effects in the table `effects`, and hooks and jobs in the file `STATE_DIR.journal`. The file
//! `STATE_DIR.NAME` makes the hook or job of that name `fail`, `panic` or `hang`.

mod client_errors;
mod command_line;
mod transactions;

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use futures_util::{StreamExt, stream};
use microcluster::axum::body::{Body, Bytes};
use microcluster::axum::extract::Request;
use microcluster::axum::http::{HeaderMap, Method, StatusCode, Uri};
use microcluster::axum::middleware::{Next, from_fn};
use microcluster::axum::response::IntoResponse;
use microcluster::axum::{self, Router, routing};
use microcluster::client::MemberLocal;
use microcluster::db::Consistency;
use microcluster::{
    Access, Builder, Endpoint, Error, Hooks, InitConfig, Json, List, Page, Path, Query, Resources, Response, Result,
    Server, State, action, service,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::sleep;

const SCHEMA: &str = "CREATE TABLE effects (name TEXT);
    CREATE TABLE hosts (name TEXT PRIMARY KEY, rack INTEGER);
    INSERT INTO hosts VALUES ('a b', 1), ('c&d/é', 1), ('e+f', 2)";
const TIMEOUT: Duration = Duration::from_secs(1);
const HOOK_TIMEOUT: Duration = Duration::from_secs(3);
const DAY: Duration = Duration::from_secs(86_400);

#[derive(Parser)]
struct Arguments {
    #[arg(long)]
    state_dir: PathBuf,
    #[command(flatten)]
    options: microclusterd::daemon::Options,
    #[command(flatten)]
    own: command_line::OwnFlag,
}

fn main() -> ExitCode {
    transactions::define_functions().expect("no connection is open yet");
    if let Ok(parser) = std::env::var("PROBE_TOOL") {
        return command_line::tool(&parser);
    }
    if let Ok(call) = std::env::var("PROBE_CALL") {
        return client_errors::report(&call);
    }
    let Arguments { state_dir, options, own } = Arguments::parse();
    own.print();
    options.run(state_dir, application)
}

fn application(builder: Builder) -> Builder {
    builder
        .schema([SCHEMA])
        .hooks(JournalHooks)
        .hook_timeout(HOOK_TIMEOUT)
        .job("frequent", Duration::from_millis(200), async |state| step(&state, "job-frequent", "").await)
        .job("daily", DAY, async |state| step(&state, "job-daily", "").await)
        .leader_task("task", async |state| step(&state, "job-task", "").await)
        .member_job("hosts", ["hosts"], DAY, async |state| step(&state, "job-hosts", "").await)
        .on_absent("agents", async |state, name| step(&state, "job-absent", &name).await)
        .server("probe", Server::core_api().serve_unix().resources(endpoints()).resources(layered()))
}

fn endpoints() -> Resources {
    let at = Endpoint::new;
    let echoed = || action(echo).proxy_target();
    let responded = || action(respond).proxy_target();
    Resources::at("1.0")
        .access(Access::User)
        .endpoint(at("echo").get(echoed()).post(echoed()).put(echoed()).delete(echoed()))
        .endpoint(at("local").get(echo))
        .endpoint(at("leader").post(action(echo).leader_only()))
        .endpoint(at("open").get(action(echo).access(Access::Open).allowed_before_init()))
        .endpoint(at("members").get(action(echo).access(Access::Member)))
        .endpoint(at("group").get(action(echo).access(Access::group("others"))))
        .endpoint(at("path/{text}/{number}").get(async |Path(path): Path<(String, u8)>| Json(path)))
        .endpoint(at("query").get(async |Query(filter): Query<Filter>| Json(filter)))
        .endpoint(at("json").post(action(host_echo).body_limit(100).body_timeout(TIMEOUT).proxy_target()))
        .endpoint(at("upload").post(action(upload).proxy_target()))
        .endpoint(at("hosts").get(hosts_list))
        .endpoint(at("respond/{effect}/{form}/{status}").get(responded()).post(responded()))
        .endpoint(at("declared/{effect}/{form}/{status}").post(responded().side_effects()))
        .endpoint(at("timed/{effect}/{form}/{status}").post(responded().timeout(TIMEOUT)))
        .endpoint(at("tracked/{effect}/{form}/{status}").post(responded().tracked()))
        .endpoint(at("once/{step}/{status}").post(client_errors::once_write))
        .endpoint(at("relay/{status}").post(client_errors::relay))
        .endpoint(at("wait/{job}").post(job_wait))
        .endpoint(at("beat").post(agent_beat))
        .endpoint(at("transaction").post(transactions::transaction_run))
        .mount("router", service(router()).proxy_target())
}

fn layered() -> Resources {
    Resources::at("layered")
        .access(Access::User)
        .endpoint(Endpoint::new("respond/{effect}/{form}/{status}").post(respond))
        .mount("router", service(router()))
        .layer(from_fn(cors_and_timeout))
}

fn router() -> Router {
    Router::new()
        .route("/", routing::get(echo))
        .route("/echo", routing::any(echo))
        .route("/upload", routing::post(upload))
        .route("/json", routing::post(async |body: axum::Json<Host>| body))
        .route("/respond/{effect}/{form}/{status}", routing::any(respond))
}

async fn cors_and_timeout(request: Request, next: Next) -> impl IntoResponse {
    let response = match *request.method() {
        Method::OPTIONS => Ok(().into_response()),
        _ => tokio::time::timeout(TIMEOUT, next.run(request)).await.map_err(|_| StatusCode::REQUEST_TIMEOUT),
    };
    ([("access-control-allow-origin", "*")], response)
}

#[derive(Serialize, Deserialize)]
struct Host {
    name: String,
    rack: i64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Filter {
    text: Option<String>,
    number: Option<i8>,
    flag: bool,
    list: Vec<String>,
}

async fn echo(state: State, method: Method, uri: Uri, headers: HeaderMap, body: String) -> Json<Value> {
    let is_public = |name: &str| !name.starts_with("microcluster-");
    let values = |name| format!("{:?}", headers.get_all(name).iter().collect::<Vec<_>>());
    let names = headers.keys().map(|name| name.as_str()).filter(|name| is_public(name));
    let headers: BTreeMap<_, _> = names.map(|name| (name, values(name))).collect();
    let request = format!("{method} {uri}");
    Json(json!({"member": state.name(), "request": request, "headers": headers, "bytes": body.len()}))
}

async fn host_echo(host: Json<Host>) -> Json<Host> {
    host
}

async fn upload(body: Body) -> Result<Json<usize>> {
    let (mut chunks, mut size) = (body.into_data_stream(), 0);
    while let Some(chunk) = chunks.next().await {
        size += chunk.map_err(|error| Error::bad_request(error.to_string()))?.len();
    }
    Ok(Json(size))
}

async fn hosts_list(state: State, list: List) -> Result<Json<Page<Host>>> {
    list.page(&state, "SELECT name, rack FROM hosts", "name").await
}

/// Has an effect, and then responds in the given form.
async fn respond(state: State, Path((effect, form, status)): Path<(String, String, u16)>) -> Result<Response> {
    let database = state.database()?;
    let record = async |name: &str| database.execute("INSERT INTO effects VALUES (?1)", (name.to_owned(),)).await;
    match effect.as_str() {
        "write" => _ = record("write").await?,
        "empty-write" => _ = database.execute("DELETE FROM hosts WHERE rack = 0", ()).await?,
        "conflict" => _ = database.execute("INSERT INTO hosts VALUES ('a b', 1)", ()).await?,
        "bad-sql" => _ = database.query_as::<i64>(Consistency::Local, "SELECT x FROM missing", ()).await?,
        "peer" => _ = state.connect()?.member("c3")?.client.query::<Value>(Method::POST, "/1.0/echo", ()).await?,
        "slow" => {
            record("before").await?;
            sleep(TIMEOUT * 2).await;
            record("after").await?;
        }
        _ => {}
    }
    let status = StatusCode::from_u16(status).map_err(|error| Error::bad_request(error.to_string()))?;
    let chunks = |last: io::Result<Bytes>| {
        stream::iter([Ok(Bytes::from("first")), last]).then(async |chunk| {
            sleep(TIMEOUT / 5).await;
            chunk
        })
    };
    Ok(match form.as_str() {
        "error" => return Err(Error::new(status, "on purpose").retry_after(5).caused_by("a private cause")),
        "json" => Response::raw((status, [("retry-after", "5"), ("x-probe", "1")], Json(json!({"progress": 40})))),
        "text" => Response::raw((status, "text")),
        "large" => Response::json("x".repeat(70_000)),
        "unit" => Response::raw(()),
        "stream" => Response::stream("text/plain", chunks(Ok(Bytes::from("last")))),
        "cut-stream" => Response::stream("text/plain", chunks(Err(io::Error::other("on purpose")))),
        "file" => Response::file("text/plain", state.state_dir().with_file_name("download")).await?,
        "panic" => panic!("on purpose"),
        _ => Response::empty().status(status),
    })
}

async fn job_wait(state: State, Path(job): Path<String>) -> Json<BTreeMap<String, u16>> {
    let results = state.wait_for_job(&job, HOOK_TIMEOUT).await;
    let status = |result: Result<()>| result.map_or_else(|error| error.status().as_u16(), |()| 200);
    Json(results.into_iter().map(|(member, result)| (member.to_string(), status(result))).collect())
}

async fn agent_beat(state: State) -> Result<Response> {
    state.presence("agents").beat("agent", TIMEOUT).await?;
    Ok(Response::empty())
}

/// Records a call of a hook or job, and injects its fault.
async fn step(state: &State, name: &str, detail: &str) -> Result<()> {
    let fault = fs::read_to_string(state.state_dir().with_extension(name)).unwrap_or_default();
    let mut journal =
        fs::File::options().create(true).append(true).open(state.state_dir().with_extension("journal"))?;
    journal.write_all(format!("{name}({detail}) database={}\n", state.database().is_ok()).as_bytes())?;
    match fault.as_str() {
        "fail" => Err(Error::conflict("on purpose")),
        "panic" => panic!("on purpose"),
        "hang" => std::future::pending().await,
        _ => Ok(()),
    }
}

struct JournalHooks;

impl Hooks for JournalHooks {
    async fn pre_init(&self, state: &State, bootstrap: bool, config: &InitConfig) -> Result<()> {
        step(state, "pre_init", &format!("{bootstrap}, {:?}", config.get("zone"))).await
    }

    async fn post_bootstrap(&self, state: &State, _: &InitConfig) -> Result<()> {
        step(state, "post_bootstrap", "").await
    }

    async fn pre_join(&self, state: &State, _: &InitConfig) -> Result<()> {
        step(state, "pre_join", "").await
    }

    async fn on_joining(&self, state: &State, _: &InitConfig) -> Result<()> {
        step(state, "on_joining", "").await
    }

    async fn post_join(&self, state: &State, _: &InitConfig) -> Result<()> {
        step(state, "post_join", "").await
    }

    async fn on_init_failed(&self, state: &State, bootstrap: bool, _: &InitConfig) -> Result<()> {
        step(state, "on_init_failed", &bootstrap.to_string()).await
    }

    async fn on_new_member(&self, state: &State, member: &MemberLocal) -> Result<()> {
        step(state, "on_new_member", member.name.as_str()).await
    }

    async fn on_start(&self, state: &State) -> Result<()> {
        step(state, "on_start", "").await
    }

    async fn on_stop(&self, state: &State) -> Result<()> {
        step(state, "on_stop", "").await
    }

    async fn pre_remove(&self, state: &State, force: bool) -> Result<()> {
        step(state, "pre_remove", &force.to_string()).await
    }

    async fn post_remove(&self, state: &State, force: bool) -> Result<()> {
        step(state, "post_remove", &force.to_string()).await
    }
}

//! The daemon of `microctl demo`: an application with resources, a hook, a member job and two additional servers.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{self, ExitCode};
use std::time::Duration;
use std::{fs, io};

use clap::Args;
use microcluster::axum::http::Method;
use microcluster::db::Consistency;
use microcluster::{
    Access, Builder, Endpoint, Error, Hooks, Json, MemberLocal, Name, Resources, Result, Server, State, action,
};

use super::Options;

/// The timeout for a call to one peer.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);
/// Stands in for the time that formatting a disk would take.
const FORMAT_TIME: Duration = Duration::from_secs(1);

/// A member of a demo. When its standard input closes, the member removes its state directory and exits.
#[derive(Debug, Args)]
pub(crate) struct DemoDaemon {
    /// State directory of this member; removed on exit
    dir: PathBuf,
    #[command(flatten)]
    options: Options,
}

impl DemoDaemon {
    pub(crate) fn main(self) -> ExitCode {
        let dir = self.dir.clone();
        // No owner joins this thread, because it ends the process.
        std::thread::spawn(move || {
            // The demo never writes to this pipe, so the copy ends when the demo does.
            let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
            // The daemon still runs and may create a file during the removal, so a failed removal is repeated.
            for _ in 0..50 {
                if fs::remove_dir_all(&dir).is_ok() || !dir.exists() {
                    break;
                }
                std::thread::sleep(Duration::from_millis(20));
            }
            // Succeeds only for the last member, because then the demo's own directory is empty.
            if let Some(parent) = dir.parent() {
                let _ = fs::remove_dir(parent);
            }
            process::exit(0);
        });
        self.options.run(self.dir, application)
    }
}

fn application(builder: Builder) -> Builder {
    let hello = || Resources::at("1.0").endpoint(Endpoint::new("hello").get(action(hello_show).access(Access::Open)));
    let with_peers = hello()
        .endpoint(Endpoint::new("peers").get(peers_list))
        .endpoint(Endpoint::new("disks").post(action(disk_add).tracked()));
    builder
        .schema([
            "CREATE TABLE welcome (joiner TEXT, welcomed_by TEXT, PRIMARY KEY (joiner, welcomed_by))",
            "CREATE TABLE motd (line TEXT NOT NULL)",
            "CREATE TABLE disk (id INTEGER PRIMARY KEY, member TEXT NOT NULL)",
        ])
        .member_job("motd", ["motd"], Duration::from_mins(1), write_motd)
        .hooks(Welcome)
        .server("demo", Server::core_api().serve_unix().resources(with_peers))
        .server("dedicated", Server::without_address().dedicated_certificate().resources(hello()))
        .server("fallback", Server::without_address().resources(hello()))
}

/// GET `/1.0/hello`: a greeting that names the member and its process.
async fn hello_show(state: State) -> Result<Json<String>> {
    Ok(Json(format!("hello from {}, process {}", own_name(&state)?, process::id())))
}

/// GET `/1.0/peers`: the greeting of each other member, or the reason why it is missing.
async fn peers_list(state: State) -> Result<Json<BTreeMap<Name, String>>> {
    let connect = state.connect()?;
    let calls =
        connect.fan_out(PEER_TIMEOUT, async |peer| peer.client.query::<String>(Method::GET, "/1.0/hello", ()).await);
    let responses = calls.await.into_iter();
    Ok(Json(responses.map(|(name, response)| (name, response.unwrap_or_else(|error| error.to_string()))).collect()))
}

/// POST `/1.0/disks`: a slow request that must not run twice.
async fn disk_add(state: State) -> Result<Json<String>> {
    tokio::time::sleep(FORMAT_TIME).await;
    let sql = "INSERT INTO disk (member) VALUES (?1) RETURNING format('added disk %d on %s', id, member)";
    Ok(Json(state.database()?.execute_as::<String>(sql, [own_name(&state)?.to_string()]).await?.concat()))
}

/// Keeps the file `motd` equal to the table.
async fn write_motd(state: State) -> Result<()> {
    let sql = "SELECT line || char(10) FROM motd ORDER BY rowid";
    let lines: Vec<String> = state.database()?.query_as(Consistency::Local, sql, ()).await?;
    let written = fs::write(state.state_dir().join("motd"), lines.concat());
    written.map_err(|error| Error::internal("cannot write the file motd").caused_by(error))
}

struct Welcome;

impl Hooks for Welcome {
    async fn on_new_member(&self, state: &State, member: &MemberLocal) -> Result<()> {
        let names = [member.name.to_string(), own_name(state)?.to_string()];
        state.database()?.execute("REPLACE INTO welcome VALUES (?1, ?2)", names).await?;
        Ok(())
    }
}

fn own_name(state: &State) -> Result<Name> {
    state.name().ok_or_else(|| Error::unavailable("this daemon is not a member of a cluster"))
}

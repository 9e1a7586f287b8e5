//! A local demo: three members, two users with their namespaces, and a year of metering data. Calls each route once.

mod tour;

use std::io::{IsTerminal as _, stdin, stdout};
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use futures_util::future::join_all;
use microcluster::{App, Daemon, Handle, InitConfig};
use microclusterd::cli::print;
use serde_json::json;

use crate::{Settings, invent_metering, product};
use tour::Tour;

/// The members of the demo.
const MEMBERS: [&str; 3] = ["h1", "h2", "h3"];

/// Runs the demo. In a terminal, the cluster then keeps running until Ctrl-C.
///
/// # Errors
/// Fails if the cluster does not start or a request fails.
pub async fn demo() -> anyhow::Result<()> {
    let dir = tempfile::Builder::new().prefix("hypercloud-demo-").tempdir()?;
    let mut members = Vec::new();
    let outcome = tokio::select! {
        outcome = show(dir.path(), &mut members) => outcome,
        interrupted = tokio::signal::ctrl_c() => Ok(interrupted?),
    };
    join_all(members.iter().map(Handle::shutdown)).await;
    for member in members {
        member.wait().await?;
    }
    dir.close()?;
    outcome
}

async fn show(dir: &Path, members: &mut Vec<Handle>) -> anyhow::Result<()> {
    say("Three members on this machine. The first one also serves the web console.")?;
    let settings = start(dir, members).await?;
    let console = settings.listen.context("the first member does not serve the console")?;
    let tour = Tour::new(members[0].state().clone(), console)?;
    tour.get("/version", &["name", "status", "version"]).await?;

    say("Ann and Bob sign up, which allows them to claim namespaces.")?;
    tour.send("POST", "/user?userId=ann", None).await?;
    tour.send("POST", "/user?userId=bob", None).await?;

    say("Ann checks whether a name is available. Then both claim a namespace with kubectl.")?;
    tour.send("PUT", "/namespaceClaim?userId=ann&namespace=shop", None).await?;
    tour.claim("shop", "ann", false).await?;
    tour.claim("lab", "bob", true).await?;
    tour.get("/namespaceClaim?userId=ann", &["metadata.name", "status.status", "status.reason"]).await?;

    say("An operator approves both. Bob's namespace is a 30-day trial.")?;
    tour.approve("shop").await?;
    tour.approve("lab").await?;
    tour.list_claims().await?;
    let trial = ["metadata.name", "metadata.labels.period"];
    tour.get("/namespace?userId=bob", &trial).await?;

    say("The trial is extended by 30 days. Bob's console sees the change immediately.")?;
    let change = "/namespace?userId=op&userGroup=admins&nsName=lab&period=1";
    tour.watch("/websocket/namespace?userId=bob&watch=true", change, &trial).await?;

    say("Both namespaces have a year of generated usage. A collector sends one more sample.")?;
    invent_metering(&tour.state.database()?, &["shop".to_owned(), "lab".to_owned()], 365).await?;
    let sample = json!({"namespace": "shop", "cpu": 2.5, "memory": 4_u64 << 30});
    tour.send("POST", "/metering", Some(sample)).await?;
    tour.get("/metering?timeUnit=month&namespace=shop&limit=3", &["meteringTime", "cpu", "memory"]).await?;

    say("Monitoring sends an alert, and Ann sees it.")?;
    let alert = json!({"namespace": "shop", "name": "till", "alert": "CPU_high", "message": "95 %"});
    tour.send("POST", "/alert", Some(alert)).await?;
    tour.get("/alert?userId=ann&namespace=shop", &["metadata.name", "spec.resource", "spec.message"]).await?;

    say("Bob leaves. His permissions and claims are deleted.")?;
    tour.send("DELETE", "/user?userId=bob", None).await?;
    tour.list_claims().await?;

    if stdin().is_terminal() && stdout().is_terminal() {
        let state_dir = dir.join(MEMBERS[0]);
        say(&format!(
            "The cluster keeps running until Ctrl-C. In another terminal:\n\n\
             S={}\n\
             hypercloudctl --state-dir $S kubeconfig > kc\n\
             kubectl --kubeconfig kc get namespaceclaims,namespaces",
            state_dir.display()
        ))?;
        std::future::pending::<()>().await;
    }
    Ok(())
}

/// Starts the members, and returns the settings of the first, which serves the console and the API.
async fn start(dir: &Path, members: &mut Vec<Handle>) -> anyhow::Result<Settings> {
    // All are bound at the same time, so that they differ.
    let ports = (0..MEMBERS.len() + 2).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    let addresses = ports.iter().map(TcpListener::local_addr).collect::<Result<Vec<_>, _>>()?;
    drop(ports);
    let [console, apiserver, addresses @ ..] = addresses.as_slice() else { bail!("there are no free ports") };
    let first =
        Settings { listen: Some(console.to_string()), apiserver: Some(apiserver.to_string()), ..Settings::default() };
    for (name, address) in MEMBERS.into_iter().zip(addresses) {
        let state_dir = dir.join(name);
        let settings = if members.is_empty() { first.clone() } else { Settings::default() };
        let builder = Daemon::builder(&state_dir).heartbeat_interval(Duration::from_secs(1));
        members.push(product(builder, settings).start().await?);
        let (app, name, address) = (App::new(state_dir), name.parse()?, (*address).into());
        if members.len() == 1 {
            app.bootstrap(name, address, InitConfig::default()).await?;
        } else {
            let token = App::new(dir.join(MEMBERS[0])).new_join_token(name.clone(), None).await?;
            app.join(name, address, token, InitConfig::default()).await?;
        }
    }
    Ok(first)
}

fn say(text: &str) -> anyhow::Result<()> {
    print(&format!("\n# {text}\n"))
}

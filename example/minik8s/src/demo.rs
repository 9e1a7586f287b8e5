//! `minik8sd demo`: three members and two nodes on this machine. A replica set recovers after a node and the leader are
//! killed.

mod machines;

use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use microcluster::axum::http::Method;
use microclusterd::cli::print;
use serde_json::{Value, json};

use crate::kinds::{PodSpec, PodStatus};
use crate::node::{Api, ApiError, Form};
use machines::Machines;

/// The timeout for pods to reach the desired state, generous enough for a loaded machine.
const TIMEOUT: Duration = Duration::from_mins(2);
const PAUSE: Duration = Duration::from_millis(50);
const PODS: &str = "/api/v1/namespaces/default/pods";
const SETS: &str = "/apis/v1/namespaces/default/replicasets";
const SET: &str = r#"{
  "kind": "ReplicaSet",
  "metadata": {"name": "web"},
  "spec": {
    "replicas": 3,
    "selector": {"matchLabels": {"app": "web"}},
    "template": {
      "metadata": {"labels": {"app": "web"}},
      "spec": {
        "containers": [{"name": "main", "command": ["sleep", "infinity"]}]
      }
    }
  }
}"#;

type Pod = Form<PodSpec, PodStatus>;

/// Runs the demo. In a terminal, the cluster then keeps running until Ctrl-C.
///
/// # Errors
/// Fails if a process does not start, or the pods do not reach the desired state.
pub async fn run() -> anyhow::Result<()> {
    let dir = tempfile::Builder::new().prefix("minik8s-demo-").tempdir()?;
    let mut machines = Machines::new(dir.path())?;
    let outcome = tokio::select! {
        outcome = tour(&mut machines) => outcome,
        interrupted = tokio::signal::ctrl_c() => Ok(interrupted?),
    };
    machines.stop().await;
    dir.close()?;
    outcome
}

async fn tour(machines: &mut Machines) -> anyhow::Result<()> {
    say("Three members, each with a full copy of the database.")?;
    for name in ["c1", "c2", "c3"] {
        print(&format!("{name}  http://{}\n", machines.start_member(name).await?))?;
    }
    let api = Api::new(machines.http_addresses());

    say("Two nodes. They know the addresses of all members.")?;
    for name in ["n1", "n2"] {
        machines.start_node(name)?;
        wait_for("a ready node", async || {
            let node: Value = api.read(&format!("/api/v1/nodes/{name}")).await?;
            Ok((node["status"]["condition"] == "Ready").then_some(()))
        })
        .await?;
        print(&format!("{name}  Ready\n"))?;
    }

    say("Create a replica set with three pods.")?;
    let (_, member) = machines.member()?;
    print(&format!("$ curl http://{member}{SETS} -d '{SET}'\n"))?;
    api.send(Method::POST, SETS, serde_json::from_str(SET)?).await?;
    let pods = three_pods(&api, |_| true).await?;

    let lost = &pods[0].spec.node_name;
    say(&format!("The node {lost} is killed. After 3 s without a heartbeat, its pods are replaced."))?;
    machines.kill(lost).await?;
    let pods = three_pods(&api, |pod| pod.spec.node_name != *lost).await?;

    let leader = machines.leader().await?;
    let deleted = &pods[0].metadata.name;
    say(&format!("The leader, {leader}, is killed, and a user deletes the pod {deleted}."))?;
    machines.kill(&leader).await?;
    wait_for("the deletion", async || {
        match api.send(Method::DELETE, &format!("{PODS}/{deleted}"), json!(null)).await {
            // An attempt without a response has deleted it.
            Err(ApiError::Refused { code: 404, .. }) => Ok(Some(())),
            answer => answer.map(|_| Some(())),
        }
    })
    .await?;
    three_pods(&api, |pod| pod.metadata.name != *deleted).await?;

    if io::stdin().is_terminal() && io::stdout().is_terminal() {
        print(&farewell(machines)?)?;
        std::future::pending::<()>().await;
    }
    Ok(())
}

/// Waits for three running pods that satisfy `is_right`, and prints them.
async fn three_pods(api: &Api, is_right: impl Fn(&Pod) -> bool) -> anyhow::Result<Vec<Pod>> {
    let started = Instant::now();
    let pods = wait_for("three running pods", async || {
        let pods: Vec<Pod> = api.read(PODS).await?;
        let is_done = pods.len() == 3 && pods.iter().all(|pod| pod.status.phase == "Running" && is_right(pod));
        Ok(is_done.then_some(pods))
    });
    let pods = pods.await?;
    for Form { metadata, spec, status } in &pods {
        print(&format!("{}  {} on {}\n", metadata.name, status.phase, spec.node_name))?;
    }
    print(&format!("(after {:.1} s)\n", started.elapsed().as_secs_f32()))?;
    Ok(pods)
}

/// Polls until there is a result. Errors are retried, because requests fail during a failover.
async fn wait_for<T>(what: &str, ask: impl AsyncFn() -> Result<Option<T>, ApiError>) -> anyhow::Result<T> {
    let started = Instant::now();
    loop {
        match ask().await {
            Ok(Some(found)) => return Ok(found),
            _ if started.elapsed() < TIMEOUT => tokio::time::sleep(PAUSE).await,
            Ok(None) => bail!("timed out after {TIMEOUT:?} waiting for {what}"),
            Err(error) => return Err(error).context(format!("timed out after {TIMEOUT:?} waiting for {what}")),
        }
    }
}

fn say(text: &str) -> anyhow::Result<()> {
    print(&format!("\n# {text}\n"))
}

fn farewell(machines: &Machines) -> anyhow::Result<String> {
    let (name, address) = machines.member()?;
    let state_dir = machines.dir().join(name);
    Ok(format!(
        "\nThe cluster keeps running until Ctrl-C. In another terminal:\n\n  \
         curl http://{address}{PODS}\n  \
         microctl --state-dir {} kubeconfig > kc &&\n    \
         kubectl --kubeconfig kc get pods\n\n",
        state_dir.display()
    ))
}

//! A controller that runs as a leader task, so that one binary is the whole control plane.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::runtime::controller::{Action, Controller};
use kube::runtime::watcher;
use kube::{Api, Client, CustomResourceExt, ResourceExt};
use microcluster::testing::{Cluster, eventually};
use microcluster::{Builder, Result, State};
use microcluster_apiserver::{ApiServer, Kube as _};
use serde_json::json;

use super::host::{Host, host};

async fn control(state: State) -> Result<()> {
    let client = state.kube();
    Controller::new(Api::<Host>::all(client.clone()), watcher::Config::default())
        .graceful_shutdown_on(async move { state.cancelled().await })
        .run(reconcile, |_, _, _| Action::requeue(Duration::from_millis(100)), Arc::new(client))
        .for_each(|_| ready(()))
        .await;
    Ok(())
}

/// Marks each host as up.
async fn reconcile(host: Arc<Host>, client: Arc<Client>) -> kube::Result<Action> {
    if host.status.as_ref().is_none_or(|status| !status.up) {
        let hosts: Api<Host> = Api::namespaced((*client).clone(), &host.namespace().unwrap_or_default());
        let up = Patch::Merge(json!({"status": {"up": true}}));
        hosts.patch_status(&host.name_any(), &PatchParams::default(), &up).await?;
    }
    Ok(Action::await_change())
}

fn product(builder: Builder) -> Builder {
    builder.module(ApiServer::new().definition(Host::crd())).leader_task("hosts", control)
}

async fn all_up(hosts: &Api<Host>, count: usize) {
    eventually("all hosts are up", async || {
        let list = hosts.list(&ListParams::default()).await.map_err(|error| error.to_string())?;
        let up = list.items.iter().filter(|host| host.status.as_ref().is_some_and(|status| status.up)).count();
        if up == count { Ok(()) } else { Err(format!("{up} of {count}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_leader_continues_with_the_controller() {
    let mut cluster = Cluster::start(3, product).await;
    let mut count = 0;
    let mut add = async |cluster: &Cluster, member: usize| {
        let hosts: Api<Host> = Api::namespaced(cluster.member(member).state().kube(), "a");
        for _ in 0..5 {
            count += 1;
            let new = host(&format!("h{count}"), "east");
            eventually("the host is there", async || match hosts.create(&PostParams::default(), &new).await {
                Err(kube::Error::Api(status)) if !status.is_already_exists() => Err(status.to_string()),
                _ => Ok(()),
            })
            .await;
        }
        all_up(&hosts, count).await;
    };
    add(&cluster, 0).await;
    let leader = cluster.leader().await;
    cluster.member_mut(leader).kill();
    add(&cluster, (leader + 1) % 3).await;
}

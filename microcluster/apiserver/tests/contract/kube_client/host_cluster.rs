//! A controller that watches the host cluster. `rehearse-aggregation.py` runs this test with a real host, whose
//! kubeconfig it passes in `HOST_KUBECONFIG`.

use std::pin::pin;

use futures_util::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ObjectMeta, Patch, PatchParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, CustomResourceExt, ResourceExt};
use microcluster::testing::{Cluster, eventually};
use microcluster::{Error, Result, State};
use microcluster_apiserver::{ApiServer, HostCluster, HostKube as _, Kube as _, TestServer};

use super::host::{Host, host};

/// Stores a `Host` for each of the host's config maps that has the label `zone`.
async fn mirror(state: State) -> Result<()> {
    let maps: Api<ConfigMap> = Api::default_namespaced(state.host_kube()?);
    let maps = watcher(maps, watcher::Config::default().labels("zone")).applied_objects();
    let mut maps = pin!(maps.take_until(state.cancelled()));
    while let Some(map) = maps.next().await {
        let map = map.map_err(|error| Error::unavailable(error.to_string()))?;
        let hosts: Api<Host> = Api::namespaced(state.kube(), &map.namespace().unwrap_or_default());
        let wanted = Patch::Apply(host(&map.name_any(), &map.labels()["zone"]));
        let applied = hosts.patch(&map.name_any(), &PatchParams::apply("mirror"), &wanted).await;
        applied.map_err(|error| Error::unavailable(error.to_string()))?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_watches_the_objects_of_the_host() {
    let (server, file) = (TestServer::start().await.unwrap(), tempfile::NamedTempFile::new().unwrap());
    let mut kubeconfig: serde_json::Value = server.kubeconfig().parse().unwrap();
    kubeconfig["contexts"][0]["context"]["namespace"] = "kube-public".into();
    std::fs::write(&file, kubeconfig.to_string()).unwrap();
    let path = std::env::var_os("HOST_KUBECONFIG").unwrap_or_else(|| file.path().into());
    let api = ApiServer::new().definition(Host::crd()).aggregated(HostCluster::kubeconfig(path).unwrap());
    let cluster = Cluster::start(1, move |builder| builder.module(api.clone()).leader_task("mirror", mirror)).await;

    let state = cluster.member(0).state();
    let maps: Api<ConfigMap> = Api::default_namespaced(state.host_kube().unwrap());
    let hosts: Api<Host> = Api::namespaced(state.kube(), "kube-public");
    // The controller can find the first zone in its list, but the second only in its watch.
    for zone in ["east", "west"] {
        let labels = Some([("zone".to_owned(), zone.to_owned())].into());
        let metadata = ObjectMeta { name: Some("h1".into()), labels, ..ObjectMeta::default() };
        let map = Patch::Apply(ConfigMap { metadata, ..ConfigMap::default() });
        maps.patch("h1", &PatchParams::apply("test"), &map).await.unwrap();
        eventually("the controller has seen the change", async || match hosts.get("h1").await {
            Ok(host) if host.spec.zone == zone => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
    }
    assert_eq!(Api::<ConfigMap>::namespaced(state.kube(), "kube-public").get_opt("h1").await.unwrap(), None);
}

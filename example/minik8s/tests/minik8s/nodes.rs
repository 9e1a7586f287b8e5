//! Tests the controllers against real node processes.

use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use microcluster::client::Client;
use microcluster::testing::{Cluster, eventually};
use minik8s::Settings;
use serde_json::{Value, json};

use crate::{ask, product, settings};

/// An archive with the file `numbers`, which has the lines 1, 2 and 3.
const ARCHIVE: &str = "UEsDBBQAAAAIAAAAIVzYVF93CAAAAAYAAAAHAAAAbnVtYmVyczPkMuIy5gIAUEsBAhQDFAAAAAgAAAAhXNhUX3cIAAAABgAAAAcAAAAAAAAAAAAAAKQBAAAAAG51bWJlcnNQSwUGAAAAAAEAAQA1AAAALQAAAAAA";

/// A streamed archive with the file `work/a`, which says hello.
const STREAMED: &str = "UEsDBBQACAAAAAAAIQAAAAAAAAAAAAAAAAAGAAAAd29yay9haGVsbG9QSwcIhqYQNgUAAAAFAAAAUEsBAhQDFAAIAAAAAAAhAIamEDYFAAAABQAAAAYAAAAAAAAAAAAAAIABAAAAAHdvcmsvYVBLBQYAAAAAAQABADQAAAA5AAAAAAA=";

const SETS: &str = "/apis/v1/namespaces/default/replicasets";

/// A node that is killed at the end of the test.
struct Node(Child);

impl Node {
    fn start(cluster: &Cluster, name: &str, label: &str) -> Node {
        let servers = cluster.members().map(|member| {
            let servers = member.state().servers();
            servers.into_iter().find(|(name, _)| *name == "minik8s").unwrap().1.to_string()
        });
        let servers: Vec<String> = servers.collect();
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("minik8s-{name}"));
        let mut command = Command::new(env!("CARGO_BIN_EXE_minik8s-node"));
        command.args([name, "--label", label, "--server", &servers.join(",")]).arg("--dir").arg(dir);
        Node(command.spawn().unwrap())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

async fn read(client: &Client, path: &str) -> Value {
    ask(client, "GET", path, "").await.1["data"].take()
}

async fn write(client: &Client, method: &str, path: &str, body: Value) {
    let (code, response) = ask(client, method, path, body.to_string()).await;
    assert!(code < 300, "{method} {path}: {code} {response}");
}

/// Waits until as many pods of the set run as there should be, and returns their names and nodes.
async fn running(client: &Client, count: usize, is_right: impl Fn(&str, &str) -> bool) -> Vec<(String, String)> {
    eventually("the set has its pods", async || {
        let pods = read(client, "/api/v1/namespaces/default/pods").await;
        let pods: Vec<&Value> = pods.as_array().into_iter().flatten().collect();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let named = pods.iter().map(|pod| (text(&pod["metadata"]["name"]), text(&pod["spec"]["nodeName"])));
        let named: Vec<_> = named.collect();
        let is_done = pods.iter().all(|pod| pod["status"]["phase"] == "Running")
            && named.iter().all(|(name, node)| is_right(name, node));
        if pods.len() == count && is_done { Ok(named) } else { Err(format!("{pods:?}")) }
    })
    .await
}

async fn has(client: &Client, path: &str, pointer: &str, expected: Value) {
    eventually(path, async || match read(client, path).await.pointer(pointer) {
        Some(found) if *found == expected => Ok(()),
        found => Err(format!("{found:?} and not {expected}")),
    })
    .await;
}

#[tokio::test]
async fn pods_keep_their_number_while_a_node_and_the_leader_are_killed() {
    let product = product(Settings { node_timeout: Duration::from_secs(3), ..settings() });
    let mut cluster = Cluster::start(3, product).await;
    let client = cluster.member(0).client();
    let [first, _second] =
        [("n1", "disk=fast"), ("n2", "disk=slow")].map(|(name, label)| Node::start(&cluster, name, label));
    // The scheduler spreads pods only over the nodes that are ready at that time.
    for name in ["n1", "n2"] {
        has(&client, &format!("/api/v1/nodes/{name}"), "/status/condition", json!("Ready")).await;
    }

    let labels = json!({"app": "web"});
    let service = json!({"metadata": {"name": "web"}, "spec": {"Selector": labels}});
    write(&client, "POST", "/api/v1/namespaces/default/services", service).await;
    let container = json!({"name": "main", "command": ["sleep", "infinity"], "Ports": [{"containerPort": "80"}]});
    // A set whose pods are rejected says so, and the next one begins all the same.
    let spec = json!({"replicas": 1, "template": {"metadata": {"labels": {"app": "no label"}}}});
    write(&client, "POST", SETS, json!({"metadata": {"name": "bad"}, "spec": spec})).await;
    has(&client, &format!("{SETS}/bad"), "/status/conditions/0/reason", json!("FailedCreate")).await;
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
    let spec = json!({"replicas": 3, "selector": {"matchLabels": labels}, "template": template});
    let set = json!({"metadata": {"name": "web"}, "spec": spec});
    write(&client, "POST", SETS, set).await;
    let pods = running(&client, 3, |_, _| true).await;
    assert!(pods.iter().any(|(_, node)| node == "n1") && pods.iter().any(|(_, node)| node == "n2"), "{pods:?}");
    has(&client, "/api/v1/namespaces/default/services/web", "/status/Endpoints/2/Ports/0", json!("80")).await;

    // A pod that needs a label, and ends.
    let container = json!({"name": "main", "command": ["sh", "-c", "exit 3"]});
    let spec = json!({"restartPolicy": "Never", "nodeSelector": {"disk": "fast"}, "containers": [container]});
    let pod = json!({"metadata": {"name": "once"}, "spec": spec});
    write(&client, "POST", "/api/v1/namespaces/other/pods", pod).await;
    has(&client, "/api/v1/namespaces/other/pods/once", "/status/phase", json!("Failed")).await;
    let pod = read(&client, "/api/v1/namespaces/other/pods/once").await;
    assert_eq!(
        (&pod["spec"]["nodeName"], &pod["status"]["containerStatuses"][0]["ExitCode"]),
        (&json!("n1"), &json!(3))
    );

    // Other containers replace those that run.
    let path = "/api/v1/namespaces/other/pods/changed";
    let spec = |command: Value| json!({"restartPolicy": "Never", "containers": [{"name": "main", "command": command}]});
    let pod = json!({"metadata": {"name": "changed"}, "spec": spec(json!(["sleep", "infinity"]))});
    write(&client, "POST", "/api/v1/namespaces/other/pods", pod).await;
    has(&client, path, "/status/phase", json!("Running")).await;
    write(&client, "PUT", path, json!({"spec": spec(json!(["true"]))})).await;
    has(&client, path, "/status/phase", json!("Succeeded")).await;

    // A job with a file.
    let file = json!({"metadata": {"name": "sum"}, "userUploadFile": ARCHIVE});
    write(&client, "POST", "/apis/v1/namespaces/default/jobfiles", file).await;
    let spec = json!({"runCommands": ["cat numbers", "echo no >&2"], "outputFile": "../sum.out"});
    let job = json!({"metadata": {"name": "sum"}, "spec": spec});
    write(&client, "POST", "/apis/v1/namespaces/default/jobs", job).await;
    has(&client, "/apis/v1/namespaces/default/jobs/sum", "/status/state", json!("COMPLETED")).await;
    let status = read(&client, "/apis/v1/namespaces/default/jobs/sum/status").await;
    assert_eq!((&status["output"], &status["error"]), (&json!(["1", "2", "3"]), &json!(["no"])));
    assert_eq!(read(&client, "/apis/v1/namespaces/default/jobfiles/sum").await["outputFile"], "MQoyCjMK");

    // The original client sends the job first, and then its directory.
    let spec = json!({"submitDirectory": "/home/me/work", "runCommands": ["cat a"]});
    write(&client, "POST", "/apis/v1/namespaces/default/jobs", json!({"metadata": {"name": "late"}, "spec": spec}))
        .await;
    has(&client, "/apis/v1/namespaces/default/jobs/late", "/status/state", json!("PENDING")).await;
    let file = json!({"metadata": {"name": "late"}, "userUploadFile": STREAMED});
    write(&client, "POST", "/apis/v1/namespaces/default/jobfiles", file).await;
    has(&client, "/apis/v1/namespaces/default/jobs/late", "/status/output", json!(["hello"])).await;

    // An autoscaler explains why it cannot scale a plain pod.
    let spec = json!({"minReplicas": 2, "maxReplicas": 3, "workload": {"kind": "Pod", "metadata": {"name": "once"}}});
    write(&client, "POST", "/apis/v1/namespaces/other/hpa", json!({"metadata": {"name": "h"}, "spec": spec})).await;
    let message = "once is neither a ReplicaSet nor a pod of one; create a ReplicaSet to scale it";
    has(&client, "/apis/v1/namespaces/other/hpa/h", "/status/message", json!(message)).await;

    drop(first);
    let pods = running(&client, 3, |_, node| node == "n2").await;
    has(&client, "/api/v1/nodes/n1", "/status/condition", json!("Unknown")).await;

    let leader = cluster.leader().await;
    cluster.member_mut(leader).kill();
    let client = cluster.member((leader + 1) % 3).client();
    let path = format!("/api/v1/namespaces/default/pods/{}", pods[0].0);
    eventually("the next leader takes a deletion", async || match ask(&client, "DELETE", &path, "").await {
        (204 | 404, _) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    running(&client, 3, |name, _| name != pods[0].0).await;

    // The load is too small, but the smallest size counts.
    let workload = json!({"kind": "ReplicaSet", "metadata": {"name": "web"}});
    let spec = json!({"minReplicas": 4, "maxReplicas": 5, "workload": workload, "metrics": {"cpuPercent": 0.9}});
    let hpa = json!({"metadata": {"name": "web"}, "spec": spec});
    write(&client, "POST", "/apis/v1/namespaces/default/hpa", hpa).await;
    running(&client, 4, |_, _| true).await;
}

#[tokio::test]
async fn a_pod_is_ready_only_while_all_its_containers_run() {
    let cluster = Cluster::start(1, product(settings())).await;
    let (client, _node) = (cluster.member(0).client(), Node::start(&cluster, "readiness", "disk=fast"));
    let switch = Path::new(env!("CARGO_TARGET_TMPDIR")).join("minik8s-keep-running");
    std::fs::write(&switch, "").unwrap();
    let (labels, services) = (json!({"app": "web"}), "/api/v1/namespaces/default/services");
    write(&client, "POST", services, json!({"metadata": {"name": "web"}, "spec": {"Selector": labels}})).await;
    let containers = json!([
        {"name": "steady", "command": ["sleep", "infinity"]},
        {"name": "fragile", "command": ["sh", "-c", "while [ -e \"$0\" ]; do sleep 0.1; done; exit 1", switch]},
    ]);
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": containers}});
    let spec = json!({"replicas": 1, "selector": {"matchLabels": labels}, "template": template});
    write(&client, "POST", SETS, json!({"metadata": {"name": "web"}, "spec": spec})).await;
    let has_ready = async |count: usize| {
        has(&client, &format!("{SETS}/web"), "/status/readyReplicas", json!(count)).await;
        eventually("the service lists the ready pods", async || {
            let service = read(&client, &format!("{services}/web")).await;
            if service["status"]["Endpoints"].as_array().map_or(0, Vec::len) == count { Ok(()) } else { Err(service) }
        })
        .await;
    };
    has_ready(1).await;
    std::fs::remove_file(&switch).unwrap();
    has_ready(0).await;
    std::fs::write(&switch, "").unwrap();
    has_ready(1).await;
}

//! Replays recorded requests, and compares the responses with those of Kubernetes 1.37.

#![allow(clippy::expect_used, clippy::unwrap_used)]

mod access;
mod aggregated;
mod application_routes;
mod audit;
mod authenticators;
mod ca;
mod cel_costs;
mod certificates;
mod client_expectations;
mod clients;
mod compare;
mod concurrent_writes;
mod configuration;
mod conversion;
mod deletion;
mod discovery_cache;
mod error_messages;
mod fleet;
mod garbage_collector;
mod kinds;
#[cfg(all(feature = "kube", feature = "test-server"))]
mod kube_client;
mod large_objects;
mod members;
mod mutants;
mod nesting_limit;
mod observability;
mod offload;
mod pods;
mod policies;
mod published_crds;
mod quotas;
mod restore;
mod revocation;
mod selectors;
mod send;
mod sequences;
mod service_accounts;
mod shares;
mod stale_access;
mod stored_forms;
mod unready_members;
mod watches;
mod webhook_server;
mod webhooks;
mod workloads;

use std::collections::HashMap;

use microcluster::testing::{Cluster, address_free, eventually};
use microcluster_apiserver::ApiServer;
use serde_json::{Value, json};

use compare::{Values, differences};
use send::Api;

/// Objects that are gone. They were recorded without a garbage collector, which is another program there, so they wait
/// for one in the recorded responses.
const COLLECTED: [&str; 2] = ["d3", "d4"];

/// Sends the requests of a topic in their order.
async fn check(topic: &str, requests: &str) {
    let wrong = differing(topic, requests).await;
    assert!(wrong.is_empty(), "{topic}: {} answers are wrong:\n{}", wrong.len(), wrong.join("\n"));
}

/// The cases of a topic whose responses differ from the recorded ones.
async fn differing(topic: &str, requests: &str) -> Vec<String> {
    let address = address_free();
    // `steps` was recorded from the whole kube-apiserver 1.34.3, with the admission plugins of envtest.
    let server =
        if topic == "steps" { ApiServer::new().kubernetes_kinds().graceful_deletion() } else { ApiServer::new() };
    let cluster = Cluster::start(1, move |builder| builder.module(server.clone().listen(address.to_string()))).await;
    let api = Api::new(cluster.member(0), address);
    let (mut saved, mut values, mut wrong) = (HashMap::new(), Values::default(), Vec::new());
    for line in requests.lines() {
        let mut request: Value = serde_json::from_str(line).expect("a recorded request");
        if topic == "delete" {
            expect_collected(&api, &mut request).await;
        }
        let response = api.run(&request, &mut saved).await;
        if request["setup"] == true {
            continue;
        }
        let case = request["case"].as_str().expect("a name");
        let found = differences(&request["want"], &response, &mut values, "");
        if !found.is_empty() {
            wrong.push(format!("{case}:\n    {}", found.join("\n    ")));
        }
    }
    wrong
}

/// Takes the objects that are gone out of the recorded response, and waits until they are.
async fn expect_collected(api: &Api, request: &mut Value) {
    let case = request["case"].as_str().unwrap_or_default().to_owned();
    let response = &mut request["want"]["answer"];
    match case.as_str() {
        "all with a label" => {
            for name in COLLECTED {
                let path = format!("/apis/shop.example/v1/namespaces/default/widgets/{name}");
                eventually("the collector is done", async || match api.call("GET", &path, Value::Null).await {
                    (404, _) => Ok(()),
                    (status, object) => Err(format!("{status}: {object}")),
                })
                .await;
            }
            let items = response["items"].as_array_mut().expect("a list");
            items.retain(|item| COLLECTED.iter().all(|name| item["metadata"]["name"] != *name));
        }
        "the others stay" => {
            let field = |index: usize| format!("items|{index}|metadata|name");
            *response = json!({field(0): "d5", field(1): "d7", field(2): null, field(3): null});
        }
        _ => {}
    }
}

macro_rules! topics {
    ($($topic:ident)*) => {
        $(
            #[tokio::test(flavor = "multi_thread")]
            async fn $topic() {
                check(stringify!($topic), include_str!(concat!(stringify!($topic), ".jsonl"))).await;
            }
        )*
    };
}
topics!(create read update patch apply delete discovery status definitions cluster versions schema watch steps);

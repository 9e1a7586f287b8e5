//! Status codes and bodies of every route. The files in `routes/` list requests and their expected responses.

use microcluster::client::{Client, ServerTrust, UserRequest};
use microcluster::db::Consistency;
use microcluster::testing::Cluster;
use minik8s::Settings;
use serde_json::{Value, json};

use crate::{ask, product, settings};

const CONVERSATIONS: [(&str, &str); 6] = [
    ("nodes", include_str!("routes/nodes.txt")),
    ("pods", include_str!("routes/pods.txt")),
    ("services", include_str!("routes/services.txt")),
    ("jobs", include_str!("routes/jobs.txt")),
    ("replicasets", include_str!("routes/replicasets.txt")),
    ("functions", include_str!("routes/functions.txt")),
];

/// Whether a response has everything that is expected. `…` stands for any text but an empty one.
fn has(response: &Value, expected: &Value) -> bool {
    match (response, expected) {
        (Value::Object(response), Value::Object(expected)) => {
            expected.iter().all(|(name, expected)| response.get(name).is_some_and(|response| has(response, expected)))
        }
        (Value::Array(response), Value::Array(expected)) => {
            response.len() == expected.len()
                && response.iter().zip(expected).all(|(response, expected)| has(response, expected))
        }
        (Value::String(response), Value::String(expected)) if expected == "…" => !response.is_empty(),
        (Value::Number(response), Value::Number(expected)) => response.as_f64() == expected.as_f64(),
        _ => response == expected,
    }
}

#[tokio::test]
async fn each_route_responds_as_its_conversation_says() {
    let cluster = Cluster::start(1, product(settings())).await;
    let client = cluster.member(0).client();
    let mut wrong = Vec::new();
    for (name, text) in CONVERSATIONS {
        let mut lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        while let (Some(request), Some(expected)) = (lines.next(), lines.next()) {
            let mut request = request.splitn(3, ' ');
            let (method, path) = (request.next().unwrap(), request.next().unwrap());
            let response = ask(&client, method, path, request.next().unwrap_or_default()).await;
            let (code, body) = expected.trim().split_once(' ').unwrap_or((expected.trim(), "null"));
            let expected: (u16, Value) = (code.parse().unwrap(), serde_json::from_str(body).unwrap());
            if response.0 != expected.0 || !has(&response.1, &expected.1) {
                wrong.push(format!("{name}: {method} {path}\n  answers {response:?}\n  and not {expected:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
async fn the_table_in_the_readme_has_all_routes() {
    let cluster = Cluster::start(1, product(settings())).await;
    let client = cluster.member(0).client();
    let (_, table) = include_str!("../../README.md").split_once("| Kind | Routes |\n").unwrap();
    let rows = table.lines().skip(1).take_while(|line| line.starts_with('|'));
    // `GET, POST `N`; GET `N/{name}/pods`, `N/{name}/jobs``
    for routes in rows.flat_map(|row| row.split('|').nth(2).unwrap().split(';')) {
        let mut parts = routes.split('`');
        let methods: Vec<&str> = parts.next().unwrap().split(',').map(str::trim).collect();
        for path in parts.step_by(2) {
            let (start, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
            let start = match start {
                "N" => "/api/v1/nodes",
                "A" => "/api/v1/namespaces/default",
                "B" => "/apis/v1/namespaces/default",
                start => start,
            };
            let path = format!("{start}{}", rest.replace("{name}", "absent"));
            for method in ["GET", "POST", "PUT", "DELETE"] {
                let (_, response) = ask(&client, method, &path, "").await;
                let is_there = !response["error"].to_string().contains("no such route");
                assert_eq!(is_there, methods.contains(&method), "{method} {path} answers {response}");
            }
        }
    }
}

#[tokio::test]
async fn clients_of_the_first_implementation_get_data_as_a_text() {
    let cluster = Cluster::start(1, product(Settings { data_as_text: true, ..settings() })).await;
    let client = cluster.member(0).client();
    assert_eq!(ask(&client, "GET", "/api/v1/nodes", "").await.1, json!({"data": "[]"}));
    ask(&client, "POST", "/api/v1/nodes", r#"{"metadata": {"name": "n"}}"#).await;
    let (_, node) = ask(&client, "GET", "/api/v1/nodes/n", "").await;
    let node: Value = serde_json::from_str(node["data"].as_str().unwrap()).unwrap();
    assert_eq!(node["metadata"]["name"], "n");
    let (_, status) = ask(&client, "GET", "/api/v1/nodes/n/status", "").await;
    assert_eq!(status["data"]["condition"], "");
}

#[tokio::test]
async fn a_file_can_have_megabytes() {
    let cluster = Cluster::start(1, product(settings())).await;
    let client = cluster.member(0).client();
    let file = "A".repeat(8 << 20);
    let body = json!({"metadata": {"name": "large"}, "userUploadFile": file}).to_string();
    let path = "/apis/v1/namespaces/default/jobfiles";
    assert_eq!(ask(&client, "POST", path, body).await.0, 201);
    assert_eq!(ask(&client, "GET", &format!("{path}/large"), "").await.1["data"]["userUploadFile"], file);
    assert_eq!(ask(&client, "POST", path, "x".repeat(13 << 20)).await.0, 413);
}

#[tokio::test]
async fn a_rejected_request_stores_no_file() {
    let cluster = Cluster::start(1, product(settings())).await;
    let (member, path) = (cluster.member(0), "/apis/v1/namespaces/lab/jobfiles");
    let token = member.client().add_user(&UserRequest::token("nobody".parse().unwrap())).await.unwrap();
    let trust = ServerTrust::pinned_pem(&member.state().cluster_certificate().unwrap()).unwrap();
    let (admin, nobody) = (member.client(), Client::tls(member.address(), None, &trust).unwrap().bearer(token));
    let file = |content: &str| json!({"metadata": {"name": "f"}, "userUploadFile": content}).to_string();
    assert_eq!(ask(&admin, "POST", path, file("AAAA")).await.0, 201);
    for (client, method, path) in [
        (&nobody, "POST", path.to_owned()),
        (&nobody, "PUT", format!("{path}/f")),
        (&admin, "POST", path.to_owned()),
        (&admin, "PUT", format!("{path}/missing")),
    ] {
        assert!(ask(client, method, &path, file("BBBB")).await.0 >= 400, "{method} {path}");
    }
    let (database, sql) = (member.state().database().unwrap(), "SELECT count(*) FROM minik8s_files");
    let count = database.query_as::<i64>(Consistency::Linearizable, sql, ()).await.unwrap().pop();
    assert_eq!(count, Some(1));
}

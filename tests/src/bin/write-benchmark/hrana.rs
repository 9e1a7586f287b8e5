//! Compares point reads and inserts through Hrana with the same statements through the REST API.

use std::time::{Duration, Instant};

use cluster_tests::{Fixtures, TestCluster, binary};
use http::Method;
use http_body_util::BodyExt;
use microcluster_client::Client;
use serde_json::json;
use tokio::task::JoinSet;

use crate::system::application_token;
use crate::workload::{INSERT, READ};
use crate::{median, start, three_daemons};

/// A request, and what the response contains if the statement has succeeded.
#[derive(Clone)]
struct Call {
    path: &'static str,
    body: String,
    success: &'static str,
}

pub async fn next_to_rest(rounds: u32, duration: Duration) {
    let mut daemons = three_daemons();
    daemons.iter_mut().for_each(|daemon| daemon.arguments(["--hrana"]));
    let cluster = start(&binary("microclusterd"), daemons).await;
    let members = clients(&cluster).await;
    println!("workload    clients      REST/s     Hrana/s   ratio");
    for (workload, sql, clients) in
        [("point read", READ, 1), ("point read", READ, 16), ("insert", INSERT, 1), ("insert", INSERT, 64)]
    {
        let rest = json!({"query": sql, "parameters": [1]});
        let rest = Call { path: "/core/internal/sql", body: rest.to_string(), success: r#""Results""# };
        // What `@libsql/client` sends for `execute`.
        let stmt =
            json!({"sql": sql, "args": [{"type": "integer", "value": "1"}], "named_args": [], "want_rows": true});
        let hrana = json!({"requests": [{"type": "execute", "stmt": stmt}, {"type": "close"}]});
        let hrana = Call { path: "/v2/pipeline", body: hrana.to_string(), success: r#""affected_row_count""# };
        let mut rates = [Vec::new(), Vec::new()];
        for _ in 0..rounds {
            for (call, rates) in [&rest, &hrana].into_iter().zip(&mut rates) {
                rates.push(rate(&members, clients, call, duration).await);
            }
        }
        let [rest, hrana] = rates.map(median);
        println!("{workload:<11} {clients:>7} {rest:>11.0} {hrana:>11.0} {:>7.2}", hrana / rest);
    }
}

/// A client for each member, as an application has it: TLS, a bearer token and SQL permissions.
async fn clients(cluster: &TestCluster) -> Vec<Client> {
    let token = application_token(cluster).await;
    let clients = cluster.members.iter().map(|member| Client::tls(member.address(), None, &member.trust()).unwrap());
    clients.map(|client| client.bearer(token.clone())).collect()
}

/// Successful requests per second of clients that are spread evenly over the members.
async fn rate(members: &[Client], clients: usize, call: &Call, duration: Duration) -> f64 {
    let started = Instant::now();
    let client = |member: &Client| {
        let (member, call) = (member.clone(), call.clone());
        async move {
            let mut count = 0_u32;
            while started.elapsed() < duration {
                let response = member.query_raw(Method::POST, call.path, call.body.clone()).await.unwrap();
                let body = response.into_body().collect().await.unwrap().to_bytes();
                let body = String::from_utf8_lossy(&body);
                assert!(body.contains(call.success), "{body}");
                count += 1;
            }
            count
        }
    };
    let clients: JoinSet<u32> = members.iter().cycle().take(clients).map(client).collect();
    f64::from(clients.join_all().await.into_iter().sum::<u32>()) / started.elapsed().as_secs_f64()
}

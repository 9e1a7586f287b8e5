//! Requests from a handler to other members.

use std::assert_matches;
use std::time::Duration;

use cluster_tests::DEADLINE;
use http::Method;
use microcluster::testing::{Cluster, eventually};
use microcluster::{
    Builder, Endpoint, Json, MemberClient, Notification, Path, Resources, Result, Server, State, action,
};
use microcluster_client::{Error, path_segment};

/// Responds with the name of this member and, outside of a fan-out, with the responses of all others.
async fn names(state: State, Notification(is_fan_out): Notification) -> Result<Json<Vec<String>>> {
    let mut names = vec![state.name().map(|name| name.to_string()).unwrap_or_default()];
    if !is_fan_out {
        let connect = state.connect()?;
        let asked = connect.fan_out(Duration::from_secs(5), |member| async move {
            member.client.query::<Vec<String>>(Method::GET, "/1.0/names", ()).await
        });
        for (name, response) in asked.await {
            names.extend(response.unwrap_or_else(|e| vec![format!("{name}: {e}")]));
        }
    }
    Ok(Json(names))
}

/// Lacks the `Notification` extractor. Returns the errors at the ends of all chains of calls.
async fn reload(state: State, Json((round, step)): Json<(u32, u32)>) -> Result<Json<Vec<String>>> {
    let call =
        |peer: MemberClient| async move { peer.client.query(Method::POST, "/1.0/reload", (round + step, step)).await };
    let results = state.connect()?.fan_out(DEADLINE, call).await;
    Ok(Json(results.into_iter().flat_map(|(_, it)| it.unwrap_or_else(|e| vec![e.to_string()])).collect()))
}

/// Passes a request on, and finally fans another one out.
async fn relay(state: State, Json(hops): Json<u32>) -> Result<Json<Vec<String>>> {
    let Some(left) = hops.checked_sub(1) else { return names(state, Notification(false)).await };
    Ok(Json(state.connect()?.random_member()?.client.notification().query(Method::POST, "/1.0/relay", left).await?))
}

fn product(builder: Builder) -> Builder {
    let key = async |state: State, Path(key): Path<String>| Json(format!("{} {key}", state.name().unwrap()));
    let resources = Resources::at("1.0")
        .endpoint(Endpoint::new("names").get(names))
        .endpoint(Endpoint::new("reload").post(reload))
        .endpoint(Endpoint::new("relay").post(relay))
        .endpoint(Endpoint::new("keys/{key}").get(action(key).proxy_target()).post(key));
    builder.server("names", Server::core_api().serve_unix().resources(resources))
}

#[tokio::test]
async fn fan_outs_stop_at_a_loop_and_at_the_first_failure() {
    let cluster = Cluster::start(3, product).await;
    let client = cluster.member(0).client();
    // The same request fails at the second level, and one that changes at the fifth.
    for (step, count) in [(0, 4), (1, 32)] {
        let errors: Vec<String> = client.query(Method::POST, "/1.0/reload", (0, step)).await.unwrap();
        assert!(errors.len() == count && errors.iter().all(|error| error.contains("`Notification`")), "{errors:?}");
    }
    let mut names: Vec<String> = client.query(Method::POST, "/1.0/relay", 10).await.unwrap();
    names.sort();
    assert_eq!(names, ["n1", "n2", "n3"]);

    let call = |peer: MemberClient| async move {
        assert_eq!(peer.name.as_str(), "n2");
        peer.client.query::<()>(Method::POST, "/1.0/missing", ()).await
    };
    let error = cluster.member(0).state().connect().unwrap().fan_out_in_order(DEADLINE, call).await.unwrap_err();
    assert!(error.status() == 404 && error.message().contains("n2"), "{error}");
}

#[tokio::test]
async fn a_targeted_request_runs_on_its_member_or_fails() {
    let cluster = Cluster::start(2, product).await;
    let (first, second) = (cluster.member(0), cluster.member(1).name());
    let client = first.client().on_member(second.clone());
    let path = format!("/1.0/keys/{}", path_segment("a/b #1?+é"));
    assert_eq!(client.query::<String>(Method::GET, &path, ()).await.unwrap(), "n2 a/b #1?+é");
    assert_eq!(client.query::<String>(Method::POST, &path, ()).await.unwrap_err().code(), Some(400));
    assert_eq!(client.forward(http::Request::post(&path).body("".into()).unwrap()).await.unwrap().status(), 400);
    let undone = client.on_member("n9".parse().unwrap()).restore_replaced().await;
    assert!(undone.unwrap_err().to_string().contains("no member named n9"));
    for path in ["/1.0/keys/a#1", "/1.0/keys/a?target=n1"] {
        assert_matches!(client.query::<String>(Method::GET, path, ()).await, Err(Error::Request { .. }), "{path}");
    }
}

#[tokio::test]
async fn a_fan_out_reaches_every_member_once() {
    let mut cluster = Cluster::start(3, product).await;
    let ask = async |client: microcluster_client::Client| {
        client.query::<Vec<String>>(Method::GET, "/1.0/names", ()).await.unwrap()
    };
    assert_eq!(ask(cluster.member(1).client()).await, ["n2", "n1", "n3"]);
    cluster.member_mut(2).kill();
    let responses = ask(cluster.member(0).client()).await;
    assert_eq!(responses[..2], ["n1", "n2"]);
    assert!(responses[2].starts_with("n3: "), "{responses:?}");
}

#[tokio::test]
async fn a_member_that_hangs_costs_a_fan_out_only_its_timeout() {
    let mut cluster = Cluster::start(3, product).await;
    cluster.member_mut(1).pause();
    let (connect, timeout) = (cluster.member(0).state().connect().unwrap(), Duration::from_secs(2));
    let query =
        |peer: MemberClient| async move { peer.client.query::<Vec<String>>(Method::GET, "/1.0/names", ()).await };
    let responses = connect.fan_out(timeout, query).await;
    assert_eq!(responses.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["n2", "n3"]);
    assert_matches!(&responses[0].1, Err(Error::Timeout { after, .. }) if *after == timeout, "{:?}", responses[0].1);
    assert_eq!(*responses[1].1.as_ref().unwrap(), ["n3"], "the query was not marked as a fan-out");
    cluster.member_mut(1).resume();
}

#[tokio::test]
async fn members_are_found_by_name_by_address_and_by_leadership() {
    let cluster = Cluster::start(2, product).await;
    let connect = cluster.member(1).state().connect().unwrap();
    let first = cluster.member(0);
    assert_eq!(connect.member("n1").unwrap().address, first.address());
    assert_eq!(connect.member(&first.address().to_string()).unwrap().name, *first.name());
    assert_eq!(connect.leader().unwrap().name, *cluster.member(cluster.leader().await).name());
    assert_eq!(connect.member("n3").unwrap_err().status(), 404);
    let others: Vec<_> = connect.cluster().into_iter().map(|member| member.name.to_string()).collect();
    assert_eq!(others, ["n1"]);
    let app = cluster.member(0).app();
    eventually("the first member has both members on disk", async || {
        match app.local_members().await.unwrap().members.len() {
            2 => Ok(()),
            other => Err(format!("the disk has {other}")),
        }
    })
    .await;
    let status = connect.member("n2").unwrap().client.status().await.unwrap();
    assert_eq!(status.name, "n2", "a member must find itself too");
}

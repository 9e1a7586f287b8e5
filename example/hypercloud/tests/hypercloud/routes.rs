//! Status codes and bodies of every route. The cases were recorded from the original server, with its wrong responses
//! corrected.

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::tenants::{ask, get, with_tenants};

/// A request, its status, and the names in its response or a part of its text. They run in this order.
const CASES: &str = "
GET    /namespace?userId=root                                   200 alice-trial bob-trial default kube-system team-dev
GET    /namespace?userId=alice                                  200 alice-trial
GET    /namespace?userId=nobody                                 200
GET    /namespace?userId=nobody&userGroup=dev                   200 team-dev
GET    /namespace?userId=alice&userGroup=x&userGroup=dev        200 alice-trial team-dev
GET    /namespace?userId=alice&userGroup=x%2Cdev                200 alice-trial team-dev
GET    /namespace                                               400 userId is missing
GET    /namespace?userId=                                       400 userId is missing
GET    /namespace?userId=root&limit=1                           200 alice-trial
GET    /namespace?userId=root&limit=1&continue=alice-trial      200 bob-trial
GET    /namespace?userId=root&limit=250                         200 alice-trial bob-trial default kube-system team-dev
GET    /namespace?userId=root&limit=0                           200
GET    /namespace?userId=root&limit=abc                         400 limit=abc
GET    /namespace?userId=root&limit=-1                          400 limit=-1
GET    /namespace?userId=nobody&limit=-1                        400 limit=-1
GET    /namespace?userId=root&labelSelector=trial%3Dt           200 alice-trial bob-trial
GET    /namespace?userId=alice&labelSelector=trial%3Dx          200
GET    /namespace?userId=root&labelSelector=a%3Db%3Dc           400 label selector
GET    /namespace?userId=alice&colour=red                       200 alice-trial
GET    /nameSpace?userId=alice                                  404
DELETE /namespace?userId=root                                   405
POST   /namespace                                               405
PATCH  /namespace?userId=root                                   405

PUT    /namespace?userId=root&nsName=alice-trial&period=1       200 Trial Namespace Period Extend Service Success
PUT    /namespace?userId=root&namespace=alice-trial&period=2    200 Trial Namespace Period Extend Service Success
GET    /namespace?userId=root&labelSelector=period%3D4          200 alice-trial
PUT    /namespace?userId=root&namespace=alice-trial             400 period must be 1 or more
PUT    /namespace?userId=root&namespace=alice-trial&period=0    400 period must be 1 or more
PUT    /namespace?userId=root&namespace=alice-trial&period=-5   400 period=-5
PUT    /namespace?userId=root&namespace=alice-trial&period=abc  400 period=abc
PUT    /namespace?userId=root&namespace=alice-trial&period=4000 400 at most
PUT    /namespace?userId=root&period=1                          400 nsName is missing
PUT    /namespace?userId=root&namespace=no-such&period=1        400 there is no namespace no-such
PUT    /namespace?userId=root&namespace=a%2Fb&period=1          400 a name is not valid
PUT    /namespace?userId=root&namespace=team-dev&period=1       400 team-dev is no trial
PUT    /namespace?userId=alice&namespace=alice-trial&period=1   403 alice may not change
PUT    /namespace?nsName=alice-trial&period=1                   200 Trial Namespace Period Extend Service Success

GET    /namespaceClaim?userId=root                              200 alice-claim bob-claim
GET    /namespaceClaim?userId=alice&userGroup=claimants         200 alice-claim
GET    /namespaceClaim?userId=carol&userGroup=claimants         200
GET    /namespaceClaim?userId=nobody                            403
GET    /namespaceClaim?userId=nobody&userGroup=x%2Cclaimants    200
GET    /namespaceClaim                                          400 userId is missing
GET    /namespaceClaim?userId=root&limit=1                      200 alice-claim
GET    /namespaceClaim?userId=root&limit=1&continue=alice-claim 200 bob-claim
GET    /namespaceClaim?userId=root&limit=-1                     400 limit=-1
GET    /namespaceClaim?userId=root&labelSelector=tier%3Dx       200
GET    /namespaceClaim?userId=root&labelSelector=a%3Db%3Dc      400 label selector
POST   /namespaceClaim?userId=root                              405
PUT    /namespaceClaim?userId=alice&namespace=brand-new         200 Namespace Duplication verify Success
PUT    /namespaceClaim?userId=alice&namespace=brand-new         200 Namespace Duplication verify Success
PUT    /namespaceClaim?userId=alice&namespace=team-dev          400 exists
PUT    /namespaceClaim?userId=alice&namespace=bob-new           400 the claim bob-claim waits
PUT    /namespaceClaim?userId=alice&namespace=Bad_Name          400 small letters
PUT    /namespaceClaim?userId=alice&namespace=a%2Fb             400 small letters
PUT    /namespaceClaim?userId=alice                             400 namespace is missing
PUT    /namespaceClaim?namespace=brand-new                      200 Namespace Duplication verify Success

POST   /user?userId=dora%40example.test                         200 Create ClusterRoleBinding for New User Success
POST   /user?userId=dora%40example.test                         200 Create ClusterRoleBinding for New User Success
GET    /namespaceClaim?userId=dora%40example.test               200
POST   /user                                                    400 userId is missing
POST   /user?userId=a%2Fb                                       400 a/b
DELETE /user?userId=dora%40example.test                         200 Successfully delete related resources with dora
GET    /namespaceClaim?userId=dora%40example.test               403
DELETE /user?userId=dora%40example.test                         200 Successfully delete related resources with dora
DELETE /user?userId=bob                                         200 Successfully delete related resources with bob
GET    /namespaceClaim?userId=root                              200 alice-claim
GET    /namespace?userId=bob                                    200
DELETE /user                                                    400 userId is missing
GET    /user?userId=alice                                       405
PUT    /user?userId=alice                                       405

GET    /version                                                 200 n1
GET    /version?userId=nobody                                   200 n1
POST   /version                                                 405

GET    /metering                                                200 alice-trial gone team-dev
GET    /metering?timeUnit=hour                                  200 alice-trial gone team-dev
GET    /metering?timeUnit=month                                 200 alice-trial gone team-dev
GET    /metering?timeUnit=year                                  200 alice-trial gone team-dev
GET    /metering?timeUnit=week                                  200 alice-trial gone team-dev
GET    /metering?timeUnit=hour&namespace=team-dev&sort=-metering_time&limit=10 200 team-dev
GET    /metering?namespace=no-such                              200
GET    /metering?namespace=o%27brien                            200
GET    /metering?sort=namespace                                 200 alice-trial gone team-dev
GET    /metering?sort=namespace&limit=1&offset=1                200 gone
GET    /metering?sort=cpu                                       200 alice-trial team-dev gone
GET    /metering?sort=-cpu                                      200 gone team-dev alice-trial
GET    /metering?sort=public_ip&sort=-namespace                 200 team-dev gone alice-trial
GET    /metering?offset=500                                     200
GET    /metering?limit=0                                        200
GET    /metering?limit=                                         200 alice-trial gone team-dev
GET    /metering?limit=abc                                      400 limit=abc
GET    /metering?limit=-1                                       400 limit=-1
GET    /metering?limit=1.5                                      400 limit=1.5
GET    /metering?limit=100000                                   400 limit is 10000 at most
GET    /metering?offset=abc                                     400 offset=abc
GET    /metering?offset=-1                                      400 offset=-1
GET    /metering?sort=publicIp&sort=-namespace                  200 team-dev gone alice-trial
GET    /metering?sort=-meteringTime,namespace                   200 alice-trial gone team-dev
GET    /metering?sort=colour                                    400 sort=colour is none of
GET    /metering?sort=-                                         400 sort=- is none of
GET    /metering?sort=publicIp%2C-cpu                           200 gone team-dev alice-trial
GET    /metering?startTime=0&endTime=99999999999                200 alice-trial gone team-dev
GET    /metering?startTime=99999999999                          200
GET    /metering?endTime=0                                      200
GET    /metering?startTime=abc                                  400 startTime=abc
GET    /metering?endTime=2026-12-17T11%3A00%3A00Z               400 endTime=2026
GET    /metering?userId=alice                                   200 alice-trial
GET    /metering?userId=nobody&namespace=team-dev               200
DELETE /metering                                                405

GET    /alert?namespace=team-dev                                200 till-2 pod-1
GET    /alert?namespace=team-dev&name=pod-1                     200 pod-1
GET    /alert?namespace=team-dev&name=zz                        200
GET    /alert?namespace=team-dev&labelSelector=severity%3Dhigh  200 till-2
GET    /alert?namespace=team-dev&labelSelector=a%3Db%3Dc        400 label selector
GET    /alert?namespace=alice-trial                             200
GET    /alert?namespace=team-dev&userId=nobody                  200
GET    /alert                                                   400 namespace is missing
PUT    /alert?namespace=team-dev                                405

GET    /nothing                                                 404
GET    /websocket/namespace?userId=alice                        400
GET    /websocket/pods?userId=alice                             404
";

/// Bodies of POST, with their status and a part of the response.
fn bodies() -> Vec<(&'static str, String, u16, &'static str)> {
    let alert = json!({"name": "pod-1", "alert": "CPU_noti", "namespace": "team-dev", "message": "cpu 20%"});
    let fired = json!({"version": "4", "status": "firing", "alerts": [{
        "status": "firing",
        "labels": {"alertname": "Disk_full_warning", "namespace": "team-dev", "pod": "till-2", "severity": "high"},
        "annotations": {"summary": "the disk is full"},
    }, {
        "status": "resolved",
        "labels": {"alertname": "Disk_full_warning", "namespace": "team-dev", "pod": "till-3"},
    }]});
    // All in one minute, also when the test runs at the end of one.
    let time = Timestamp::now().strftime("%FT%T+00:00").to_string();
    let samples = json!([
        {"namespace": "team-dev", "cpu": 1, "memory": 2_147_483_648_u32, "publicIp": 1, "meteringTime": time},
        {"namespace": "alice-trial", "cpu": 0.5, "publicIp": 2, "meteringTime": time},
    ]);
    let gone = json!({"namespace": "gone", "cpu": 7, "publicIp": 1, "meteringTime": time});
    vec![
        ("/alert", alert.to_string(), 200, ""),
        ("/alert", fired.to_string(), 200, ""),
        ("/alert", "[]".into(), 200, ""),
        ("/alert", String::new(), 400, "no body"),
        ("/alert", "hello".into(), 400, ""),
        (
            "/alert",
            json!({"name": 7, "alert": "CPU_noti", "namespace": "a"}).to_string(),
            400,
            "alert 1 cannot be read",
        ),
        ("/alert", json!({"name": "pod-1", "alert": "CPU_noti"}).to_string(), 400, "namespace"),
        ("/alert", json!({"alerts": [{"labels": {"alertname": "x"}}]}).to_string(), 400, "no label \"namespace\""),
        ("/metering", samples.to_string(), 200, ""),
        ("/metering", gone.to_string(), 200, ""),
        (
            "/metering",
            json!([{"namespace": "a"}, {"namespace": "a", "cpu": -1}]).to_string(),
            400,
            "sample 2 cannot be read",
        ),
        ("/metering", json!({"namespace": "a", "meteringTime": "2020-01-01T00:00:00Z"}).to_string(), 400, "a day old"),
        ("/metering", json!({"namespace": "a", "meteringTime": "9999-01-01T00:00:00Z"}).to_string(), 400, "a day old"),
        ("/metering", json!({"namespace": "a", "meteringTime": "now"}).to_string(), 400, "meteringTime \"now\""),
        ("/metering", json!({"cpu": 1}).to_string(), 400, "namespace"),
        ("/metering", String::new(), 400, "no body"),
    ]
}

/// The names in a response, or its text.
fn short(answer: &Value) -> String {
    let name = |item: &Value| {
        let places = ["/metadata/name", "/namespace", "/name"];
        places.iter().find_map(|place| item.pointer(place)?.as_str()).unwrap_or("?").to_owned()
    };
    match answer.get("items").unwrap_or(answer) {
        Value::Array(items) => items.iter().map(name).collect::<Vec<_>>().join(" "),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

#[tokio::test]
async fn every_route_responds_with_its_status_and_its_body() {
    let cluster = with_tenants().await;
    let client = cluster.member(0).client();
    let mut wrong = Vec::new();
    for (path, body, status, part) in bodies() {
        let (found, response) = ask(&client, "POST", path, &body).await;
        if found != status || !short(&response).contains(part) {
            wrong.push(format!("POST {path} {body}: {found} {response}"));
        }
    }
    for case in CASES.lines().filter(|line| !line.is_empty()) {
        let mut words = case.split_whitespace();
        let (method, path, status) = (words.next().unwrap(), words.next().unwrap(), words.next().unwrap());
        let expected = words.collect::<Vec<_>>().join(" ");
        let (found, response) = ask(&client, method, path, "").await;
        let text = short(&response);
        // The names of a list, and a part of every other response.
        let is_right = if found == 200 && !response.is_string() { text == expected } else { text.contains(&expected) };
        if found.to_string() != status || !is_right {
            wrong.push(format!("{case}\n    answers {found} {text}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
async fn responses_have_the_form_that_the_console_reads() {
    let cluster = with_tenants().await;
    let client = cluster.member(0).client();
    let strip = |mut object: Value, fields: &[&str]| {
        for field in fields {
            let (parent, name) = field.rsplit_once('/').unwrap();
            let removed = object.pointer_mut(parent).and_then(|parent| parent.as_object_mut()?.remove(name));
            assert!(removed.is_some_and(|value| value.is_string()), "{field}: {object}");
        }
        object
    };
    let volatile = ["/metadata/uid", "/metadata/resourceVersion", "/metadata/creationTimestamp"];

    let namespaces = get(&client, "/namespace?userId=alice").await;
    assert!(namespaces["metadata"]["resourceVersion"].is_string());
    assert_eq!(
        strip(namespaces["items"][0].clone(), &volatile),
        json!({
            "apiVersion": "v1",
            "kind": "Namespace",
            "metadata": {
                "name": "alice-trial",
                "labels": {
                    "fromClaim": "old", "kubernetes.io/metadata.name": "alice-trial", "period": "1", "trial": "t",
                },
                "annotations": {"owner": "alice"},
            },
            "spec": {"finalizers": ["kubernetes"]},
            "status": {"phase": "Active"},
        })
    );

    let claims = get(&client, "/namespaceClaim?userId=root").await;
    assert_eq!(
        (&claims["kind"], &claims["apiVersion"]),
        (&json!("NamespaceClaimList"), &json!("claim.tmax.io/v1alpha1"))
    );
    let claim = strip(claims["items"][0].clone(), &[&volatile[..], &["/status/lastTransitionTime"]].concat());
    assert_eq!(
        claim,
        json!({
            "apiVersion": "claim.tmax.io/v1alpha1",
            "kind": "NamespaceClaim",
            "metadata": {"name": "alice-claim", "generation": 1, "annotations": {"owner": "alice"}},
            "resourceName": "alice-new",
            "spec": {"hard": {}},
            "status": {"status": "Awaiting", "reason": "an operator has to approve it"},
        })
    );

    let sample = json!({"namespace": "team-dev", "cpu": 0.5, "memory": 3, "trafficOut": 200});
    ask(&client, "POST", "/metering", &sample.to_string()).await;
    let bucket = get(&client, "/metering?limit=1").await[0].clone();
    assert!(bucket["meteringTime"].as_str().unwrap().ends_with("T00:00:00Z"), "{bucket}");
    assert_eq!(
        strip(bucket, &["/id", "/meteringTime"]),
        json!({
            "namespace": "team-dev", "cpu": 0.5, "memory": 3, "storage": 0, "gpu": 0, "publicIp": 0, "privateIp": 0,
            "trafficIn": 0, "trafficOut": 200,
        })
    );

    let alert = json!({"name": "pod-1", "alert": "pod_CPU_noti", "namespace": "team-dev", "message": "cpu 20%"});
    ask(&client, "POST", "/alert", &alert.to_string()).await;
    let alert = get(&client, "/alert?namespace=team-dev").await[0].clone();
    assert_eq!(
        strip(alert, &["/metadata/resourceVersion", "/metadata/creationTimestamp"]),
        json!({
            "kind": "AlertList",
            "apiVersion": "tmax.io/v1",
            "metadata": {
                "name": "pod-1", "namespace": "team-dev", "labels": {},
                "selfLink": "/alert?namespace=team-dev&name=pod-1",
            },
            "spec": {
                "kind": "noti", "name": "pod-1", "alert": "pod_CPU_noti", "resource": "pod_CPU", "message": "cpu 20%",
            },
        })
    );
}

//! Compares metering with a reference computation over random samples, including late and duplicate samples, concurrent
//! writers and leader changes.

use std::collections::BTreeMap;

use hypercloud::{Settings, product};
use jiff::tz::TimeZone;
use jiff::{Timestamp, Zoned};
use microcluster::client::Client;
use microcluster::testing::{Cluster, eventually};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use crate::tenants::{ask, get};

/// Half an hour off, so that hours do not begin with those of UTC.
const ZONE: &str = "Asia/Kolkata";

/// The cores that a namespace used in a minute.
type Samples = BTreeMap<(String, i64), f64>;

/// Moments with the same text are in the same bucket.
const UNITS: [(&str, &str); 4] = [("hour", "%FT%H"), ("day", "%F"), ("month", "%Y-%m"), ("year", "%Y")];

/// The averages by namespace and time. Each unit is the average of the one before it.
fn averages(samples: &Samples) -> Vec<BTreeMap<(String, String), f64>> {
    let zone = TimeZone::get(ZONE).unwrap();
    // The time of a part decides about its bucket, so each part keeps one of its moments.
    let mut parts: BTreeMap<(String, String), (i64, f64)> = BTreeMap::new();
    for ((namespace, at), cpu) in samples {
        parts.insert((namespace.clone(), at.to_string()), (*at, *cpu));
    }
    let mut units = Vec::new();
    for (_, format) in UNITS {
        let mut buckets: BTreeMap<(String, String), Vec<(i64, f64)>> = BTreeMap::new();
        for ((namespace, _), (at, cpu)) in &parts {
            let local = Zoned::new(Timestamp::from_second(*at).unwrap(), zone.clone()).strftime(format).to_string();
            buckets.entry((namespace.clone(), local)).or_default().push((*at, *cpu));
        }
        let average = |parts: Vec<(i64, f64)>| {
            let sum: f64 = parts.iter().map(|(_, cpu)| cpu).sum();
            (parts[0].0, sum / parts.len() as f64)
        };
        parts = buckets.into_iter().map(|(key, parts)| (key, average(parts))).collect();
        units.push(parts.iter().map(|(key, (_, average))| (key.clone(), *average)).collect());
    }
    units
}

async fn check(client: &Client, samples: &Samples) {
    for ((unit, format), expected) in UNITS.iter().zip(averages(samples)) {
        let response = get(client, &format!("/metering?timeUnit={unit}&limit=10000")).await;
        let length = Timestamp::UNIX_EPOCH.strftime(format).to_string().len();
        let found: BTreeMap<(String, String), f64> = response
            .as_array()
            .unwrap()
            .iter()
            .map(|bucket| {
                let text = |field: &str| bucket[field].as_str().unwrap().to_owned();
                ((text("namespace"), text("meteringTime")[..length].to_owned()), bucket["cpu"].as_f64().unwrap())
            })
            .collect();
        assert_eq!(found.keys().collect::<Vec<_>>(), expected.keys().collect::<Vec<_>>(), "{unit}");
        for (key, average) in &expected {
            assert!((found[key] - average).abs() < 1e-9, "{unit} {key:?}: {} and not {average}", found[key]);
        }
    }
}

fn body(samples: &[(&(String, i64), &f64)]) -> String {
    let sample = |((namespace, at), cpu): &(&(String, i64), &f64)| {
        let time = Timestamp::from_second(*at).unwrap().strftime("%FT%T+00:00").to_string();
        json!({"namespace": namespace, "cpu": cpu, "meteringTime": time})
    };
    Value::Array(samples.iter().map(sample).collect()).to_string()
}

#[tokio::test]
async fn buckets_are_the_averages_of_their_parts_whatever_comes_late_or_twice() {
    // SEED=… repeats a run.
    let seed = std::env::var("SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::start(0, |builder| product(builder, Settings::default())).await;
    for index in 0..3 {
        if index == 0 {
            let member = cluster.add_uninitialised().await;
            let config = [("zone".to_owned(), ZONE.to_owned())].into_iter().collect();
            member.app().bootstrap(member.name().clone(), member.address(), config).await.unwrap();
        } else {
            cluster.add().await;
        }
    }

    // The last 23 hours, so that no sample is too old at the end of a slow test.
    let now = Timestamp::now().as_second() / 60 * 60;
    let mut samples = Samples::new();
    for _ in 0..600 {
        let namespace = format!("team-{}", random.random_range(0..4));
        samples
            .insert((namespace, now - 60 * random.random_range(0..23 * 60)), random.random_range(0..400) as f64 / 8.0);
    }
    let mut order: Vec<_> = samples.iter().collect();
    order.shuffle(&mut random);
    let batches: Vec<String> = order.chunks(50).map(body).collect();
    for (count, batch) in batches.iter().enumerate() {
        if count == batches.len() / 2 {
            let leader = cluster.leader().await;
            cluster.member_mut(leader).kill();
            cluster.member_mut(leader).start().await;
        }
        // Two collectors send the same samples at the same time through different members, until both have a response.
        let send = async |member: usize| {
            let client = cluster.member(member).client();
            eventually("the samples are taken", async || match ask(&client, "POST", "/metering", batch).await {
                (200, _) => Ok(()),
                (status, answer) => Err(format!("{status} {answer}")),
            })
            .await;
        };
        tokio::join!(send(count % 3), send((count + 1) % 3));
    }
    // A correction replaces the sample of its minute.
    let corrected = order[0].0.clone();
    samples.insert(corrected.clone(), 1000.0);
    let client = cluster.member(0).client();
    let correction = body(&[(&corrected, &1000.0)]);
    assert_eq!(ask(&client, "POST", "/metering", &correction).await.0, 200);
    check(&client, &samples).await;
}

#[tokio::test]
async fn samples_come_from_a_prometheus() {
    use microcluster::axum::extract::Query;
    use microcluster::axum::routing::get as at;
    use microcluster::axum::{Json, Router};

    let response = async |Query(query): Query<BTreeMap<String, String>>| {
        let value = if query["query"].contains("cpu") { "1.5" } else { "NaN" };
        let series = json!([{"metric": {"namespace": "shop"}, "value": [1, value]}, {"metric": {}, "value": [1, "7"]}]);
        Json(json!({"status": "success", "data": {"resultType": "vector", "result": series}}))
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}/", listener.local_addr().unwrap());
    let server = microcluster::axum::serve(listener, Router::new().route("/api/v1/query", at(response)));
    let server = tokio::spawn(server.into_future());

    let settings = Settings { prometheus: Some(address.parse().unwrap()), ..Settings::default() };
    let cluster = Cluster::start(1, move |builder| product(builder, settings.clone())).await;
    let client = cluster.member(0).client();
    let bucket =
        eventually("the first samples", async || get(&client, "/metering").await.get(0).cloned().ok_or("none")).await;
    assert_eq!((&bucket["namespace"], &bucket["cpu"], &bucket["memory"]), (&json!("shop"), &json!(1.5), &json!(0)));
    server.abort();
}

//! The data of the benchmark: JSON documents of 1 kB, which gzip shrinks to about half.

use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use crate::system::System;
use crate::workload::Sender;

const TABLE: &str = "CREATE TABLE documents (key TEXT PRIMARY KEY, body TEXT NOT NULL)";
const INSERT: &str = "INSERT INTO documents SELECT value ->> 'key', value FROM json_each(?)";
/// etcd allows no more in one transaction.
const BATCH: u32 = 128;
const CLIENTS: u32 = 6;
const STATES: [&str; 4] = ["ordered", "reserved", "shipped", "returned"];

/// Stores the same documents in any system.
pub async fn load(system: &System, count: u32) {
    if let System::Microcluster { cluster, .. } = system {
        cluster.any().sql(TABLE).await;
    }
    // Through all members, so that none falls behind.
    let client = async |client: u32| {
        let mut sender = system.connect(client as usize % 3).await.unwrap();
        for first in (client * BATCH..count).step_by((CLIENTS * BATCH) as usize) {
            let pairs: Vec<[String; 2]> = (first..count.min(first + BATCH)).map(document).collect();
            match &mut sender {
                Sender::Etcd(etcd) => etcd.put_all(&pairs).await.unwrap(),
                Sender::Member(member) | Sender::Go(member) => {
                    let bodies: Vec<&str> = pairs.iter().map(|[_, body]| body.as_str()).collect();
                    let request = json!({"query": INSERT, "parameters": [format!("[{}]", bodies.join(","))]});
                    member.sql(request.to_string()).await.unwrap();
                }
            }
        }
    };
    join_all((0..CLIENTS).map(client)).await;
}

/// A query that finds a row only where the last of `count` documents has arrived.
pub fn last(count: u32) -> String {
    format!("SELECT 1 FROM documents WHERE key = '{}'", key(count - 1))
}

fn key(number: u32) -> String {
    format!("orders/{number:010}")
}

/// The key and the body of an order with ten items.
fn document(number: u32) -> [String; 2] {
    let (mut random, key) = (StdRng::seed_from_u64(number.into()), key(number));
    let mut item = || {
        let (sku, cents, state) = (random.random::<u128>(), random.random::<u16>(), STATES[random.random_range(0..4)]);
        let lot = random.random::<u64>() >> 12;
        format!(r#"{{"sku":"{sku:032x}","lot":"{lot:013x}","cents":{cents},"state":"{state}"}}"#)
    };
    let items: Vec<String> = (0..10).map(|_| item()).collect();
    let (customer, items) = (random.random::<u128>(), items.join(","));
    let body = format!(r#"{{"key":"{key}","customer":"{customer:032x}","items":[{items}]}}"#);
    [key, body]
}

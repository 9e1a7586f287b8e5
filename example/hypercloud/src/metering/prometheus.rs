//! Collects samples from a Prometheus server that monitors Kubernetes, with one query per column.

use std::collections::BTreeMap;

use microcluster::axum::http::{Method, Uri};
use microcluster::{Error, Result, State};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use super::{Amount, Sample, Usage, buckets};
use crate::{Settings, http};

/// What fills a column of the metering.
struct Column {
    query: &'static str,
    of: fn(&mut Usage) -> &mut Amount,
}

const COLUMNS: [Column; 8] = [
    Column {
        query: "sum by (namespace) (rate(container_cpu_usage_seconds_total{container!=\"\"}[5m]))",
        of: |usage| &mut usage.cpu,
    },
    Column {
        query: "sum by (namespace) (container_memory_working_set_bytes{container!=\"\"})",
        of: |usage| &mut usage.memory,
    },
    Column {
        query: "sum by (namespace) (kube_persistentvolumeclaim_resource_requests_storage_bytes)",
        of: |usage| &mut usage.storage,
    },
    Column {
        query: "sum by (namespace) (kube_pod_container_resource_requests{resource=\"nvidia_com_gpu\"})",
        of: |usage| &mut usage.gpu,
    },
    Column {
        query: "count by (namespace) (kube_service_status_load_balancer_ingress)",
        of: |usage| &mut usage.public_ip,
    },
    Column { query: "count by (namespace) (kube_pod_info)", of: |usage| &mut usage.private_ip },
    Column {
        query: "sum by (namespace) (rate(container_network_receive_bytes_total[5m]))",
        of: |usage| &mut usage.traffic_in,
    },
    Column {
        query: "sum by (namespace) (rate(container_network_transmit_bytes_total[5m]))",
        of: |usage| &mut usage.traffic_out,
    },
];
/// A write with more would hold up others for longer.
const SAMPLES_PER_BATCH: usize = 200;

/// A response of Prometheus.
#[derive(Deserialize)]
struct Answer {
    data: Data,
}

#[derive(Deserialize)]
struct Data {
    result: Vec<Series>,
}

#[derive(Deserialize)]
struct Series {
    metric: BTreeMap<String, String>,
    /// The time and the value.
    value: (f64, String),
}

/// The job on the leader, once a minute.
pub(crate) async fn collect(state: State) -> Result<()> {
    let settings = state.shared::<Settings>();
    let Some(prometheus) = settings.as_ref().and_then(|settings| settings.prometheus.as_ref()) else { return Ok(()) };
    let usages = ask(prometheus).await?;
    let at = crate::now(&state)?.as_second().div_euclid(60) * 60;
    let samples: Vec<_> = usages.into_iter().map(|(namespace, usage)| Sample { namespace, at, usage }).collect();
    let database = state.database()?;
    let zone = buckets::zone(&database).await?;
    for samples in samples.chunks(SAMPLES_PER_BATCH) {
        buckets::add(&database, &zone, samples).await?;
    }
    Ok(())
}

async fn ask(prometheus: &Uri) -> Result<BTreeMap<String, Usage>> {
    let base = prometheus.to_string();
    let mut usages: BTreeMap<String, Usage> = BTreeMap::new();
    for Column { query, of } in COLUMNS {
        let wrong = |reason: String| Error::unavailable(format!("Prometheus returned {reason} for {query}"));
        let encoded = utf8_percent_encode(query, NON_ALPHANUMERIC);
        let address = format!("{}/api/v1/query?query={encoded}", base.trim_end_matches('/')).parse();
        let address = address.map_err(|error| Error::internal("the Prometheus address is invalid").caused_by(error))?;
        let (status, text) = http::send(Method::GET, &address, String::new()).await?;
        if status != 200 {
            return Err(wrong(status.to_string()));
        }
        let response: Answer = serde_json::from_str(&text).map_err(|error| wrong(format!("no result ({error})")))?;
        for Series { mut metric, value: (_, value) } in response.data.result {
            // A division by zero gives `NaN`, which is no amount.
            let amount = value.parse().ok().and_then(|number: f64| Amount::try_from(number).ok());
            if let (Some(namespace), Some(amount)) = (metric.remove("namespace"), amount) {
                *of(usages.entry(namespace).or_default()) = amount;
            }
        }
    }
    Ok(usages)
}

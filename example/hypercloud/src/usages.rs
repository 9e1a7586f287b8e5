//! `kubectl get usages`: each namespace's usage in the current hour, visible according to the namespace's RBAC.

use kube::CustomResource;
use microcluster::db::Consistency;
use microcluster::{Result, State};
use microcluster_apiserver::Source;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::tenancies;

const MEBIBYTE: f64 = 1_048_576.0;

/// The averages of the newest hour.
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(group = "metering.hypercloud", version = "v1", kind = "Usage", namespaced)]
#[kube(printcolumn = r#"{"name": "CPU", "type": "number", "jsonPath": ".spec.cpu"}"#)]
#[kube(printcolumn = r#"{"name": "Memory (MiB)", "type": "integer", "jsonPath": ".spec.memoryMebibytes"}"#)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UsageSpec {
    /// CPU cores.
    pub cpu: f64,
    /// Mebibytes of memory.
    pub memory_mebibytes: i64,
}

/// Reads them from the table of hours.
pub(crate) struct Usages;

impl Source<Usage> for Usages {
    async fn list(&self, state: &State) -> Result<Vec<Usage>> {
        // SQLite takes the other columns from the row with the largest time.
        let sql = format!(
            "SELECT * FROM (SELECT namespace, cpu, memory, max(at) AS at FROM metering_hours GROUP BY namespace) AS hour
             WHERE at >= {}",
            tenancies::visible_from("hour.namespace"));
        let rows: Vec<(String, f64, f64, i64)> =
            state.database()?.query_as(Consistency::Linearizable, &sql, ()).await?;
        let usage = |(namespace, cpu, memory, _): (String, f64, f64, i64)| {
            let spec = UsageSpec { cpu, memory_mebibytes: (memory / MEBIBYTE).round() as i64 };
            let mut usage = Usage::new("now", spec);
            usage.metadata.namespace = Some(namespace);
            usage
        };
        Ok(rows.into_iter().map(usage).collect())
    }

    async fn changed(&self, state: &State) -> Result<()> {
        state.database()?.watch_rows(["metering_hours"]).changed().await?;
        Ok(())
    }
}

//! Completes the health record of a member of 0.1.15 from its status and its metrics. 0.1.17 can remove this.

use std::time::Duration;

use microcluster_client::{Client, DiskStatus, Error, MemberProbe};

use crate::error::Chain;

/// Enough for the checks and the measurements of the application, which the metrics wait for.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Leaves a record of this release unchanged.
pub(super) async fn complete(client: &Client, mut record: MemberProbe) -> Result<MemberProbe, Error> {
    if record.steps.is_some() {
        return Ok(record);
    }
    let client = client.timeout(TIMEOUT);
    let (report, metrics) = tokio::join!(client.daemon_status(), client.metrics());
    record.report = part(&mut record, "report", report)?.map(Box::new);
    let metrics = part(&mut record, "disk", metrics)?.unwrap_or_default();
    record.expiring_credentials = gauge(&metrics, "microcluster_credentials_ending");
    record.disk = disk(&metrics);
    Ok(record)
}

/// Fails if the member has stopped serving since its probe.
fn part<T>(record: &mut MemberProbe, field: &str, response: Result<T, Error>) -> Result<Option<T>, Error> {
    match response {
        Err(error) if error.code() != Some(503) || record.corruption.is_some() => {
            record.missing.insert(field.to_owned(), Chain(&error).to_string());
            Ok(None)
        }
        response => response.map(Some),
    }
}

fn disk(metrics: &str) -> Option<DiskStatus> {
    let (mut disk, fullness) = (DiskStatus::default(), gauge(metrics, "microcluster_disk_full")?);
    disk.free_bytes = gauge(metrics, "microcluster_disk_free_bytes")?;
    disk.size_bytes = gauge(metrics, "microcluster_disk_size_bytes")?;
    (disk.is_full, disk.is_full_for_log) = (fullness > 0, fullness > 1);
    Some(disk)
}

#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
fn gauge(metrics: &str, name: &str) -> Option<u64> {
    metrics.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(' ')?.parse::<f64>().ok()? as u64))
}

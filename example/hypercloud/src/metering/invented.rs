//! Synthetic metering history, for the demo and for benchmarks.

use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan as _};
use microcluster::Result;
use microcluster::db::Database;
use serde_json::json;

use super::buckets::{self, AMOUNTS};
use super::unit::Unit;

/// Buckets in one statement.
const BUCKETS_PER_BATCH: usize = 200_000;

/// Fills the tables with the given number of days of history for these namespaces, up to the current buckets.
///
/// # Errors
/// Fails if the database cannot be written.
pub async fn invent_metering(database: &Database, namespaces: &[String], days: u16) -> Result<()> {
    let zone = buckets::zone(database).await?;
    let now = Timestamp::now();
    let first = now - (i64::from(days) * 24).hours();
    let amounts = AMOUNTS.map(|column| format!("abs(random()) % 64 * {}", step(column))).join(", ");
    let minutes = (now.as_second() - buckets::SECONDS_MINUTES_KEPT).max(first.as_second()).div_euclid(60) * 60;
    let minutes = ("metering_minutes", (minutes..now.as_second()).step_by(60).collect());
    let units = Unit::ALL.map(|unit| (unit.table(), starts(unit, first.as_second(), now.as_second(), &zone)));
    for (table, starts) in units.into_iter().chain([minutes]) {
        let sql = format!(
            "INSERT INTO {table} SELECT start.value, namespace.value, {amounts}
             FROM json_each(?1) AS start, json_each(?2) AS namespace WHERE true ON CONFLICT DO NOTHING"
        );
        for starts in starts.chunks((BUCKETS_PER_BATCH / namespaces.len().max(1)).max(1)) {
            let (starts, namespaces) = (json!(starts).to_string(), json!(namespaces).to_string());
            database.execute(&sql, (starts, namespaces)).await?;
        }
    }
    Ok(())
}

/// The difference between two amounts: an eighth of a core, an address, or 128 MiB.
fn step(column: &str) -> f64 {
    match column {
        "cpu" | "gpu" => 0.125,
        "public_ip" | "private_ip" => 1.0,
        _ => 134_217_728.0,
    }
}

/// The starts of the buckets between two moments that are still kept.
fn starts(unit: Unit, from: i64, to: i64, zone: &TimeZone) -> Vec<i64> {
    let first = unit.start(from.max(to - unit.seconds_kept()), zone);
    std::iter::successors(Some(first), |start| Some(unit.next(*start, zone))).take_while(|start| *start <= to).collect()
}

//! The metering tables. Writing samples recomputes their buckets in the same transaction, so buckets stay correct with
//! concurrent writers and with late or duplicate samples.

use std::collections::{BTreeMap, BTreeSet};

use jiff::tz::TimeZone;
use microcluster::db::{Consistency, Database, Transaction, TransactionBehavior};
use microcluster::{Error, Result, State};
use serde_json::{Value, json};

use super::Sample;
use super::unit::Unit;
use crate::tenancies;

/// The columns with amounts.
pub(super) const AMOUNTS: [&str; 8] =
    ["cpu", "memory", "storage", "gpu", "public_ip", "private_ip", "traffic_in", "traffic_out"];
pub(super) const SECONDS_MINUTES_KEPT: i64 = 2 * 24 * 3600;

/// The schema of the tables. `at` is the start of a bucket, in seconds since 1970. New buckets are adjacent,
/// so a minute of a thousand namespaces changes few pages.
pub(crate) fn schema() -> String {
    let columns = AMOUNTS.map(|column| format!("{column} REAL NOT NULL")).join(", ");
    let table = |name| {
        format!(
            "CREATE TABLE {name} (at INTEGER NOT NULL, namespace TEXT NOT NULL, {columns},
                 PRIMARY KEY (at, namespace)) STRICT, WITHOUT ROWID;\n"
        )
    };
    let with_index = |unit: Unit| {
        let name = unit.table();
        format!("{}CREATE INDEX {name}_namespace ON {name} (namespace, at);\n", table(name))
    };
    let zone = "CREATE TABLE metering_zone (name TEXT NOT NULL) STRICT; INSERT INTO metering_zone VALUES ('UTC');\n";
    [zone.to_owned(), table("metering_minutes")].into_iter().chain(Unit::ALL.map(with_index)).collect()
}

/// The zone in which the buckets begin.
pub(super) async fn zone(database: &Database) -> Result<TimeZone> {
    let name: Option<String> = database.query_as(Consistency::Local, "SELECT name FROM metering_zone", ()).await?.pop();
    parse_zone(&name.unwrap_or_default())
}

/// Sets the zone. Only for a new cluster: old buckets stay where they begin.
pub(crate) async fn set_zone(state: &State, name: &str) -> Result<()> {
    parse_zone(name)?;
    state.database()?.execute("UPDATE metering_zone SET name = ?1", (name,)).await?;
    Ok(())
}

/// Reads the name of a zone, such as `Asia/Seoul`.
pub(crate) fn parse_zone(name: &str) -> Result<TimeZone> {
    let zone = TimeZone::get(name);
    zone.map_err(|error| Error::bad_request(format!("zone={name} is not a time zone like Asia/Seoul: {error}")))
}

/// Stores samples, and computes the buckets again that have them.
pub(super) async fn add(database: &Database, zone: &TimeZone, samples: &[Sample]) -> Result<()> {
    if samples.is_empty() {
        return Ok(());
    }
    let (zone, samples) = (zone.clone(), samples.to_vec());
    let added = database.transaction_with_behavior(TransactionBehavior::Immediate, move |tx| {
        tenancies::update(tx, &samples.iter().map(|sample| sample.namespace.clone()).collect())?;
        let (changes, mut samples) = (tenancies::recent_changes(tx, SECONDS_MINUTES_KEPT)?, samples.clone());
        for sample in &mut samples {
            if let Some((_, predecessor)) = changes.get(&sample.namespace).filter(|(since, _)| sample.at + 60 <= *since)
            {
                sample.namespace.clone_from(predecessor);
            }
        }
        store(tx, &zone, &samples)
    });
    added.await
}

fn store(tx: &Transaction<'_>, zone: &TimeZone, samples: &[Sample]) -> Result<()> {
    let columns = AMOUNTS.join(", ");
    let replaced = AMOUNTS.map(|column| format!("{column} = excluded.{column}")).join(", ");
    let upsert = format!("ON CONFLICT (at, namespace) DO UPDATE SET {replaced}");
    let values = (0..AMOUNTS.len() + 2).map(|place| format!("value ->> {place}")).collect::<Vec<_>>().join(", ");
    let minutes = format!(
        "INSERT INTO metering_minutes (at, namespace, {columns}) SELECT {values} FROM json_each(?1) WHERE true {upsert}"
    );
    let rows: Vec<Value> = samples.iter().map(Sample::row).collect();
    tx.execute(&minutes, [json!(rows).to_string()])?;

    let averages = AMOUNTS.map(|column| format!("avg({column})")).join(", ");
    for unit in Unit::ALL {
        let (table, parts) = (unit.table(), unit.parts_table());
        let sql = format!(
            "INSERT INTO {table} (at, namespace, {columns}) SELECT ?1, namespace, {averages} FROM {parts}
             WHERE at IN (SELECT value FROM json_each(?2)) AND namespace IN (SELECT value FROM json_each(?3))
             GROUP BY namespace {upsert}"
        );
        let mut touched: BTreeMap<i64, BTreeSet<&str>> = BTreeMap::new();
        for sample in samples {
            touched.entry(unit.start(sample.at, zone)).or_default().insert(&sample.namespace);
        }
        for (start, namespaces) in touched {
            tx.execute(&sql, (start, json!(unit.parts(start, zone)).to_string(), json!(namespaces).to_string()))?;
        }
    }
    Ok(())
}

/// The job that deletes old buckets.
pub(crate) async fn expire(state: State) -> Result<()> {
    let kept = Unit::ALL.map(|unit| (unit.table(), unit.seconds_kept()));
    for (table, seconds) in kept.into_iter().chain([("metering_minutes", SECONDS_MINUTES_KEPT)]) {
        state.database()?.execute(&format!("DELETE FROM {table} WHERE at < unixepoch() - ?1"), (seconds,)).await?;
    }
    Ok(())
}

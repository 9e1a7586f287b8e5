//! Reports how close callers are to their limits of records, and when a full one has room again.
//!
//! From 80 % of a limit, `microctl status` names the caller in a warning, which fails no check and fires no alert. The
//! metric `microcluster_operation_limit_usage_ratio` shows the caller that is closest to a limit. At the limit,
//! `Retry-After` says when enough records will have expired. A shorter retention applies only to new records.

use std::time::Duration;

use super::executions::expiry_interval;
use super::owner;
use crate::api::caller::Caller;
use crate::config::OperationLimits;
use crate::db::Consistency;
use crate::error::{Chain, Error, Result};
use crate::membership::tables::request_records::NewRecord;
use crate::membership::tables::request_records::usage::{self, Excess, Relief, Usage};
use crate::membership::upgrade::Replica;
use crate::node::Node;
use crate::state::State;
use crate::support::metrics::Metrics;

const WARNING_RATIO: f64 = 0.8;
const WARNINGS_MAX: u32 = 5;
const REMEDY: &str = "raise the limits with --operation-record-count and --operation-record-bytes \
                      (`operation_records_max`, `operation_bytes_max`)";

/// The 429 for a full caller. The search for its waiting time runs without the write lock.
pub(super) async fn rejection(state: &State, new: &NewRecord, excess: Excess) -> Result<Error> {
    let (node, owner, limits) = (state.node()?, new.owner.clone(), new.limits);
    let until_deleted = |expiry: Duration| expiry + expiry_interval(limits) + Duration::from_secs(1);
    let pause = match node.system_db.read(Consistency::Local, move |db| excess.relief(db, &owner)).await? {
        Relief::AfterRunningRequests => Duration::from_secs(1),
        Relief::At(expires_at) => {
            until_deleted(Duration::from_secs((expires_at - node.now().unix_seconds()).max(0).cast_unsigned()))
        }
        Relief::AfterRetention => until_deleted(limits.retention),
    };
    let seconds = u32::try_from(pause.as_secs()).unwrap_or(u32::MAX);
    let message = format!(
        "this caller has reached the limit of {} recorded operations or {} bytes; try again in {seconds} s. An admin \
         can {REMEDY}, or delete finished records with `microctl operations delete`",
        limits.records, limits.bytes
    );
    Ok(Error::throttled(message).retry_after(seconds))
}

/// The warnings for `status`, as `viewer` may see them.
pub(crate) async fn warnings(state: &State, node: &Node, viewer: &Caller) -> Result<Vec<String>> {
    let limits = state.settings().operation_limits;
    let warning = |usage: &Usage| {
        let name = if owner::sees_all(viewer) { usage.name() } else { "OWNER" };
        let caller =
            if owner::sees_all(viewer) { format!("the records of {name}") } else { "a caller's records".into() };
        format!(
            "{caller} use {:.0} % of their limit ({} of {} operations, {} of {} bytes). At the limit, new requests \
             get 429. To prevent that, {REMEDY}, or run: microctl operations delete '{}' --older-than 1h",
            (usage.ratio(limits) * 100.0).floor(),
            usage.records,
            limits.records,
            usage.bytes,
            limits.bytes,
            name.replace('\'', r"'\''")
        )
    };
    let highest = highest(node, limits, WARNINGS_MAX).await?;
    Ok(highest.iter().filter(|usage| usage.ratio(limits) >= WARNING_RATIO).map(warning).collect())
}

/// Has no label for the caller, because their number is unbounded.
pub(crate) async fn measure(state: &State, node: &Node, into: &Metrics) {
    let limits = state.settings().operation_limits;
    let help = "Highest share of its limit of recorded operations that a caller uses; at about 1, its requests get 429";
    match highest(node, limits, 1).await {
        Ok(highest) => {
            let ratio = highest.first().map_or(0.0, |usage| usage.ratio(limits));
            into.gauge("microcluster_operation_limit_usage_ratio", help).set(ratio);
        }
        Err(error) => tracing::warn!(error = %Chain(&error), "cannot collect the metric of recorded operations"),
    }
}

async fn highest(node: &Node, limits: OperationLimits, count: u32) -> Result<Vec<Usage>> {
    if node.upgrades.check(Replica::Converted).is_err() {
        return Ok(Vec::new());
    }
    Ok(node.system_db.read(Consistency::Local, move |db| usage::highest(db, limits, count)).await?)
}

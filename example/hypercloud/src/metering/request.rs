//! Translates GET `/metering` into one `SELECT`. Caller input is only ever bound as parameters.

use microcluster::db::Value;

use super::buckets::AMOUNTS;
use super::unit::Unit;
use crate::parameters::Parameters;
use crate::response::{ErrorResponse, Result};
use crate::tenancies;

const LIMIT: i64 = 100;
/// The response is in memory at once.
const LIMIT_MAX: i64 = 10_000;

/// What a caller wants to see.
pub(super) struct Request {
    unit: Unit,
    namespace: Option<String>,
    from: i64,
    to: i64,
    /// For `ORDER BY`, from names that are known.
    order: Vec<String>,
    offset: i64,
    limit: i64,
}

impl Request {
    pub fn parse(parameters: &Parameters) -> Result<Request> {
        let limit = parameters.number("limit")?.unwrap_or(LIMIT);
        if limit > LIMIT_MAX {
            return Err(ErrorResponse::bad_request(format!("limit is {LIMIT_MAX} at most; use offset for more")));
        }
        Ok(Request {
            unit: Unit::of_request(parameters.text("timeUnit")),
            namespace: parameters.text("namespace").map(Into::into),
            from: parameters.number("startTime")?.unwrap_or(0),
            to: parameters.number("endTime")?.unwrap_or(i64::MAX),
            order: parameters.all("sort").flat_map(|sort| sort.split(',')).map(order).collect::<Result<_>>()?,
            offset: parameters.number("offset")?.unwrap_or(0),
            limit,
        })
    }

    /// Returns the statement and its parameters. `visible` lists the namespaces that the caller may see; `None` means
    /// all.
    pub fn select(&self, visible: Option<&[String]>) -> (String, Vec<Value>) {
        let table = self.unit.table();
        // Addresses and bytes are whole numbers for clients, also on average.
        let amounts = AMOUNTS.map(|column| match column {
            "cpu" | "gpu" => column.to_owned(),
            whole => format!("round({whole})"),
        });
        let mut conditions = "at BETWEEN ?1 AND ?2".to_owned();
        let mut values = vec![self.from.into(), self.to.into()];
        let mut and = |condition: &str, value: String| {
            values.push(value.into());
            conditions += &format!(" AND {}", condition.replace('?', &format!("?{}", values.len())));
        };
        if let Some(namespace) = &self.namespace {
            and("namespace = ?", namespace.clone());
        }
        if let Some(visible) = visible {
            and("namespace IN (SELECT value FROM json_each(?))", serde_json::json!(visible).to_string());
            conditions += &format!(" AND at >= {}", tenancies::visible_from(&format!("{table}.namespace")));
        }
        let order = self.order.iter().map(String::as_str).chain(["at DESC", "namespace"]).collect::<Vec<_>>();
        let sql = format!(
            "SELECT '{table}/' || at || '/' || namespace, at, namespace, {} FROM {table} WHERE {conditions}
             ORDER BY {} LIMIT {} OFFSET {}",
            amounts.join(", "),
            order.join(", "),
            self.limit,
            self.offset,
        );
        (sql, values)
    }
}

/// One name of `sort` as a part of `ORDER BY`: a name of the response, such as `publicIp`, or `public_ip`.
fn order(sort: &str) -> Result<String> {
    let (name, direction) = sort.strip_prefix('-').map_or((sort, ""), |name| (name, " DESC"));
    let column = match name {
        "meteringTime" | "metering_time" => "at",
        "namespace" | "id" => "namespace",
        name => *AMOUNTS.iter().find(|column| **column == name || in_response(column) == name).ok_or_else(|| {
            let known = AMOUNTS.map(in_response).join(", ");
            ErrorResponse::bad_request(format!(
                "sort={sort} is none of meteringTime, namespace, {known}, with or without -"
            ))
        })?,
    };
    Ok(format!("{column}{direction}"))
}

/// The name of a column in the response.
fn in_response(column: &str) -> String {
    let mut words = column.split('_');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |name, word| name + &word[..1].to_uppercase() + &word[1..])
}

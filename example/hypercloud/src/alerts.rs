//! `/alert`: stores monitoring alerts for tenants in a table.

use std::collections::BTreeMap;

use microcluster::axum::Json;
use microcluster::axum::body::Bytes;
use microcluster::db::Consistency;
use microcluster::{Result as SdkResult, State};
use microcluster_apiserver::LabelSelector;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::body::{self, one_or_more};
use crate::parameters::Parameters;
use crate::person::Person;
use crate::response::{ErrorResponse, Result};
use crate::tenancies;

/// The schema of the table.
pub(crate) const SCHEMA: &str = "CREATE TABLE alerts (
    id INTEGER PRIMARY KEY,
    namespace TEXT NOT NULL,
    name TEXT NOT NULL,
    alert TEXT NOT NULL,
    message TEXT NOT NULL,
    labels TEXT NOT NULL,
    at TEXT NOT NULL DEFAULT (strftime('%FT%TZ'))
) STRICT;
CREATE INDEX alerts_namespace ON alerts (namespace, id);
CREATE INDEX alerts_at ON alerts (at)";

/// `spec.name` is what the alert is about. In alerts of the first release it is the name of the alert, and stays so.
pub(crate) const SUBJECT: &str = "ALTER TABLE alerts ADD COLUMN subject TEXT";

/// Most alerts in one request.
const POSTED_MAX: usize = 1000;
const DAYS_KEPT: u32 = 30;

/// An alert as monitoring sends it.
#[derive(Debug, Deserialize)]
struct NewAlert {
    /// What the alert is about, such as a pod.
    #[serde(default)]
    name: String,
    /// The resource and the kind of the alert, such as `CPU_noti`.
    alert: String,
    namespace: String,
    #[serde(default)]
    message: String,
    #[serde(default)]
    labels: BTreeMap<String, String>,
}

/// A row of the table.
#[derive(Debug, Deserialize)]
struct Stored {
    id: i64,
    name: String,
    alert: String,
    message: String,
    labels: String,
    at: String,
    subject: Option<String>,
}

/// An alert in the webhook of Alertmanager.
#[derive(Debug, Deserialize)]
struct Fired {
    /// `firing` or `resolved`.
    #[serde(default)]
    status: String,
    labels: BTreeMap<String, String>,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
}

/// GET `/alert?namespace=shop&name=till-1&labelSelector=severity%3Dhigh`, the newest first. The selector looks at the
/// newest 1,000.
pub(crate) async fn alerts_list(state: State, person: Person, parameters: Parameters) -> Result<Json<Vec<Value>>> {
    let namespace = parameters.text("namespace");
    let namespace = namespace.ok_or_else(|| ErrorResponse::bad_request("namespace is missing"))?;
    let selector = LabelSelector::parse(parameters.text("labelSelector").unwrap_or_default())?;
    if !person.may("get", "namespaces", Some(namespace)) {
        return Ok(Json(Vec::new()));
    }
    let since = if person.may("list", "namespaces", None) { "0".to_owned() } else { tenancies::visible_from("?1") };
    let sql = format!(
        "SELECT id, name, alert, message, labels, at, subject FROM alerts
         WHERE namespace = ?1 AND (?2 IS NULL OR name = ?2) AND unixepoch(at) >= {since} ORDER BY id DESC LIMIT 1000"
    );
    let database = state.database()?;
    let consistency = Consistency::AtLeast(database.seen_index());
    let stored: Vec<Stored> = database.query_as(consistency, &sql, (namespace, parameters.text("name"))).await?;
    let alerts = stored.into_iter().filter_map(|stored| {
        let Stored { id, name, alert, message, labels, at, subject } = stored;
        let labels: Value = serde_json::from_str(&labels).unwrap_or_default();
        // `CPU_noti` is a notice about the CPU.
        let (resource, kind) = alert.rsplit_once('_').unwrap_or_default();
        selector.accepts(&labels).then(|| {
            let mut shown = json!({
                "kind": "AlertList",
                "apiVersion": "tmax.io/v1",
                "metadata": {
                    "name": name,
                    "namespace": namespace,
                    "resourceVersion": id.to_string(),
                    "creationTimestamp": at,
                    "labels": labels,
                },
                "spec": {"kind": kind, "name": alert, "resource": resource, "message": message},
            });
            if let Some(subject) = subject {
                shown["metadata"]["selfLink"] = format!("/alert?namespace={namespace}&name={subject}").into();
                (shown["spec"]["name"], shown["spec"]["alert"]) = (subject.into(), alert.as_str().into());
            }
            shown
        })
    });
    Ok(Json(alerts.collect()))
}

/// POST `/alert`: one alert, an array, or what the webhook of Alertmanager sends.
pub(crate) async fn alerts_add(state: State, body: Bytes) -> Result<()> {
    let alerts = read(body::json(&body)?)?;
    let sql = "INSERT INTO alerts (namespace, name, alert, message, labels, subject) VALUES (?1, ?2, ?3, ?4, ?5, ?2)";
    let database = state.database()?;
    let added = database.try_transaction(move |tx| {
        tenancies::update(tx, &alerts.iter().map(|alert| alert.namespace.clone()).collect())?;
        alerts.iter().try_for_each(|alert| {
            let labels = json!(alert.labels).to_string();
            tx.execute(sql, (&alert.namespace, &alert.name, &alert.alert, &alert.message, labels)).map(drop)
        })
    });
    Ok(added.await?)
}

fn read(mut body: Value) -> Result<Vec<NewAlert>> {
    let alerts: Vec<NewAlert> = match body.get_mut("alerts") {
        Some(fired) => {
            let fired: Vec<Fired> = one_or_more(fired.take(), "alert", POSTED_MAX)?;
            let fired = fired.into_iter().filter(|alert| alert.status != "resolved");
            fired.map(NewAlert::of_webhook).collect::<Result<_>>()?
        }
        None => one_or_more(body, "alert", POSTED_MAX)?,
    };
    match alerts.iter().any(|alert| alert.namespace.is_empty() || alert.alert.is_empty()) {
        true => Err(ErrorResponse::bad_request("an alert needs a namespace, and a name in \"alert\"")),
        false => Ok(alerts),
    }
}

impl NewAlert {
    fn of_webhook(Fired { labels, mut annotations, .. }: Fired) -> Result<NewAlert> {
        let label = |name: &str| {
            let value = labels.get(name).cloned();
            value.ok_or_else(|| ErrorResponse::bad_request(format!("an Alertmanager alert has no label {name:?}")))
        };
        let (alert, namespace) = (label("alertname")?, label("namespace")?);
        let name = label("pod").or(label("instance")).unwrap_or_else(|_| alert.clone());
        let message = ["message", "description", "summary"].iter().find_map(|name| annotations.remove(*name));
        Ok(NewAlert { name, alert, namespace, message: message.unwrap_or_default(), labels })
    }
}

/// The job that deletes old alerts.
pub(crate) async fn expire(state: State) -> SdkResult<()> {
    let sql = "DELETE FROM alerts WHERE at < strftime('%FT%TZ', 'now', ?1)";
    state.database()?.execute(sql, (format!("-{DAYS_KEPT} days"),)).await?;
    Ok(())
}

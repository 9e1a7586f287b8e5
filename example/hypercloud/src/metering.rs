//! `/metering`: resource usage per namespace, by hour, day, month and year.

mod buckets;
mod invented;
mod prometheus;
mod request;
mod unit;

use std::fmt::Display;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use microcluster::State;
use microcluster::axum::Json;
use microcluster::axum::body::Bytes;
use microcluster::db::Consistency;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};

use crate::body::{self, one_or_more};
use crate::namespaces::visible_names;
use crate::parameters::Parameters;
use crate::person::Person;
use crate::response::{ErrorResponse, Result};
use request::Request;

pub(crate) use buckets::{expire, parse_zone, schema, set_zone};
pub use invented::invent_metering;
pub(crate) use prometheus::collect;
pub use unit::Unit;

/// Most samples in one request: an hour of a hundred namespaces, or a minute of thousands.
const POSTED_MAX: usize = 10_000;
const AGE_MAX: SignedDuration = SignedDuration::from_hours(24);
/// How far the clock of a collector may be ahead.
const AHEAD_MAX: SignedDuration = SignedDuration::from_mins(5);

/// The resource usage of a namespace. In a bucket, the values are averages.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Usage {
    /// CPU cores.
    pub cpu: Amount,
    /// Bytes of memory.
    pub memory: Amount,
    /// Bytes of storage.
    pub storage: Amount,
    /// GPUs.
    pub gpu: Amount,
    /// Public IP addresses.
    pub public_ip: Amount,
    /// Private IP addresses.
    pub private_ip: Amount,
    /// Inbound bytes per second.
    pub traffic_in: Amount,
    /// Outbound bytes per second.
    pub traffic_out: Amount,
}

/// A non-negative number. Integers are serialized without a decimal point, for clients that parse them as integers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize)]
#[serde(try_from = "f64")]
pub struct Amount(pub f64);

/// A bucket in the response.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Metering {
    id: String,
    namespace: String,
    #[serde(flatten)]
    usage: Usage,
    metering_time: String,
}

/// What a collector sends.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct NewSample {
    namespace: String,
    #[serde(flatten)]
    usage: Usage,
    /// Now, if it is left out.
    metering_time: Option<String>,
}

/// What a namespace used in a minute.
#[derive(Clone, Debug)]
struct Sample {
    namespace: String,
    /// The start of the minute, in seconds since 1970.
    at: i64,
    usage: Usage,
}

/// GET `/metering?timeUnit=hour&namespace=shop&sort=-metering_time&limit=10`
pub(crate) async fn metering_list(state: State, person: Person, parameters: Parameters) -> Result<Json<Vec<Metering>>> {
    let request = Request::parse(&parameters)?;
    let database = state.database()?;
    let visible = visible_names(&state, &person).await?;
    let zone = buckets::zone(&database).await?;
    let consistency = Consistency::AtLeast(database.seen_index());
    let (sql, values) = request.select(visible.as_deref());
    let rows = database.query_as(consistency, &sql, values).await?;
    let bucket = |(id, at, namespace, cpu, memory, storage, gpu, public_ip, private_ip, traffic_in, traffic_out)| {
        let usage = Usage { cpu, memory, storage, gpu, public_ip, private_ip, traffic_in, traffic_out };
        Metering { id, namespace, usage, metering_time: local_time(at, &zone) }
    };
    Ok(Json(rows.into_iter().map(bucket).collect()))
}

/// POST `/metering`: one sample or an array.
pub(crate) async fn metering_add(state: State, body: Bytes) -> Result<()> {
    let samples: Vec<NewSample> = one_or_more(body::json(&body)?, "sample", POSTED_MAX)?;
    let database = state.database()?;
    let zone = buckets::zone(&database).await?;
    let now = crate::now(&state)?;
    let samples: Vec<Sample> = samples.into_iter().map(|new| new.check(&zone, now)).collect::<Result<_>>()?;
    Ok(buckets::add(&database, &zone, &samples).await?)
}

impl NewSample {
    fn check(self, zone: &TimeZone, now: Timestamp) -> Result<Sample> {
        if self.namespace.is_empty() {
            return Err(ErrorResponse::bad_request("a sample needs a namespace"));
        }
        let at = self.metering_time.as_deref().map_or(Ok(now), |text| parse_time(text, zone))?;
        if at < now - AGE_MAX || at > now + AHEAD_MAX {
            let message = format!(
                "a sample of {} is from {at}; it is now {now}, and samples may be at most a day old",
                self.namespace
            );
            return Err(ErrorResponse::bad_request(message));
        }
        Ok(Sample { namespace: self.namespace, at: at.as_second().div_euclid(60) * 60, usage: self.usage })
    }
}

impl Sample {
    /// The columns of `metering_minutes`.
    fn row(&self) -> Value {
        let Usage { cpu, memory, storage, gpu, public_ip, private_ip, traffic_in, traffic_out } = &self.usage;
        json!([self.at, self.namespace, cpu, memory, storage, gpu, public_ip, private_ip, traffic_in, traffic_out])
    }
}

/// The start of a bucket in the zone of the cluster. The `Z` is for the console, which cuts it off.
fn local_time(at: i64, zone: &TimeZone) -> String {
    let local = Timestamp::from_second(at).map(|moment| moment.to_zoned(zone.clone()).datetime());
    local.map_or_else(|_| String::new(), |local| format!("{}Z", local.strftime("%FT%T")))
}

/// Reads a time in the format of responses. One with an offset, such as `+00:00`, is that moment in any zone.
fn parse_time(text: &str, zone: &TimeZone) -> Result<Timestamp> {
    let wrong =
        |error: &dyn Display| ErrorResponse::bad_request(format!("meteringTime {text:?} cannot be read: {error}"));
    match text.trim_end_matches('Z').parse::<Timestamp>() {
        Ok(moment) => Ok(moment),
        Err(_) => {
            let local: DateTime = text.trim_end_matches('Z').parse().map_err(|error| wrong(&error))?;
            Ok(local.to_zoned(zone.clone()).map_err(|error| wrong(&error))?.timestamp())
        }
    }
}

impl TryFrom<f64> for Amount {
    type Error = &'static str;

    fn try_from(number: f64) -> Result<Amount, &'static str> {
        (number.is_finite() && number >= 0.0).then_some(Amount(number)).ok_or("an amount must be 0 or more")
    }
}

impl Serialize for Amount {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            // Exact up to 2^53, and larger than every amount of a namespace.
            whole if whole.fract() == 0.0 && whole < 9e15 => serializer.serialize_i64(whole as i64),
            number => serializer.serialize_f64(number),
        }
    }
}

//! All series of one metric, one for each combination of labels.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::{MetricType, TypedMetric};
use prometheus_client::registry::Registry;

/// Most combinations of labels of a metric.
pub(super) const SERIES_MAX: usize = 1_000;
/// The value of all labels of further combinations.
const OTHER: &str = "other";

/// Names and values of the labels, by name.
pub(super) type Labels = Vec<(String, String)>;

/// A metric with all its series.
pub(crate) struct Family<M> {
    help: String,
    make: Box<dyn Fn() -> M + Send + Sync>,
    series: Mutex<BTreeMap<Labels, M>>,
}

/// One series, which is made when it gets its first value.
#[derive(Clone, Debug)]
pub(super) struct Series<M> {
    family: Arc<Family<M>>,
    labels: Labels,
    raw: OnceLock<M>,
}

/// A family for the encoder.
#[derive(Debug)]
struct Shown<M>(Arc<Family<M>>);

/// A family of any type of metric.
pub(super) trait AnyFamily: Any + fmt::Debug + Send + Sync {
    /// Adds the family to what is encoded.
    fn show(self: Arc<Self>, registry: &mut Registry, name: String);
}

impl<M: EncodeMetric + TypedMetric + fmt::Debug + Send + 'static> AnyFamily for Family<M> {
    fn show(self: Arc<Self>, registry: &mut Registry, name: String) {
        let help = self.help.clone();
        registry.register(name, help, Shown(self));
    }
}

impl<M> Family<M> {
    pub fn new(help: &str, make: impl Fn() -> M + Send + Sync + 'static) -> Family<M> {
        // The encoder adds the full stop.
        let help = help.strip_suffix('.').unwrap_or(help).to_owned();
        Family { help, make: Box::new(make), series: Mutex::default() }
    }
}

impl<M: Clone> Family<M> {
    /// The series with these labels.
    pub fn find(&self, labels: &Labels) -> M {
        let mut series = self.series.lock();
        if let Some(existing) = series.get(labels) {
            return existing.clone();
        }
        let labels = match series.len() < SERIES_MAX {
            true => labels.clone(),
            false => labels.iter().map(|(name, _)| (name.clone(), OTHER.to_owned())).collect(),
        };
        series.entry(labels).or_insert_with(&self.make).clone()
    }
}

impl<M: Clone> Series<M> {
    /// The series without labels.
    pub fn of(family: Arc<Family<M>>) -> Series<M> {
        Series { family, labels: Labels::new(), raw: OnceLock::new() }
    }

    pub fn with(self, label: &str, value: String) -> Series<M> {
        let Series { family, mut labels, .. } = self;
        // `le` is the bound of a histogram's range.
        if !is_name(label) || label.starts_with("__") || label == "le" {
            tracing::error!(label, "metric label is not exported: its name may contain only letters, digits and '_'");
        } else {
            match labels.binary_search_by(|(name, _)| name.as_str().cmp(label)) {
                Ok(place) => labels[place].1 = value,
                Err(place) => labels.insert(place, (label.to_owned(), value)),
            }
        }
        Series { family, labels, raw: OnceLock::new() }
    }

    pub fn raw(&self) -> &M {
        self.raw.get_or_init(|| self.family.find(&self.labels))
    }
}

/// Whether a metric or a label can have this name.
pub(super) fn is_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '_';
    name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') && name.chars().all(is_allowed)
}

impl<M> fmt::Debug for Family<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Family").field("help", &self.help).finish_non_exhaustive()
    }
}

impl<M: EncodeMetric + TypedMetric> EncodeMetric for Shown<M> {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        self.0.series.lock().iter().try_for_each(|(labels, metric)| metric.encode(encoder.encode_family(labels)?))
    }

    fn metric_type(&self) -> MetricType {
        M::TYPE
    }

    fn is_empty(&self) -> bool {
        self.0.series.lock().is_empty()
    }
}

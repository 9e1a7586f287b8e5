//! The arguments of a call.

use std::net::IpAddr;
use std::sync::Arc;

use crate::pattern::Pattern;
use crate::value::network::Cidr;
use crate::value::quantity::Quantity;
use crate::value::time::{Duration, Timestamp};
use crate::value::url::Url;
use crate::value::{List, Value};
use crate::{Budget, EvaluationError};

/// Values that have the types of the signature, and what the call may use.
pub(crate) struct Arguments<'a, 'b> {
    pub(crate) name: &'static str,
    pub(crate) values: &'b [Value<'a>],
    /// The second argument, if it is a pattern that does not change.
    pub(crate) pattern: Option<&'b Pattern>,
    pub(crate) budget: &'b mut Budget,
    pub(crate) authorize: &'b dyn Fn(&serde_json::Value) -> bool,
}

/// Writes a method that returns an argument as one type.
macro_rules! accessor {
    ($name:ident, $variant:ident, $result:ty, $read:expr) => {
        pub(crate) fn $name(&self, index: usize) -> Result<$result, EvaluationError> {
            match self.values.get(index) {
                Some(Value::$variant(value)) => Ok($read(value)),
                _ => Err(self.no_overload()),
            }
        }
    };
}

impl<'a, 'b> Arguments<'a, 'b> {
    accessor!(bool, Bool, bool, |value: &bool| *value);
    accessor!(int, Int, i64, |value: &i64| *value);
    accessor!(uint, Uint, u64, |value: &u64| *value);
    accessor!(double, Double, f64, |value: &f64| *value);
    accessor!(text, Text, &'b str, |value: &'b crate::value::Text<'a>| &**value);
    accessor!(bytes, Bytes, &'b [u8], |value: &'b Arc<[u8]>| &**value);
    accessor!(timestamp, Timestamp, Timestamp, |value: &Timestamp| *value);
    accessor!(duration, Duration, Duration, |value: &Duration| *value);
    accessor!(list, List, &'b List<'a>, |value: &'b List<'a>| value);
    accessor!(optional, Optional, Option<&'b Value<'a>>, |value: &'b Option<Arc<Value<'a>>>| value.as_deref());
    accessor!(url, Url, &'b Url, |value: &'b Arc<Url>| &**value);
    accessor!(ip, Ip, IpAddr, |value: &IpAddr| *value);
    accessor!(cidr, Cidr, Cidr, |value: &Cidr| *value);
    accessor!(quantity, Quantity, Quantity, |value: &Quantity| *value);
    accessor!(version, Semver, &'b semver::Version, |value: &'b Arc<semver::Version>| &**value);
    accessor!(format, Format, &'static super::NamedFormat, |value: &&'static super::NamedFormat| *value);

    pub(crate) fn value(&self, index: usize) -> Result<&'b Value<'a>, EvaluationError> {
        self.values.get(index).ok_or_else(|| self.no_overload())
    }

    /// A position or length, which must not be negative.
    pub(crate) fn index(&self, index: usize) -> Result<usize, EvaluationError> {
        let value = self.int(index)?;
        usize::try_from(value).map_err(|_| EvaluationError::OutOfBounds(value))
    }

    pub(crate) fn no_overload(&self) -> EvaluationError {
        EvaluationError::NoSuchOverload(self.name.into())
    }

    pub(crate) fn overflow(&self) -> EvaluationError {
        EvaluationError::Overflow(self.name)
    }
}

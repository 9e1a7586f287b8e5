//! Serde helpers for JSON from Go clients, which send `null` for an empty list or map and `""` for no value.

use std::fmt::Display;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serializer};

/// `null` means the type's default.
pub(super) fn null_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// The empty text means `None`.
pub(super) mod empty_none {
    use super::{Deserialize, Deserializer, Display, FromStr, Serializer};

    pub fn serialize<S: Serializer, T: Display>(value: &Option<T>, serializer: S) -> Result<S::Ok, S::Error> {
        match value {
            Some(value) => serializer.collect_str(value),
            None => serializer.serialize_str(""),
        }
    }

    pub fn deserialize<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
    where
        D: Deserializer<'de>,
        T: FromStr<Err: Display>,
    {
        match Option::<String>::deserialize(deserializer)? {
            Some(text) if !text.is_empty() => text.parse().map(Some).map_err(serde::de::Error::custom),
            _ => Ok(None),
        }
    }
}

/// A duration as a whole number of nanoseconds, for fields in which 0 differs from no value.
pub(super) mod optional_nanoseconds {
    use std::time::Duration;

    pub use super::nanoseconds::serialize;
    use super::{Deserialize, Deserializer};

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
        let negative = |_| serde::de::Error::custom("the duration is negative; give nanoseconds, or 0 for no limit");
        let nanoseconds = Option::<i64>::deserialize(deserializer)?.map(u64::try_from).transpose().map_err(negative)?;
        Ok(nanoseconds.map(Duration::from_nanos))
    }
}

/// A duration as a whole number of nanoseconds; 0 and `null` mean `None`.
pub(super) mod nanoseconds {
    use std::time::Duration;

    use super::{Deserializer, Serializer};

    pub fn serialize<S: Serializer>(value: &Option<Duration>, serializer: S) -> Result<S::Ok, S::Error> {
        let nanoseconds = value.unwrap_or_default().as_nanos();
        serializer.serialize_i64(i64::try_from(nanoseconds).unwrap_or(i64::MAX))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
        Ok(super::optional_nanoseconds::deserialize(deserializer)?.filter(|duration| !duration.is_zero()))
    }
}

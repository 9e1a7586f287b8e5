//! Names, addresses and fingerprints, which are validated when they are parsed.

mod address;
mod certificate_name;
mod cluster_name;
mod fingerprint;
mod host_address;
mod label_text;
mod name;
mod table_pattern;

pub use address::{Address, AddressError};
pub use certificate_name::{CertificateName, CertificateNameError};
pub use cluster_name::{ClusterName, ClusterNameError};
pub use fingerprint::{Fingerprint, FingerprintError};
pub use host_address::{HostAddress, HostAddressError};
pub use label_text::{LabelError, LabelText};
pub use name::{Name, NameError};
pub use table_pattern::{TablePattern, TablePatternError};

/// Serde as text, through `Display` and `FromStr`.
macro_rules! serde_as_text {
    ($type:ty) => {
        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = std::borrow::Cow::<'de, str>::deserialize(deserializer)?;
                text.parse().map_err(serde::de::Error::custom)
            }
        }

        impl TryFrom<String> for $type {
            type Error = <$type as std::str::FromStr>::Err;

            fn try_from(text: String) -> Result<Self, Self::Error> {
                text.parse()
            }
        }

        impl TryFrom<&str> for $type {
            type Error = <$type as std::str::FromStr>::Err;

            fn try_from(text: &str) -> Result<Self, Self::Error> {
                text.parse()
            }
        }
    };
}
pub(crate) use serde_as_text;

//! Control socket requests: bootstrap, join, join tokens, reset and change of address.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::init_config::InitConfig;
use super::lenient;
use super::timestamp::Timestamp;
use crate::{Address, HostAddress, Name, Secret};

/// A request to bootstrap or join a cluster. Both need a name and an address; a join also needs a token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ControlRequest {
    /// Whether to bootstrap a new cluster.
    pub bootstrap: bool,
    /// Application-defined settings.
    #[serde(deserialize_with = "lenient::null_default")]
    pub config: InitConfig,
    /// The token of the cluster to join; empty for a bootstrap.
    #[serde(deserialize_with = "lenient::null_default")]
    pub join_token: Secret,
    /// The cluster address of the new member.
    #[serde(with = "lenient::empty_none")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::empty_or::<Address>"))]
    pub address: Option<Address>,
    /// The name of the new member.
    #[serde(with = "lenient::empty_none")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::empty_or::<Name>"))]
    pub name: Option<Name>,
}

impl ControlRequest {
    /// Creates a request to bootstrap a new cluster with this daemon as its first member.
    #[must_use]
    pub fn bootstrap(name: Name, address: Address) -> Self {
        let (name, address) = (Some(name), Some(address));
        ControlRequest { bootstrap: true, name, address, ..ControlRequest::default() }
    }

    /// Creates a request to join the cluster that issued `token`.
    #[must_use]
    pub fn join(name: Name, address: Address, token: Secret) -> Self {
        let (name, address) = (Some(name), Some(address));
        ControlRequest { join_token: token, name, address, ..ControlRequest::default() }
    }

    /// Sets the application-defined settings.
    #[must_use]
    pub fn with_config(mut self, config: InitConfig) -> Self {
        self.config = config;
        self
    }
}

/// An unused join token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct TokenRecord {
    /// The name that the joining member must have.
    pub name: Name,
    /// The token.
    pub token: Secret,
    /// When the token expires; `0001-01-01T00:00:00Z` means never.
    #[serde(default)]
    pub expires_at: Timestamp,
}

impl TokenRecord {
    /// Creates the entry of a token.
    #[must_use]
    pub fn new(name: Name, token: Secret, expires_at: Timestamp) -> Self {
        TokenRecord { name, token, expires_at }
    }
}

/// A request to create a join token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TokenRequest {
    /// The name that the joining member must have.
    pub name: Name,
    /// The token's lifetime, in nanoseconds on the wire. Defaults to 3 hours; 0 means that it never expires.
    #[serde(default, with = "lenient::optional_nanoseconds", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::nanoseconds"))]
    pub expire_after: Option<Duration>,
}

/// A request to reset a daemon to the uninitialised state, so that it can join or bootstrap a cluster
/// again. The other members are not consulted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct ResetRequest {
    /// Delete the database instead of keeping it in `database.removed`.
    pub delete_data: bool,
    /// Reset the daemon even if it is a member of a working cluster.
    pub force: bool,
}

impl ResetRequest {
    /// Sets whether to delete the database instead of keeping it in `database.removed`.
    #[must_use]
    pub fn delete_data(mut self, delete_data: bool) -> Self {
        self.delete_data = delete_data;
        self
    }

    /// Sets whether to reset the daemon even if it is a member of a working cluster.
    #[must_use]
    pub fn force(mut self, force: bool) -> Self {
        self.force = force;
        self
    }
}

/// A request to change a member's cluster address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct AddressRequest {
    /// The new address, at which the other members reach this one, as `IP:PORT` or `HOST:PORT`.
    pub address: HostAddress,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_fields_of_a_control_request_are_optional() {
        let empty: ControlRequest = serde_json::from_str("{}").unwrap();
        assert_eq!(empty, ControlRequest::default());
        let text = r#"{"bootstrap":true,"config":null,"join_token":"","address":"127.0.0.1:9001","name":""}"#;
        let request: ControlRequest = serde_json::from_str(text).unwrap();
        assert_eq!(request.address, Some("127.0.0.1:9001".parse().unwrap()));
        assert_eq!((request.name, request.config.len()), (None, 0));
    }

    #[test]
    fn a_control_request_round_trips_and_hides_its_token() {
        let name: Name = "c2".parse().unwrap();
        let address: Address = "[::1]:9000".parse().unwrap();
        let request = ControlRequest::join(name, address, "tok".into());
        let json = serde_json::to_string(&request).unwrap();
        assert!(json.contains(r#""join_token":"tok","address":"[::1]:9000","name":"c2""#), "{json}");
        assert_eq!(serde_json::from_str::<ControlRequest>(&json).unwrap(), request);
        assert!(!format!("{request:?}").contains("tok\""));
    }

    #[test]
    fn a_token_request_counts_nanoseconds() {
        let parsed = |text: &str| serde_json::from_str::<TokenRequest>(text);
        let three_hours = parsed(r#"{"name":"x","expire_after":10800000000000}"#).unwrap();
        assert_eq!(three_hours.expire_after, Some(Duration::from_hours(3)));
        assert_eq!(parsed(r#"{"name":"x"}"#).unwrap().expire_after, None);
        assert_eq!(parsed(r#"{"name":"x","expire_after":0}"#).unwrap().expire_after, Some(Duration::ZERO));
        assert!(parsed(r#"{"name":"x","expire_after":-1}"#).is_err());
        assert!(parsed(r#"{"name":5}"#).is_err());
        assert!(parsed(r#"{"expire_after":1}"#).is_err());
        assert!(serde_json::to_string(&three_hours).unwrap().contains("10800000000000"));
    }
}

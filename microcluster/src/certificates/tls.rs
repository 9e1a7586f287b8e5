//! Key pairs and the server-side TLS configuration. The client side is in `microcluster_client`.
//!
//! Members request the server name `member.microcluster`, and receive the peer's own certificate. Other clients receive
//! the cluster certificate, which can therefore be rotated while members are down.

mod acceptor;
mod authority;
mod built_in_ca;
mod ca_settings;
mod chain_expiry;
mod former_pairs;
mod key_encoding;
mod key_pair;
mod key_pair_files;
mod key_pair_validation;
pub(crate) mod listener_names;
mod server;
mod sni;

pub(crate) use acceptor::Acceptor;
pub(crate) use built_in_ca::BuiltInCa;
pub(crate) use ca_settings::CaSettings;
pub(crate) use chain_expiry::limiting_ca;
pub(crate) use former_pairs::FormerPairs;
pub(crate) use key_encoding::with_generated_encoding;
pub(crate) use key_pair::{
    CLUSTER_NAME, Certificate, CertificateError, DateError, Generate, KeyPair, KeyPairError, SharedPair,
};
pub(crate) use key_pair_files::{
    LoadError, check_changeable, finish_installs, install, load, load_with_origin, remove,
};
pub(crate) use key_pair_validation::{Rejection, check, client_rejection};
pub use server::TlsVersion;
pub(crate) use server::{
    CertificateCell, ClusterResolver, MEMBER_SERVER_NAME, TICKET_SERVER_NAME, TicketKey, server_config,
    server_config_since,
};
pub(crate) use sni::{PairFiles, SniPair, for_server_name};

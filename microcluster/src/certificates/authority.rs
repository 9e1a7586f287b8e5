//! Describes the CA of the cluster certificate, for clients that follow its renewals.

use std::net::IpAddr;

use microcluster_client::ClusterAuthority;

use crate::certificates::tls::SharedPair;

/// `None` for a certificate without a CA.
pub(super) fn describe(SharedPair { pair, authority }: &SharedPair) -> Option<ClusterAuthority> {
    if authority.is_empty() {
        return None;
    }
    // A CA may put loopback names into many certificates, so any other name identifies the cluster better.
    let is_loopback = |name: &String| name == "localhost" || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let name = pair.certificate.server_names().map(|name| name.to_str().into_owned()).min_by_key(is_loopback)?;
    Some(ClusterAuthority::new(authority.clone(), name, pair.fingerprint()))
}

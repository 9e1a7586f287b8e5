//! Exposes cluster members as objects, for `kubectl get members`.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use microcluster::client::{Member, MemberStatus, Name};
use microcluster::{Result, State};
use parking_lot::Mutex;
use serde_json::{Value, json};
use time::OffsetDateTime;
use x509_parser::pem::parse_x509_pem;

use crate::kind::crd::MEMBERS;
use crate::store::application_source::{AnySource, Source};
use crate::wire::object::timestamp;

/// How often watches ask the members.
const INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for one member's response.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);
/// A certificate is valid since a day before it was made, because clocks differ.
const VALID_BEFORE: Duration = Duration::from_hours(24);

/// Asks the members.
#[derive(Debug, Default)]
struct Members {
    /// The versions of the application that they last reported.
    versions: Mutex<BTreeMap<Name, String>>,
}

/// The objects of the kind [`MEMBERS`].
pub(crate) fn source() -> AnySource {
    AnySource::new::<Value, _>(MEMBERS, false, Members::default())
}

impl Source<Value> for Members {
    async fn list(&self, state: &State) -> Result<Vec<Value>> {
        let members = state.members().await?;
        let responding = members.iter().filter(|member| member.status != MemberStatus::Unreachable);
        let reported = join_all(responding.map(|member| version(state, &member.name))).await;
        let versions = {
            let mut versions = self.versions.lock();
            versions.retain(|name, _| members.iter().any(|member| member.name == *name));
            versions.extend(reported.into_iter().flatten());
            versions.clone()
        };
        Ok(members.iter().map(|member| object(member, versions.get(&member.name))).collect())
    }

    async fn changed(&self, _state: &State) -> Result<()> {
        tokio::time::sleep(INTERVAL).await;
        Ok(())
    }
}

/// The version of the application that a member runs.
async fn version(state: &State, name: &Name) -> Option<(Name, String)> {
    if state.name().as_ref() == Some(name) {
        return Some((name.clone(), state.version().to_owned()));
    }
    let member = state.connect().ok()?.member(name.as_str()).ok()?;
    let status = member.client.timeout(MEMBER_TIMEOUT).status().await.ok()?;
    Some((name.clone(), status.version))
}

fn object(member: &Member, version: Option<&String>) -> Value {
    json!({
        "apiVersion": "cluster.microcluster/v1",
        "kind": "Member",
        "metadata": {
            "name": member.name,
            "labels": Some(&member.labels).filter(|labels| !labels.is_empty()),
            "creationTimestamp": made_at(&member.certificate).map(timestamp),
        },
        "spec": {"address": member.address},
        "status": {"role": member.role, "state": member.status, "version": version},
    })
}

/// When a member got its certificate, which it does when it joins.
fn made_at(certificate: &str) -> Option<OffsetDateTime> {
    let (_, pem) = parse_x509_pem(certificate.as_bytes()).ok()?;
    let valid_since = pem.parse_x509().ok()?.validity().not_before.to_datetime();
    Some(valid_since + VALID_BEFORE)
}

//! Elections by a `Lease` of the API server under faults: no two candidates lead at the same time.
//!
//! As in client-go, a candidate takes the lease when it has seen the same version for a whole duration, and leads for
//! one duration from the request with which it has taken or renewed the lease.

use std::time::Duration;

use http::Method;
use rand::RngExt;
use serde_json::json;

use crate::histories::clients::Session;
use crate::histories::kubernetes::{self, version_of};
use crate::histories::{assert_none, test_bed};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
const CANDIDATES: usize = 6;
const DURATION_NS: u64 = 500_000_000;
const PAUSE_MAX: Duration = Duration::from_millis(150);

/// A time in which a candidate takes itself for the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Tenure {
    from: u64,
    until: u64,
    candidate: usize,
}

#[tokio::test]
async fn a_lease_has_one_holder_at_a_time() {
    let (mut bed, members) = kubernetes::start().await;
    let candidates = bed.run.clients(CANDIDATES, &members, &mut bed.random, campaign);
    bed.disturb().await;
    let mut tenures = candidates.join_all().await.concat();
    tenures.sort_unstable();
    let changes = tenures.windows(2).filter(|pair| pair[0].candidate != pair[1].candidate).count();
    println!("leases: {} checked tenures, {changes} changes of the holder", tenures.len());
    assert_none(&overlaps(&tenures));
    test_bed::assert_whole(&bed.cluster).await;

    let first = *tenures.first().expect("a candidate has led");
    let planted = Tenure { candidate: CANDIDATES, ..first };
    assert_eq!(overlaps(&[first, planted]), [(first, planted)]);
}

async fn campaign(mut session: Session) -> Vec<Tenure> {
    let (candidate, mut tenures) = (session.number, Vec::new());
    // The version of the lease, since when this candidate knows it, and the version of its own last write.
    let (mut version, mut seen_at, mut written) = (0, 0, None);
    while session.continues(PAUSE_MAX).await {
        let (member, path) = (session.member(), format!("{LEASES}/leader"));
        let (span, outcome, lease) = session.observe(kubernetes::send(&member, Method::GET, &path, None)).await;
        if !outcome.is_certain() {
            continue;
        }
        let present = lease.as_ref().map_or(0, version_of);
        if present != version {
            (version, seen_at) = (present, span.ended);
        }
        // Sometimes a holder gives up, so that the others race for the lease.
        written = written.filter(|_| session.random.random_bool(0.9));
        if written != Some(version) && span.ended < seen_at + DURATION_NS {
            continue;
        }
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "leader"},
            "spec": {"holderIdentity": format!("{candidate}-{}", session.run.new_number())},
        });
        let (span, _, response) = session.observe(kubernetes::write(&member, LEASES, lease, version)).await;
        written = response;
        let tenure = Tenure { from: span.ended, until: span.begun + DURATION_NS, candidate };
        if written.is_some() && tenure.from < tenure.until {
            tenures.push(tenure);
        }
    }
    tenures
}

/// The pairs of tenures of different candidates that share a moment. The tenures are sorted.
fn overlaps(tenures: &[Tenure]) -> Vec<(Tenure, Tenure)> {
    let mut pairs = Vec::new();
    for (index, earlier) in tenures.iter().enumerate() {
        let beside = tenures[index + 1..].iter().take_while(|later| later.from < earlier.until);
        pairs.extend(beside.filter(|later| later.candidate != earlier.candidate).map(|later| (*earlier, *later)));
    }
    pairs
}

//! A certificate counts as expiring when a CA in its chain does.

use microcluster::testing::Cluster;
use microcluster_client::{KeyPair, Timestamp};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa};
use time::{Duration, OffsetDateTime};

use super::{microctl, set};

#[tokio::test]
async fn the_status_and_the_metric_have_the_first_expiry_in_the_chain() {
    let (now, key) = (OffsetDateTime::now_utc(), || rcgen::KeyPair::generate().unwrap());
    let params = |name: &str, from_day, to_day| {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        (params.not_before, params.not_after) = (now + Duration::days(from_day), now + Duration::days(to_day));
        params.is_ca = if name == "leaf" { IsCa::NoCa } else { IsCa::Ca(BasicConstraints::Unconstrained) };
        params
    };
    let cluster = Cluster::start(1, |builder| builder).await;
    let member = cluster.member(0);
    let root = CertifiedIssuer::self_signed(params("root", -900, 900), key()).unwrap();
    // The last case is a cross-signed certificate that had expired before the leaf was issued.
    for (upper_days, lower_days, has_ca, expected) in
        [(800, 10, true, Some("lower")), (10, 800, false, Some("upper")), (-50, 800, false, None)]
    {
        let upper = CertifiedIssuer::signed_by(params("upper", -800, upper_days), key(), &root).unwrap();
        let lower = CertifiedIssuer::signed_by(params("lower", -800, lower_days), key(), &upper).unwrap();
        let key = key();
        let cert = [params("leaf", -1, 300).signed_by(&key, &lower).unwrap().pem(), lower.pem(), upper.pem()].concat();
        let ca = if has_ca { root.pem() } else { String::new() };
        set(member, "cluster", &KeyPair { cert, key: key.serialize_pem().into(), ca }).await;

        let seconds = (now + Duration::days(if expected.is_some() { 10 } else { 300 })).unix_timestamp();
        let reported = member.client().daemon_status().await.unwrap().certificates;
        assert_eq!(Some(reported[0].expires_at), Timestamp::from_unix_seconds(seconds));
        let metrics = member.client().metrics().await.unwrap();
        let sample = format!("microcluster_certificate_expiry_timestamp_seconds{{certificate=\"cluster\"}} {seconds}");
        assert!(metrics.contains(&sample), "{metrics}");
        let status = microctl(member, "status").await.stdout;
        match expected {
            Some(ca) => assert!(status.contains(&format!("(through its CA, CN={ca}) expires in 9 days")), "{status}"),
            None => assert!(!status.contains("expire"), "{status}"),
        }
    }
}

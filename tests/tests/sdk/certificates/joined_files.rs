//! PEM files that were joined, indented or truncated.

use cluster_tests::self_signed;
use microcluster::testing::{Cluster, address_free};
use microcluster_client::KeyPair;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa};

use super::{curl_accepts, file, microctl, server, set};

#[tokio::test]
async fn a_chain_is_installed_whole_or_not_at_all() {
    let cluster = Cluster::start(1, |builder| builder).await;
    let (member, key) = (cluster.member(0), || rcgen::KeyPair::generate().unwrap());
    let authority = |name: &str| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
    };
    let root = CertifiedIssuer::self_signed(authority("root"), key()).unwrap();
    let issuer = CertifiedIssuer::signed_by(authority("middle"), key(), &root).unwrap();
    let (key, params) = (key(), CertificateParams::new([member.address().ip().to_string()]).unwrap());
    let (leaf, middle) = (params.signed_by(&key, &issuer).unwrap().pem(), issuer.pem());
    let pair = |cert: String| KeyPair { cert, key: key.serialize_pem().into(), ca: String::new() };
    let (name, whole) = ("cluster".parse().unwrap(), format!("{leaf}{middle}"));

    let indented: String = middle.lines().map(|line| format!("  {line}\n")).collect();
    for joined in
        [format!("{}{middle}", leaf.trim_end()), format!("\u{feff}{leaf}\u{feff}{middle}"), leaf.clone() + &indented]
    {
        set(member, "cluster", &self_signed("other.example")).await;
        member.client().set_certificate(&name, &pair(joined.clone())).await.unwrap();
        assert_eq!(file(member, "cluster.crt"), whole);
        set(member, "cluster", &pair(joined)).await;
        assert!(curl_accepts(member.address(), &root.pem()).await);
    }

    let without_line = middle.replace(&format!("{}\n", middle.lines().nth(3).unwrap()), "");
    for (rest, cause) in [(&middle[40..], "only 1 of 2"), (&middle[..200], "only 1 of 2"), (&without_line, "section 2")]
    {
        let error = member.client().set_certificate(&name, &pair(format!("{leaf}{rest}"))).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
        assert_eq!(file(member, "cluster.crt"), whole);
    }
}

#[tokio::test]
async fn a_member_starts_with_an_incomplete_file_and_reports_it() {
    let (dir, pair, address) = (tempfile::tempdir().unwrap(), self_signed("web.example"), address_free());
    let [certificate, key] = ["web.crt", "web.key"].map(|name| dir.path().join(name));
    std::fs::write(&certificate, &pair.cert).unwrap();
    std::fs::write(&key, pair.key.expose()).unwrap();
    let path = certificate.clone();
    let mut cluster =
        Cluster::start(1, move |builder| builder.server("web", server(address).sni_certificate(&certificate, &key)))
            .await;
    let member = cluster.member_mut(0);
    member.stop().await;
    std::fs::write(&path, format!("{}{}", pair.cert, &pair.cert[40..])).unwrap();
    member.start().await;
    let status = microctl(member, "status --check").await;
    assert!(status.code != Some(0) && status.stdout.contains("web.crt is incomplete"), "{status:?}");
}

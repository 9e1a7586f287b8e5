//! Mistakes in configuration files keep a new daemon from starting, but not a member.

use std::assert_matches;
use std::fs;

use cluster_tests::{TestCluster, address_free, microctl};
use microcluster::{Issuers, StartError};
use serde_json::json;

use super::{Site, send};

#[tokio::test]
async fn a_member_starts_with_them_and_denies_the_access_in_doubt() {
    let site = Site::new().await;
    let [issuers, policy] = ["issuers.yaml", "policy.yaml"].map(|name| site.folder.path().join(name));
    let rules = "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:\n- level: None\n";
    fs::write(&policy, rules).unwrap();
    let mut daemon = site.daemon("c1", address_free());
    daemon.add_arguments(["--audit-policy", policy.to_str().unwrap()]);
    let mut cluster = TestCluster::of(vec![daemon]).await;
    let daemon = &mut cluster.members[0];
    assert!(daemon.stop().await.success());

    let (corp, partner) = (site.corp.issuer().url.clone(), site.partner.issuer().url.clone());
    let text = format!(
        "- {{name: corp, url: '{corp}', audience: cluster, name-claim: email, groups: {{ops: viewers, ops: admins}}}}\n\
         - {{name: partner, url: '{partner}', audience: cluster, name-claim: email, require: {{hd: }}}}\n"
    );
    fs::write(&issuers, text).unwrap();
    fs::write(&policy, format!("{rules}  users:\n")).unwrap();
    let config = daemon.dir().join("daemon.yaml");
    fs::write(&config, fs::read_to_string(&config).unwrap() + "note: a\nnote: b\n").unwrap();
    daemon.start_again().await;

    let (operator, outsider) =
        (site.corp.issuer().token(json!({"groups": ["ops"]})), site.partner.issuer().token(json!({})));
    assert_eq!(send(daemon, "GET /core/1.0/whoami", &operator).await.metadata()["groups"], json!(["corp:ops"]));
    assert_eq!(send(daemon, "GET /core/1.0/whoami", &outsider).await.status, 401);
    let status = microctl(daemon, &["status", "--check"]).await;
    assert_ne!(status.code, Some(0));
    for mistake in ["`ops`", "`hd`", "`users`", "`note`"] {
        assert!(status.stdout.contains(mistake), "{mistake}: {status:?}");
    }

    let new = microcluster::Daemon::builder(site.folder.path().join("new")).issuers(Issuers::read(&issuers).unwrap());
    let error = new.start().await.unwrap_err();
    assert_matches!(&error, StartError::Setting { reason } if reason.contains("issuers.yaml"), "{error}");
}

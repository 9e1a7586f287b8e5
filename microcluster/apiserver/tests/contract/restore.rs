//! Credentials stay with their cluster: in a copy, in a dump, and across a restore.

use std::io::Cursor;

use microcluster::axum::http::Method;
use microcluster::client::{Address, Identity, RestoreOptions, RestoreReport};
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster_apiserver::ApiServer;
use rcgen::KeyPair;
use serde_json::{Value, json};

use crate::certificates::signed;
use crate::send::Api;

const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";

struct Site {
    cluster: Cluster,
    address: Address,
}

impl Site {
    async fn start() -> Site {
        let address = address_free();
        let module = ApiServer::new().kubernetes_kinds().listen(address.to_string());
        Site { cluster: Cluster::start(1, move |builder| builder.module(module.clone())).await, address }
    }

    /// Lets the service account `bot` and the user `ann` read Secrets.
    async fn with_access() -> Site {
        let site = Site::start().await;
        site.admin().create(ACCOUNTS, json!({"metadata": {"name": "bot"}})).await;
        let subjects =
            json!([{"kind": "ServiceAccount", "name": "bot", "namespace": "default"}, {"kind": "User", "name": "ann"}]);
        let role = json!({"kind": "ClusterRole", "name": "edit"});
        site.admin().create(BINDINGS, json!({"metadata": {"name": "b"}, "roleRef": role, "subjects": subjects})).await;
        site
    }

    fn admin(&self) -> Api {
        Api::new(self.cluster.member(0), self.address)
    }

    async fn token(&self) -> String {
        let created = self.admin().create(&format!("{ACCOUNTS}/bot/token"), json!({"spec": {}})).await;
        created["status"]["token"].as_str().expect("a token").to_owned()
    }

    async fn status_with_token(&self, token: &str) -> u16 {
        Api::with_token(self.cluster.member(0), self.address, token).call("GET", SECRETS, Value::Null).await.0
    }

    async fn status_with_certificate(&self, identity: &Identity) -> u16 {
        Api::with_identity(self.cluster.member(0), self.address, identity).call("GET", SECRETS, Value::Null).await.0
    }

    async fn backup(&self) -> Vec<u8> {
        let (mut chunks, mut bytes) = (self.cluster.member(0).client().backup(false).await.expect("a backup"), vec![]);
        while let Some(chunk) = chunks.next().await {
            bytes.extend_from_slice(&chunk.expect("a chunk"));
        }
        bytes
    }

    async fn restore(&self, file: &[u8], users: bool) -> RestoreReport {
        self.cluster.member(0).client().restore(Cursor::new(file.to_vec()), users).await.expect("a restore")
    }

    async fn restore_accepting_access(&self, file: &[u8], users: bool) -> RestoreReport {
        let mut options = accepting_access();
        options.with_users = users;
        self.cluster.member(0).client().restore_with(Cursor::new(file.to_vec()), &options).await.expect("a restore")
    }

    async fn accepts(&self, token: &str) {
        eventually("the token is accepted", async || match self.status_with_token(token).await {
            200 => Ok(()),
            status => Err(status),
        })
        .await;
    }
}

fn accepting_access() -> RestoreOptions {
    let mut options = RestoreOptions::default();
    options.accepts_access = true;
    options
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_shares_no_tokens_with_the_original_unless_it_takes_over_the_users() {
    let (production, drill) = tokio::join!(Site::with_access(), Site::start());
    let token = production.token().await;
    let backup = production.backup().await;
    let report = drill.restore_accepting_access(&backup, false).await;
    assert!(report.warnings.iter().any(|warning| warning.contains("apiserver_keys")), "{report:?}");
    let drill_token = drill.token().await;
    drill.accepts(&drill_token).await;
    assert_eq!(production.status_with_token(&drill_token).await, 401);
    assert_eq!(drill.status_with_token(&token).await, 401);

    drill.restore_accepting_access(&backup, true).await;
    eventually("the copy has the certificate of the original", async || {
        let certificate = |site: &Site| site.cluster.member(0).state().cluster_certificate();
        (certificate(&drill) == certificate(&production)).then_some(()).ok_or("not yet")
    })
    .await;
    drill.accepts(&token).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_signing_key_is_not_in_a_dump_and_can_be_rotated() {
    let site = Site::with_access().await;
    let (old, client) = (site.token().await, site.cluster.member(0).client());
    let (mut chunks, mut dump) = (client.sql_dump_stream().await.expect("a dump"), Vec::new());
    while let Some(chunk) = chunks.next().await {
        dump.extend_from_slice(&chunk.expect("a chunk"));
    }
    let text = String::from_utf8_lossy(&dump);
    assert!(text.contains("CREATE TABLE apiserver_keys") && !text.contains("INSERT INTO \"apiserver_keys\""));
    site.restore(&dump, false).await;
    site.accepts(&old).await;

    let backup = site.backup().await;
    client.query::<()>(Method::POST, "/apiserver/1.0/signing-key", ()).await.expect("a rotation");
    let new = site.token().await;
    assert_eq!([site.status_with_token(&old).await, site.status_with_token(&new).await], [401, 200]);
    site.restore(&backup, false).await;
    site.accepts(&new).await;
    assert_eq!(site.status_with_token(&old).await, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_keeps_certificates_revoked_and_brings_back_other_access_only_if_that_is_accepted() {
    let site = Site::with_access().await;
    let (admin, member) = (site.admin(), site.cluster.member(0));
    let revoked = signed(&admin, &KeyPair::generate().expect("a key"), "before").await;
    assert_eq!(site.status_with_certificate(&revoked).await, 200);
    let (token, backup) = (site.token().await, site.backup().await);
    member.app().sql("DELETE FROM apiserver_certificates").await.expect("a revocation");
    let later = signed(&admin, &KeyPair::generate().expect("a key"), "after").await;
    for path in [format!("{ACCOUNTS}/bot"), format!("{BINDINGS}/b")] {
        assert_eq!(admin.call("DELETE", &path, Value::Null).await.0, 200);
    }

    let error = member.client().restore(Cursor::new(backup.clone()), false).await.expect_err("a rejection");
    let expected =
        "ClusterRoleBinding b, ServiceAccount default/bot. Nothing was changed. Repeat it with --accept-access";
    assert!(error.code() == Some(409) && error.to_string().contains(expected), "{error}");
    assert_eq!(site.status_with_token(&token).await, 401);

    let report = site.restore_accepting_access(&backup, false).await;
    assert_eq!(report.restored_access, ["ClusterRoleBinding b", "ServiceAccount default/bot"]);
    site.accepts(&token).await;
    assert_eq!([site.status_with_certificate(&revoked).await, site.status_with_certificate(&later).await], [403, 200]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_access_that_was_taken_away_stops_a_restore_or_its_undoing() {
    let site = Site::with_access().await;
    let (admin, client, backup) = (site.admin(), site.cluster.member(0).client(), site.backup().await);
    let path = format!("{BINDINGS}/b");
    let (_, mut binding) = admin.call("GET", &path, Value::Null).await;
    binding["subjects"].as_array_mut().expect("subjects").push(json!({"kind": "User", "name": "bob"}));
    assert_eq!(admin.call("PUT", &path, binding).await.0, 200);
    let built_in = "/apis/rbac.authorization.k8s.io/v1/clusterroles/system:aggregate-to-admin";
    let (_, mut role) = admin.call("GET", built_in, Value::Null).await;
    role["rules"] = json!([]);
    assert_eq!(admin.call("PUT", built_in, role).await.0, 200);
    site.restore(&backup, false).await;
    assert_eq!(client.restore_replaced().await.expect("an undo").restored_access, ["ClusterRoleBinding b"]);

    site.restore(&backup, false).await;
    assert_eq!(admin.call("DELETE", &path, Value::Null).await.0, 200);
    assert_eq!(client.restore_replaced().await.expect_err("a rejection").code(), Some(409));
    client.restore_replaced_with(&accepting_access()).await.expect("an undo");
    assert_eq!(admin.call("GET", &path, Value::Null).await.0, 200);
}

/// Such a restore drops the module's tables, and with them the key.
#[tokio::test(flavor = "multi_thread")]
async fn undoing_the_restore_of_a_foreign_file_brings_the_credentials_back() {
    let site = Site::with_access().await;
    let (token, member) = (site.token().await, site.cluster.member(0));
    site.restore(b"CREATE TABLE wrong (a);", false).await;
    eventually("the module has its tables again", async || member.app().sql("SELECT 1 FROM apiserver_keys").await)
        .await;
    member.client().restore_replaced().await.expect("an undo");
    site.accepts(&token).await;
}

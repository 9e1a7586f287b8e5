//! Grants and revokes the access of each row of the table. A row's user, namespace and roles all have its name.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use microcluster::Name;
use microcluster::axum::body::Bytes;
use microcluster::axum::http::{HeaderName, Method};
use microcluster::client::{Address, Client, CredentialKind, Identity, Invitation, ServerTrust, UserRequest};
use microcluster::db::{Consistency, Database};
use microcluster::testing::{Cluster, Member};
use rcgen::KeyPair;
use ring::hmac;
use serde_json::{Value, json};

use super::application::Product;
use crate::certificates::signed_for;
use crate::send::Api;

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
/// Enough to open the streams of a row, also on a slow machine.
const LIFETIME: Duration = Duration::from_secs(8);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Credential {
    /// The credentials of a user of the cluster.
    Token,
    Session,
    Certificate,
    Member,
    /// The token of a service account.
    Account,
    /// A certificate from a `CertificateSigningRequest`.
    Signed,
    /// A user's token with impersonation.
    AsUser,
    AsAccount,
    /// Accepted by the application's authenticator.
    Badge,
    /// Accepted by an `Access::check`.
    Ticket,
    SingleUse,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Revoke {
    Credential,
    Expiry,
    User,
    Member,
    Account,
    Namespace,
    BoundSecret,
    SigningKey,
    Impersonation,
    Binding,
    Role,
    ClusterBinding,
    AggregatedRole,
    InApplication,
    Never,
}

/// The clients of one row. They connect to a follower, and the leader revokes.
pub struct Clients {
    pub api: Client,
    pub core: Client,
    /// The prefix of the application's routes that accept the credential.
    pub routes: &'static str,
}

pub struct Site {
    pub cluster: Cluster,
    pub product: Arc<Product>,
    admin: Api,
}

impl Site {
    pub async fn start(members: usize, product: Arc<Product>) -> Site {
        let described = product.clone();
        let cluster = Cluster::start(members, move |builder| described.describe(builder)).await;
        let admin = Api::new(cluster.member(0), api_address(cluster.member(0)));
        Site { cluster, product, admin }
    }

    pub async fn admit(&self, name: &str, credential: Credential, revoke: Revoke) -> Clients {
        let account = json!({"kind": "ServiceAccount", "name": "bot", "namespace": name});
        let user = |name: &str| json!({"kind": "User", "name": name});
        self.admin.create(&format!("/api/v1/namespaces/{name}/serviceaccounts"), named("bot", json!({}))).await;
        let subjects = match credential {
            Credential::Account | Credential::AsAccount => account,
            Credential::AsUser => user(&format!("{name}-other")),
            _ => user(name),
        };
        self.grant(name, subjects, revoke).await;
        let (mut identity, mut headers) = (None, Vec::new());
        let bearer = |token: String| ("authorization", format!("Bearer {token}"));
        match credential {
            Credential::Token => headers.push(bearer(self.token(name, revoke).await)),
            Credential::Session => headers.push(("cookie", self.session(name, revoke).await)),
            Credential::Certificate => identity = Some(self.certificate(name, revoke).await),
            Credential::Member => {
                let read = |file| std::fs::read_to_string(self.cluster.member(2).dir().join(file)).expect("a file");
                identity = Some(Identity::new(read("server.crt"), read("server.key")));
            }
            Credential::Account => headers.push(bearer(self.account_token(name, revoke).await)),
            Credential::Signed => {
                identity = Some(signed_for(&self.admin, &KeyPair::generate().expect("a key"), name, name).await);
            }
            Credential::AsUser | Credential::AsAccount => {
                let (other, namespace) = match credential {
                    Credential::AsUser => (format!("{name}-other"), None),
                    _ => (format!("system:serviceaccount:{name}:bot"), Some(name)),
                };
                let rule =
                    json!({"verbs": ["impersonate"], "apiGroups": [""], "resources": ["users", "serviceaccounts"]});
                self.bind(&format!("{name}-as"), namespace, json!({"rules": [rule]}), user(name)).await;
                headers.extend([bearer(self.token(name, revoke).await), ("impersonate-user", other)]);
            }
            Credential::Badge => headers.push(bearer(format!("badge-{name}"))),
            Credential::Ticket | Credential::SingleUse => headers.push(bearer(name.into())),
        }
        let client = |address| {
            let client = Client::tls(address, identity.as_ref(), &self.trust()).expect("a client");
            headers.iter().fold(client, |client, (name, value)| {
                client.header(HeaderName::from_static(name), value.parse().expect("a header"))
            })
        };
        let routes = match credential {
            Credential::Ticket => "/ticket",
            Credential::SingleUse => "/single-use",
            _ => "/roles",
        };
        let follower = self.cluster.member(1);
        Clients { api: client(api_address(follower)), core: client(follower.address()), routes }
    }

    pub async fn revoke(&self, name: &str, credential: Credential, revoke: Revoke) {
        let (client, namespace) = (self.cluster.member(0).client(), format!("/api/v1/namespaces/{name}"));
        let delete =
            async |path: String| assert_eq!(self.admin.call("DELETE", &path, Value::Null).await.0, 200, "{path}");
        let sql = async |sql: &str| assert_eq!(self.database().execute(sql, [name]).await.expect("a write"), 1);
        match (revoke, credential) {
            (Revoke::Credential, Credential::Signed) => sql("DELETE FROM apiserver_certificates WHERE name = ?1").await,
            (Revoke::Credential, _) => {
                let users = client.users().await.expect("the users");
                let user = users.iter().find(|user| user.name == name).expect("the user");
                let is_meant = |kind| (kind == CredentialKind::Session) == (credential == Credential::Session);
                let record = user.credentials.iter().find(|record| is_meant(record.kind)).expect("a credential");
                client.revoke_credential(&user.name, record).await.expect("a revocation");
            }
            (Revoke::Expiry, Credential::Signed) => {
                sql("UPDATE apiserver_certificates SET expires_at = unixepoch() + 3 WHERE name = ?1").await;
            }
            (Revoke::Expiry | Revoke::Never, _) => {}
            (Revoke::User, _) => client.remove_user(&parsed(name)).await.expect("a removal"),
            (Revoke::Member, _) => {
                client.remove_cluster_member(self.cluster.member(2).name(), false).await.expect("a removal");
            }
            (Revoke::Account, _) => delete(format!("{namespace}/serviceaccounts/bot")).await,
            (Revoke::Namespace, _) => delete(namespace).await,
            (Revoke::BoundSecret, _) => delete(format!("{namespace}/secrets/bound")).await,
            (Revoke::SigningKey, _) => {
                client.query::<()>(Method::POST, "/apiserver/1.0/signing-key", ()).await.expect("a rotation");
            }
            (Revoke::Impersonation, Credential::AsUser) => {
                delete(format!("{RBAC}/clusterrolebindings/{name}-as")).await
            }
            (Revoke::Impersonation, _) => delete(format!("{RBAC}/namespaces/{name}/rolebindings/{name}-as")).await,
            (Revoke::Binding, _) => delete(format!("{RBAC}/namespaces/{name}/rolebindings/{name}")).await,
            (Revoke::Role, _) => delete(format!("{RBAC}/namespaces/{name}/roles/{name}")).await,
            (Revoke::ClusterBinding, _) => delete(format!("{RBAC}/clusterrolebindings/{name}")).await,
            (Revoke::AggregatedRole, _) => delete(format!("{RBAC}/clusterroles/{name}-part")).await,
            (Revoke::InApplication, Credential::Badge) => self.reject(&format!("badge-{name}")),
            (Revoke::InApplication, _) => self.reject(name),
        }
    }

    pub fn reject(&self, name: &str) {
        self.product.rejected.lock().insert(name.into());
    }

    pub async fn rows_written(&self) -> i64 {
        let (database, sql) = (self.database(), "SELECT count(*) FROM written");
        let count = database.query_row(Consistency::Linearizable, sql, (), |row| row.get(0)).await;
        count.expect("a read").expect("a row")
    }

    pub fn database(&self) -> Database {
        self.cluster.member(0).state().database().expect("the database")
    }

    pub fn trust(&self) -> ServerTrust {
        let certificate = self.cluster.member(0).state().cluster_certificate().expect("a certificate");
        ServerTrust::pinned_pem(&certificate).expect("a certificate")
    }

    /// Lets the subject open the streams.
    async fn grant(&self, name: &str, subject: Value, revoke: Revoke) {
        let watch = json!({"verbs": ["watch"], "apiGroups": [""], "resources": ["configmaps"]});
        let rules = json!([watch, {"verbs": ["*"], "nonResourceURLs": ["/roles/*"]}]);
        match revoke {
            Revoke::Binding | Revoke::Role => self.bind(name, Some(name), json!({"rules": [watch]}), subject).await,
            Revoke::AggregatedRole => {
                let part =
                    json!({"metadata": {"name": format!("{name}-part"), "labels": {"of": name}}, "rules": rules});
                self.admin.create(&format!("{RBAC}/clusterroles"), part).await;
                let role = json!({"aggregationRule": {"clusterRoleSelectors": [{"matchLabels": {"of": name}}]}});
                self.bind(name, None, role, subject).await;
            }
            _ => self.bind(name, None, json!({"rules": rules}), subject).await,
        }
    }

    /// Creates a role and its binding.
    async fn bind(&self, name: &str, namespace: Option<&str>, role: Value, subject: Value) {
        let (prefix, kind) = match namespace {
            Some(namespace) => (format!("{RBAC}/namespaces/{namespace}/"), "Role"),
            None => (format!("{RBAC}/cluster"), "ClusterRole"),
        };
        self.admin.create(&format!("{prefix}roles"), named(name, role)).await;
        let binding = json!({"roleRef": {"kind": kind, "name": name}, "subjects": [subject]});
        self.admin.create(&format!("{prefix}rolebindings"), named(name, binding)).await;
    }

    async fn token(&self, name: &str, revoke: Revoke) -> String {
        self.add_user(UserRequest::token(parsed(name)), revoke).await
    }

    async fn add_user(&self, mut request: UserRequest, revoke: Revoke) -> String {
        if revoke == Revoke::Expiry {
            request = request.expire_after(LIFETIME);
        }
        // Viewers may follow the Core API's feed. They may also watch without a role, so the other rows are no viewers.
        if [Revoke::Credential, Revoke::User, Revoke::Expiry, Revoke::Never].contains(&revoke) {
            request = request.groups([parsed("viewers")]);
        }
        self.cluster.member(0).client().add_user(&request).await.expect("a user").expose().to_owned()
    }

    async fn session(&self, name: &str, revoke: Revoke) -> String {
        let client = Client::tls(self.cluster.member(0).address(), None, &self.trust()).expect("a client");
        let client = client.bearer(self.token(name, revoke).await);
        let begun = client.query_raw(Method::POST, "/core/1.0/users/session", Bytes::new()).await.expect("a session");
        begun.headers()["set-cookie"].to_str().expect("a cookie").split(';').next().expect("a value").to_owned()
    }

    async fn certificate(&self, name: &str, revoke: Revoke) -> Identity {
        let invitation = self.add_user(UserRequest::invitation(parsed(name)), revoke).await;
        let invitation: Invitation = invitation.parse().expect("an invitation");
        let pair = rcgen::generate_simple_self_signed([name.to_owned()]).expect("a certificate");
        let identity = Identity::new(pair.cert.pem(), pair.signing_key.serialize_pem());
        let client = Client::tls(self.cluster.member(0).address(), Some(&identity), &self.trust()).expect("a client");
        client.accept_invitation(&invitation.secret).await.expect("a credential");
        identity
    }

    async fn account_token(&self, name: &str, revoke: Revoke) -> String {
        let (namespace, mut spec) = (format!("/api/v1/namespaces/{name}"), json!({}));
        if revoke == Revoke::BoundSecret {
            self.admin.create(&format!("{namespace}/secrets"), named("bound", json!({}))).await;
            spec["boundObjectRef"] = json!({"kind": "Secret", "name": "bound"});
        }
        let created = self.admin.create(&format!("{namespace}/serviceaccounts/bot/token"), json!({"spec": spec})).await;
        let token = created["status"]["token"].as_str().expect("a token");
        if revoke == Revoke::Expiry { self.shortened(token).await } else { token.to_owned() }
    }

    /// The server issues no token for less than ten minutes, so this signs one with the test cluster's key.
    async fn shortened(&self, token: &str) -> String {
        let (database, parts) = (self.database(), token.split('.').collect::<Vec<_>>());
        let key = database.query_row(Consistency::Linearizable, "SELECT key FROM apiserver_keys", (), |row| row.get(0));
        let key: Vec<u8> = key.await.expect("a read").expect("a key");
        let mut claims: Value =
            serde_json::from_slice(&URL_SAFE_NO_PAD.decode(parts[1]).expect("Base64")).expect("JSON");
        claims["exp"] = (claims["iat"].as_u64().expect("a time") + LIFETIME.as_secs()).into();
        let signed = format!("{}.{}", parts[0], URL_SAFE_NO_PAD.encode(claims.to_string()));
        let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), signed.as_bytes());
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

fn api_address(member: &Member) -> Address {
    member.state().servers()[&parsed("apiserver")]
}

fn parsed(name: &str) -> Name {
    name.parse().expect("a name")
}

fn named(name: &str, mut object: Value) -> Value {
    object["metadata"] = json!({"name": name});
    object
}

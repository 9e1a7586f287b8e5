//! Gives each kind of access, and takes it away.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster_tests::{Daemon, Fixtures, eventually, untrusted};
use http::header::{AUTHORIZATION, COOKIE, SET_COOKIE};
use http::{HeaderName, Method};
use microcluster_client::{
    Address, Client, Error, Identity, Invitation, Name, Secret, ServerTrust, SqlPermissions, SqlRequest, UserRequest,
};
use serde_json::{Value, json};

use super::operations::{MAPS, Operation};
use crate::histories::kubernetes::send;
use crate::histories::test_bed::Bed;

const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";
const SIGNING_REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
/// The port of the member that is removed, on the host of another one.
const GUEST_PORT: u16 = 7443;
/// The port of a member that joins while another is absent.
const NEWCOMER_PORT: u16 = 7444;

/// What a holder loses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// An admin with a token is removed.
    Token,
    /// An admin with a certificate is created again with the same certificate, but without the group.
    Certificate,
    /// The credentials of an admin with a browser session are revoked.
    Cookie,
    /// The SQL permissions of a group are narrowed.
    Grant,
    Binding,
    /// A service account is deleted and created again. Its binding stays.
    Account,
    /// A certificate that the API server has signed is revoked. The binding of its group stays.
    Signed,
    Member,
}

pub struct Holder {
    pub kind: Kind,
    pub round: usize,
    /// For each member.
    pub clients: Vec<Clients>,
    credential: Credential,
}

#[derive(Clone)]
struct Credential {
    identity: Option<Identity>,
    header: Option<(HeaderName, String)>,
    trust: ServerTrust,
}

#[derive(Clone)]
pub struct Clients {
    pub core: Client,
    pub api: Client,
}

pub struct Site {
    pub bed: Bed,
    /// The cluster address and the API server of each member.
    addresses: Vec<[Address; 2]>,
    /// With the certificate of each member.
    pub operators: Vec<Clients>,
    /// The members whose database the test has deleted.
    pub rebuilt: BTreeSet<Name>,
}

impl Kind {
    pub const ALL: [Kind; 8] = [
        Kind::Token,
        Kind::Certificate,
        Kind::Cookie,
        Kind::Grant,
        Kind::Binding,
        Kind::Account,
        Kind::Signed,
        Kind::Member,
    ];

    pub fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            Kind::Token => &[
                AddUser,
                ListUsers,
                Insert,
                Select,
                LocalSelect,
                ForwardedInsert,
                HranaTransaction,
                HranaSelect,
                CreateObject,
                ReadObject,
                Watch,
            ],
            Kind::Certificate | Kind::Cookie | Kind::Member => &[AddUser, Insert, Select, ForwardedInsert, Watch],
            Kind::Grant => &[Insert, Select, LocalSelect, ForwardedInsert, HranaTransaction, HranaSelect],
            Kind::Binding | Kind::Account | Kind::Signed => &[CreateObject, ReadObject, Watch],
        }
    }

    fn name(self) -> Name {
        format!("{self:?}").to_lowercase().parse().unwrap()
    }
}

impl Holder {
    /// The same holder, whose requests for the cluster address of `member` go to another address.
    pub fn redirected(&self, member: usize, address: Address) -> Holder {
        let mut clients = self.clients.clone();
        clients[member].core = self.credential.client(address);
        Holder { clients, credential: self.credential.clone(), ..*self }
    }
}

impl Credential {
    fn client(&self, address: Address) -> Client {
        let client = Client::tls(address, self.identity.as_ref(), &self.trust).unwrap();
        self.header.iter().fold(client, |client, (name, value)| client.header(name.clone(), value.parse().unwrap()))
    }
}

impl Site {
    pub async fn start() -> Site {
        let mut listening = Vec::new();
        let mut bed = Bed::start(|daemon, address| {
            serve_all(daemon, &address.to_string());
            listening.push([daemon.address(), address]);
        })
        .await;
        let addresses: Vec<_> =
            listening.iter().enumerate().map(|(host, both)| both.map(|it| bed.relay_to(host, it))).collect();
        let operators = bed.cluster.members.iter().zip(&addresses).map(|(member, both)| {
            let [core, api] =
                both.map(|address| Client::tls(address, Some(&member.identity()), &member.trust()).unwrap());
            Clients { core, api }
        });
        let site = Site { operators: operators.collect(), bed, addresses, rebuilt: BTreeSet::new() };
        site.bed
            .cluster
            .any()
            .sql("CREATE TABLE writes (number); CREATE TABLE secrets (text); CREATE TABLE other (a)")
            .await;
        site.create(0, MAPS, json!({"metadata": {"name": "secrets"}})).await;
        site.create(0, ACCOUNTS, json!({"metadata": {"name": "account"}})).await;
        site.bind(0, json!({"kind": "ServiceAccount", "name": "account", "namespace": "default"})).await;
        site.bind(0, json!({"kind": "Group", "name": "signers"})).await;
        site
    }

    /// Gives access through the member `via`.
    pub async fn admit(&self, kind: Kind, round: usize, via: usize) -> Arc<Holder> {
        let (member, name) = (&self.bed.cluster.members[via], kind.name());
        let socket = member.client();
        // The last round's credential must not regain its access.
        done(async || socket.remove_user(&name).await).await;
        let token = async |group: &str| {
            self.add_user(via, UserRequest::token(name.clone()).groups([group.parse().unwrap()])).await
        };
        let bearer = |token: Secret| Some((AUTHORIZATION, format!("Bearer {}", token.expose())));
        let (identity, header) = match kind {
            Kind::Token => (None, bearer(token("admins").await)),
            Kind::Certificate => (Some(untrusted("certificate")), None),
            Kind::Cookie => {
                let client =
                    Client::tls(self.addresses[via][0], None, &member.trust()).unwrap().bearer(token("admins").await);
                let cookie = eventually("a session starts", async || {
                    let response = client.query_raw(Method::POST, "/core/1.0/users/session", "").await;
                    response.ok().and_then(|response| response.headers().get(SET_COOKIE).cloned()).ok_or("no cookie")
                })
                .await;
                (None, Some((COOKIE, cookie.to_str().unwrap().split(';').next().unwrap().to_owned())))
            }
            Kind::Grant => {
                self.grant(via, &["writes", "secrets"]).await;
                (None, bearer(token("shop").await))
            }
            Kind::Binding => {
                self.bind(via, json!({"kind": "User", "name": name})).await;
                (None, bearer(token("tenants").await))
            }
            Kind::Account => {
                let issued = self.call(via, Method::POST, &format!("{ACCOUNTS}/account/token"), Some(json!({}))).await;
                (None, bearer(issued["status"]["token"].as_str().unwrap().into()))
            }
            Kind::Signed => (Some(self.signed_identity(via, round).await), None),
            Kind::Member => (Some(self.member_identity(via).await), None),
        };
        let credential = Credential { identity, header, trust: member.trust() };
        let client = |address| credential.client(address);
        let clients = self.addresses.iter().map(|[core, api]| Clients { core: client(*core), api: client(*api) });
        let holder = Holder { kind, round, clients: clients.collect(), credential };
        if kind == Kind::Certificate {
            self.invite(via, &holder, "admins").await;
        }
        Arc::new(holder)
    }

    /// Returns once the cluster has acknowledged the revocation.
    pub async fn revoke(&self, holder: &Holder, via: usize) {
        let (socket, name) = (self.bed.cluster.members[via].client(), holder.kind.name());
        let delete = async |path: &str| {
            done(async || send(&self.operators[via].api, Method::DELETE, &format!("{path}/{name}"), None).await).await
        };
        match holder.kind {
            Kind::Token | Kind::Signed => done(async || socket.remove_user(&name).await).await,
            Kind::Certificate => {
                done(async || socket.remove_user(&name).await).await;
                self.invite(via, holder, "tenants").await;
            }
            Kind::Cookie => {
                let users = eventually("the users are listed", async || socket.users().await).await;
                for credential in users.iter().filter(|user| user.name == name).flat_map(|user| &user.credentials) {
                    done(async || socket.revoke_credential(&name, credential).await).await;
                }
            }
            Kind::Grant => self.grant(via, &["other"]).await,
            Kind::Binding => delete(BINDINGS).await,
            Kind::Account => {
                delete(ACCOUNTS).await;
                self.create(via, ACCOUNTS, json!({"metadata": {"name": name}})).await;
            }
            Kind::Member => done(async || socket.remove_cluster_member(&name, true).await).await,
        }
    }

    /// Puts the round's secret wherever an operation reads.
    pub async fn write_secret(&self, round: usize, via: usize) {
        let secret = format!("secret-{round}-x");
        let (insert, path) = (format!("INSERT INTO secrets VALUES ('{secret}')"), format!("{MAPS}/secrets"));
        tokio::join!(
            done(async || self.bed.cluster.members[via].try_sql(&insert).await),
            self.call(via, Method::PUT, &path, Some(json!({"metadata": {"name": "secrets"}, "data": {"a": secret}}))),
            self.add_user(via, UserRequest::token(secret.parse().unwrap())),
        );
    }

    /// Writes more than the 32 MiB at which the log is compacted.
    pub async fn compact_log(&self, via: usize) {
        let mut request = SqlRequest::new("DELETE FROM other WHERE a = ?1");
        request.parameters.push("x".repeat(1 << 20).into());
        for _ in 0..42 {
            done(async || self.bed.cluster.members[via].client().sql(&request).await).await;
        }
        // Members look at the size of their logs twice a second.
        tokio::time::sleep(Duration::from_secs(2)).await;
    }

    /// Creates an object, unless it exists.
    pub async fn create(&self, via: usize, path: &str, object: Value) {
        eventually(path, async || {
            match send(&self.operators[via].api, Method::POST, path, Some(object.clone())).await {
                Err(Error::Status { code: 409, .. }) => Ok(()),
                created => created.map(drop),
            }
        })
        .await;
    }

    pub async fn call(&self, via: usize, method: Method, path: &str, body: Option<Value>) -> Value {
        eventually(path, async || send(&self.operators[via].api, method.clone(), path, body.clone()).await).await
    }

    async fn add_user(&self, via: usize, request: UserRequest) -> Secret {
        eventually("a user is added", async || self.bed.cluster.members[via].client().add_user(&request).await).await
    }

    async fn invite(&self, via: usize, holder: &Holder, group: &str) {
        let request = UserRequest::invitation(holder.kind.name()).groups([group.parse().unwrap()]);
        let invitation: Invitation = self.add_user(via, request).await.expose().parse().unwrap();
        done(async || holder.clients[via].core.accept_invitation(&invitation.secret).await).await;
    }

    async fn grant(&self, via: usize, tables: &[&str]) {
        let permissions = SqlPermissions::default().write(tables.iter().map(|table| table.parse().unwrap()));
        done(async || self.bed.cluster.members[via].client().grant_sql("shop", &permissions).await).await;
    }

    async fn bind(&self, via: usize, subject: Value) {
        let role = json!({"kind": "ClusterRole", "name": "edit"});
        let binding = json!({"metadata": {"name": subject["name"]}, "roleRef": role, "subjects": [subject]});
        self.create(via, BINDINGS, binding).await;
    }

    async fn signed_identity(&self, via: usize, round: usize) -> Identity {
        let (key, mut subject) = (rcgen::KeyPair::generate().unwrap(), rcgen::CertificateParams::default());
        subject.distinguished_name.push(rcgen::DnType::CommonName, "signed");
        subject.distinguished_name.push(rcgen::DnType::OrganizationName, "signers");
        let pem = STANDARD.encode(subject.serialize_request(&key).unwrap().pem().unwrap());
        let spec =
            json!({"request": pem, "signerName": "kubernetes.io/kube-apiserver-client", "usages": ["client auth"]});
        let mut request = json!({"metadata": {"name": format!("r{round}")}, "spec": spec});
        self.create(via, SIGNING_REQUESTS, request.clone()).await;
        request["status"] = json!({"conditions": [{"type": "Approved", "status": "True"}]});
        let path = format!("{SIGNING_REQUESTS}/r{round}");
        self.call(via, Method::PUT, &format!("{path}/approval"), Some(request)).await;
        let certificate = eventually("the certificate is signed", async || {
            let request = self.call(via, Method::GET, &path, None).await;
            request["status"]["certificate"].as_str().map(|text| STANDARD.decode(text).unwrap()).ok_or("it is not")
        })
        .await;
        Identity::new(String::from_utf8(certificate).unwrap(), key.serialize_pem())
    }

    /// Joins a member that gets no vote, and stops it.
    async fn member_identity(&self, via: usize) -> Identity {
        let mut guest = self.join("member", via, GUEST_PORT).await;
        assert!(guest.stop().await.success());
        guest.identity()
    }

    /// Joins a member on the host of `via`. Returns it with the address at which the test reaches it.
    pub async fn add_newcomer(&mut self, via: usize) -> (Daemon, Address) {
        let newcomer = self.join("newcomer", via, NEWCOMER_PORT).await;
        let address = self.bed.relay_to(via, newcomer.address());
        (newcomer, address)
    }

    pub async fn remove_newcomer(&self, newcomer: Daemon, via: usize) {
        done(async || self.bed.cluster.members[via].client().remove_cluster_member(newcomer.name(), false).await).await;
    }

    async fn join(&self, name: &str, via: usize, port: u16) -> Daemon {
        let mut guest = Daemon::new(name);
        if let Some(network) = &self.bed.network {
            guest = Daemon::on(name, network, via);
            guest.moved(SocketAddr::new(network.address(via).ip(), port).into());
        }
        serve_all(&mut guest, &cluster_tests::address_free().to_string());
        guest.start_again().await;
        guest.join(&self.bed.cluster.members[via].token(guest.name()).await).await.unwrap();
        guest
    }
}

fn serve_all(daemon: &mut Daemon, api_server: &str) {
    daemon.arguments(["--apiserver", api_server, "--kinds", "kubernetes", "--hrana"]);
}

/// Repeats a change until the cluster acknowledges it, or has nothing to remove.
async fn done<T>(mut change: impl AsyncFnMut() -> Result<T, Error>) {
    eventually("the cluster accepts a change", async || match change().await {
        Err(Error::Status { code: 404, .. }) => Ok(()),
        changed => changed.map(drop),
    })
    .await;
}

//! Aggregated mode. The host is a second daemon, and the test takes the place of its front proxy.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http_body_util::BodyExt as _;
use microcluster::axum::body::{Body, Bytes, to_bytes};
use microcluster::axum::http::{Request, Response};
use microcluster::axum::middleware::{Next, from_fn};
use microcluster::client::{Address, Identity};
use microcluster::db::Consistency;
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster_apiserver::{ApiServer, Change, HostCluster, Question, Requester, Verdict};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::ca::{Authority, subject};
use crate::members::{DEFINITIONS, definition};
use crate::send::Api;
use crate::workloads::patch;

const NOTES: &str = "/apis/notes.example/v1/namespaces/default/notes";
const SYSTEM_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const ROOT: &[(&str, &str)] = &[("x-remote-user", "root"), ("x-remote-group", "system:masters")];
const ANN: &[(&str, &str)] = &[("x-remote-user", "ann")];

struct Setup {
    host: Cluster,
    host_api: Api,
    extension: Cluster,
    address: Address,
    /// A member of the extension.
    admin: Api,
    proxy: Api,
    proxies: Authority,
    clients: Authority,
    /// Whether the extension has a host at its next start.
    has_host: Arc<AtomicBool>,
    /// The users of the writes that the extension has admitted.
    writers: Arc<Mutex<Vec<Requester>>>,
    reviews: Arc<Mutex<Reviews>>,
    _dir: TempDir,
}

/// The reviews that reach the host.
#[derive(Default)]
struct Reviews {
    specs: Vec<Value>,
    /// The status and `Retry-After` of the next responses, last first. With a 200, the connection breaks.
    faults: Vec<(u16, Option<u32>)>,
}

async fn intercept(reviews: Arc<Mutex<Reviews>>, request: Request<Body>, next: Next) -> Response<Body> {
    if !request.uri().path().ends_with("reviews") {
        return next.run(request).await;
    }
    let (parts, body) = request.into_parts();
    let body = to_bytes(body, usize::MAX).await.expect("a body");
    reviews.lock().specs.push(serde_json::from_slice::<Value>(&body).expect("a review")["spec"].take());
    let fault = reviews.lock().faults.pop();
    let Some((status, retry_after)) = fault else { return next.run(Request::from_parts(parts, body.into())).await };
    let chunk = if status == 200 { Err("broken") } else { Ok("{}") };
    let response = retry_after.iter().fold(Response::builder(), |response, wait| response.header("retry-after", *wait));
    response.status(status).body(Body::from_stream(futures_util::stream::iter([chunk]))).expect("a response")
}

/// The host is a microcluster too, so it has to be told that its groups `admins` and `viewers` mean nothing.
async fn host_decides(question: Question) -> microcluster::Result<Verdict> {
    Ok(if question.user.name == "mallory" { Verdict::Deny } else { Verdict::AskRoles })
}

fn authentication(clients: &Authority, proxies: &Authority) -> Value {
    json!({
        "client-ca-file": clients.pem(),
        "requestheader-client-ca-file": proxies.pem(),
        "requestheader-allowed-names": r#"["front-proxy"]"#,
        "requestheader-username-headers": r#"["X-Remote-User"]"#,
        "requestheader-uid-headers": r#"["X-Remote-Uid"]"#,
        "requestheader-group-headers": r#"["X-Remote-Group"]"#,
        "requestheader-extra-headers-prefix": r#"["X-Remote-Extra-"]"#,
    })
}

impl Setup {
    async fn start(cache_time: Duration) -> Setup {
        Setup::of(ApiServer::new(), cache_time).await
    }

    async fn of(api: ApiServer, cache_time: Duration) -> Setup {
        let (dir, clients, proxies) = (TempDir::new().expect("a directory"), Authority::new("a"), Authority::new("b"));
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).expect("a file");
        write("clients.crt", &clients.pem());
        let (host_address, address, client_ca) = (address_free(), address_free(), dir.path().join("clients.crt"));
        let host = ApiServer::new().listen(host_address.to_string()).client_ca(client_ca).authorize(host_decides);
        let reviews = Arc::<Mutex<Reviews>>::default();
        let intercepted = reviews.clone();
        let host = host.layer(from_fn(move |request, next| intercept(intercepted.clone(), request, next)));
        let host = Cluster::start(1, move |builder| builder.module(host.clone())).await;
        let host_api = Api::new(host.member(0), host_address);
        let name = "extension-apiserver-authentication";
        host_api
            .create(SYSTEM_MAPS, json!({"metadata": {"name": name}, "data": authentication(&clients, &proxies)}))
            .await;

        let account = clients.sign(&subject("extension", "admins"));
        write("account.crt", &account.cert_pem);
        write("account.key", account.key_pem.expose());
        let cluster = json!({
            "server": format!("https://{host_address}"), "tls-server-name": "cluster.microcluster",
            "certificate-authority": host.member(0).dir().join("cluster.crt"),
        });
        let kubeconfig = json!({
            "current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "h", "user": "u"}}],
            "clusters": [{"name": "h", "cluster": cluster}],
            "users": [{"name": "u", "user": {"client-certificate": "account.crt", "client-key": "account.key"}}],
        });
        write("kubeconfig", &kubeconfig.to_string());
        let to_host = HostCluster::kubeconfig(dir.path().join("kubeconfig")).expect("a host").cache_time(cache_time);
        let (has_host, writers) = (Arc::new(AtomicBool::new(true)), Arc::<Mutex<Vec<Requester>>>::default());
        let (is_aggregated, seen) = (has_host.clone(), writers.clone());
        let api = api.listen(address.to_string()).admit_all(move |change: Change<Value>| {
            seen.lock().push(change.user.clone());
            async { Ok(change) }
        });
        let extension = Cluster::start(1, move |builder| match is_aggregated.load(Ordering::SeqCst) {
            true => builder.module(api.clone().aggregated(to_host.clone())),
            false => builder.module(api.clone()),
        })
        .await;
        let admin = Api::new(extension.member(0), address);
        admin.create(DEFINITIONS, definition("notes", "Note")).await;
        let proxy = Api::with_identity(extension.member(0), address, &proxies.sign(&subject("front-proxy", "x")));
        Setup {
            host,
            host_api,
            extension,
            address,
            admin,
            proxy,
            proxies,
            clients,
            has_host,
            writers,
            reviews,
            _dir: dir,
        }
    }

    fn client(&self, identity: &Identity) -> Api {
        Api::with_identity(self.extension.member(0), self.address, identity)
    }

    /// Gives a user of the host a role there.
    async fn allow(&self, user: &str, rule: Value) {
        grant(&self.host_api, json!({"kind": "User", "name": user}), rule).await;
    }

    /// Waits until the garbage collector has looked at everything.
    async fn collected(&self) {
        eventually("the collector is idle", async || {
            let database = self.extension.member(0).state().database().map_err(|error| error.to_string())?;
            let sql = "SELECT uid FROM apiserver_collectable";
            match database.query_row(Consistency::Linearizable, sql, (), |row| row.get::<_, String>(0)).await {
                Ok(None) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
    }
}

async fn grant(api: &Api, subject: Value, rule: Value) {
    let role = json!({"metadata": {"generateName": "r"}, "rules": [rule]});
    let name = api.create(&format!("{RBAC}/clusterroles"), role).await["metadata"]["name"].clone();
    let role = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name});
    let binding = json!({"metadata": {"name": name}, "roleRef": role, "subjects": [subject]});
    api.create(&format!("{RBAC}/clusterrolebindings"), binding).await;
}

fn on_notes(verbs: &[&str]) -> Value {
    json!({"apiGroups": ["notes.example"], "resources": ["notes"], "verbs": verbs})
}

fn note(name: &str) -> Value {
    json!({"apiVersion": "notes.example/v1", "kind": "Note", "metadata": {"name": name}})
}

async fn send(api: &Api, headers: &[(&str, &str)], method: &str, path: &str, body: Value) -> (u16, Value) {
    let content_type = if method == "PATCH" { "application/apply-patch+yaml" } else { "application/json" };
    let request = Request::builder().method(method).uri(path).header("content-type", content_type);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
    let response = api.client().forward(request.body(body).expect("a request")).await.expect("a response");
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.expect("a body").to_bytes();
    (status, serde_json::from_slice(&body).unwrap_or_default())
}

async fn get(api: &Api, headers: &[(&str, &str)], path: &str) -> (u16, Value) {
    send(api, headers, "GET", path, Value::Null).await
}

async fn until(what: &str, status: u16, api: &Api, headers: &[(&str, &str)], path: &str) {
    eventually(what, async || match get(api, headers, path).await {
        (actual, _) if actual == status => Ok(()),
        (actual, body) => Err(format!("{actual}: {body}")),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reviews_are_retried_and_carry_the_version_and_the_selectors() {
    let setup = Setup::start(Duration::ZERO).await;
    setup.allow("ann", on_notes(&["list", "get"])).await;
    let review = async |path: &str, faults: &[(u16, Option<u32>)]| {
        setup.reviews.lock().faults = faults.to_vec();
        let status = get(&setup.proxy, ANN, &format!("{NOTES}{path}")).await.0;
        let specs = std::mem::take(&mut setup.reviews.lock().specs);
        ((status, specs.len()), specs[0]["resourceAttributes"].clone())
    };
    assert_eq!(review("", &[(500, None), (429, Some(1)), (200, None)]).await.0, (200, 4));
    assert_eq!(review("", &[(500, None); 6]).await.0, (503, 5));
    assert_eq!(review("", &[(403, None)]).await.0, (503, 1));
    assert_eq!(review("", &[(429, Some(60))]).await.0, (503, 1));

    let list = review("?labelSelector=a%3Db&fieldSelector=metadata.name!%3Dc", &[]).await.1;
    let sent = [&list["version"], &list["labelSelector"]["rawSelector"], &list["fieldSelector"]["rawSelector"]];
    assert_eq!(sent, ["v1", "a=b", "metadata.name!=c"]);
    assert_eq!(review("/a?labelSelector=a%3Db", &[]).await.1["labelSelector"], Value::Null, "a get ignores it");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_needs_one_of_the_audiences() {
    let setup = Setup::of(ApiServer::new().audience("notes").audience("fleet"), Duration::ZERO).await;
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    for (issuer, by_default) in [(&setup.host_api, 401), (&setup.admin, 200)] {
        issuer.create(accounts, json!({"metadata": {"name": "bot"}})).await;
        for (audiences, expected) in [(json!(["fleet"]), 200), (json!(["microcluster"]), 401), (json!([]), by_default)]
        {
            let token =
                issuer.create(&format!("{accounts}/bot/token"), json!({"spec": {"audiences": audiences}})).await;
            let token = token["status"]["token"].as_str().expect("a token");
            let bot = Api::with_token(setup.extension.member(0), setup.address, token);
            assert_eq!(get(&bot, &[], "/apis").await.0, expected, "{audiences}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_host_authenticates_its_users() {
    let setup = Setup::of(ApiServer::new().min_tls_version(microcluster::TlsVersion::Tls12), Duration::ZERO).await;
    until("the member is ready", 200, &setup.admin, &[], "/readyz/apiserver.host").await;
    setup.allow("ann", on_notes(&["create", "list"])).await;
    let headers = [ANN[0], ("x-remote-uid", "7"), ("x-remote-group", "staff"), ("x-remote-extra-a%2fb", "c")];
    assert_eq!(send(&setup.proxy, &headers, "POST", NOTES, note("a")).await.0, 201);
    let ann = setup.writers.lock().pop().expect("a write");
    assert!(ann.is_from_host() && ann.extra["a/b"] == ["c"], "{ann:?}");
    assert_eq!((&*ann.name, &*ann.uid, &*ann.groups.join(" ")), ("ann", "7", "staff system:authenticated"));

    let mut with_ca_flag = subject("front-proxy", "x");
    with_ca_flag.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    assert_eq!(get(&setup.client(&setup.proxies.sign(&with_ca_flag)), ANN, NOTES).await.0, 200);
    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        let old = setup.proxies.sign_version_1(&subject("front-proxy", "x"));
        let old = Api::with_tls(setup.extension.member(0), setup.address, version, old);
        assert_eq!(get(&old, ANN, NOTES).await.0, 200);
        let mut stolen = setup.proxies.sign_version_1(&subject("front-proxy", "x"));
        stolen.key = setup.proxies.sign_version_1(&subject("other", "x")).key;
        let stolen = Api::with_tls(setup.extension.member(0), setup.address, version, stolen);
        assert!(stolen.client().forward(Request::new(Bytes::new())).await.is_err(), "without the certificate's key");
    }

    // Only the proxy may name a user.
    let direct = setup.client(&setup.clients.sign(&subject("ann", "staff")));
    let misnamed = setup.client(&setup.proxies.sign(&subject("other", "x")));
    let forged = setup.client(&Authority::new("b").sign(&subject("front-proxy", "x")));
    for client in [&direct, &misnamed, &forged] {
        assert_eq!(get(client, ROOT, NOTES).await.0, 401);
    }
    assert_eq!([get(&direct, &[], NOTES).await.0, get(&setup.proxy, &[], NOTES).await.0], [200, 401]);

    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    setup.host_api.create(accounts, json!({"metadata": {"name": "bot"}})).await;
    let token = setup.host_api.create(&format!("{accounts}/bot/token"), json!({})).await["status"]["token"].clone();
    let with_token = |token| Api::with_token(setup.extension.member(0), setup.address, token);
    let bot = with_token(token.as_str().expect("a token"));
    assert_eq!([get(&bot, ROOT, "/metrics").await.0, get(&with_token("wrong"), &[], NOTES).await.0], [403, 401]);
    let metrics = json!({"nonResourceURLs": ["/metrics"], "verbs": ["get"]});
    setup.allow("system:serviceaccount:default:bot", metrics).await;
    assert_eq!(get(&bot, &[], "/metrics").await.0, 200);

    // The host rotates the CA of its proxy, which also closes the watches of the old one.
    let watch = Request::get(format!("{NOTES}?watch=1")).header(ROOT[0].0, ROOT[0].1).header(ROOT[1].0, ROOT[1].1);
    let watch = setup.proxy.client().forward(watch.body(Bytes::new()).expect("a request")).await.expect("a watch");
    assert_eq!(watch.status(), 200);
    let rotated = Authority::new("c");
    let (map, data) =
        (format!("{SYSTEM_MAPS}/extension-apiserver-authentication"), authentication(&setup.clients, &rotated));
    assert_eq!(patch(&setup.host_api, &map, "application/merge-patch+json", json!({"data": data})).await.0, 200);
    let renewed = setup.client(&rotated.intermediate("d").sign(&subject("front-proxy", "x")));
    until("the new CA is trusted", 200, &renewed, ANN, NOTES).await;
    assert_eq!(get(&setup.proxy, ANN, NOTES).await.0, 401);
    drop(tokio::time::timeout(Duration::from_mins(1), watch.into_body().collect()).await.expect("the watch closes"));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_host_authorizes_its_users_and_only_for_custom_groups() {
    let setup = Setup::start(Duration::ZERO).await;
    let (proxy, admin) = (&setup.proxy, &setup.admin);
    grant(admin, json!({"kind": "User", "name": "mallory"}), on_notes(&["*"])).await;
    let mallory = [("x-remote-user", "mallory"), ("x-remote-group", "admins"), ("x-remote-group", "viewers")];
    assert_eq!(get(proxy, &mallory, NOTES).await.0, 403);
    // Nor does impersonation lead to this cluster's groups.
    let as_mallory = [ROOT[0], ROOT[1], ("impersonate-user", "mallory"), ("impersonate-group", "admins")];
    assert_eq!(get(proxy, &as_mallory, NOTES).await.0, 403);
    assert_eq!(get(proxy, ANN, NOTES).await.0, 403);
    setup.allow("ann", on_notes(&["list"])).await;
    assert_eq!(get(proxy, ANN, NOTES).await.0, 200);
    assert_eq!(send(proxy, ANN, "POST", NOTES, note("a")).await.0, 403);

    for path in ["/api/v1/secrets", DEFINITIONS, RBAC, "/api/v1", "/openapi/v3/api/v1", "/apis/authorization.k8s.io"] {
        assert_eq!([get(proxy, ROOT, path).await.0, get(admin, &[], path).await.0], [404, 200], "{path}");
    }
    let keys = |object: &Value| -> Vec<String> { object.as_object().expect("an object").keys().cloned().collect() };
    assert_eq!(keys(&get(proxy, ANN, "/openapi/v3").await.1["paths"]), ["apis/notes.example/v1"]);
    let paths = keys(&get(proxy, ANN, "/openapi/v2").await.1["paths"]);
    assert!(!paths.is_empty() && paths.iter().all(|path| path.starts_with("/apis/notes.example/")), "{paths:?}");
    let count = |list: &Value| list.as_array().expect("a list").len();
    assert_eq!(count(&get(proxy, ANN, "/apis").await.1["groups"]), 1);
    let aggregated = [ANN[0], ("accept", "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList")];
    for (path, expected) in [("/apis", 1), ("/api", 0)] {
        assert_eq!(count(&get(proxy, &aggregated, path).await.1["items"]), expected, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn namespaces_and_garbage_collection_belong_to_the_host() {
    let mut setup = Setup::start(Duration::ZERO).await;
    let (proxy, namespaces) = (&setup.proxy, "/api/v1/namespaces");
    let notes = |namespace: &str| format!("/apis/notes.example/v1/namespaces/{namespace}/notes");
    setup.host_api.create(namespaces, json!({"metadata": {"name": "closing", "finalizers": ["a.b/c"]}})).await;
    assert_eq!(setup.host_api.call("DELETE", &format!("{namespaces}/closing"), Value::Null).await.0, 200);
    for (method, suffix) in [("POST", ""), ("PATCH", "/a?fieldManager=m")] {
        let (status, missing) = send(proxy, ROOT, method, &(notes("missing") + suffix), note("a")).await;
        assert_eq!((status, &missing["message"]), (404, &json!("namespaces \"missing\" not found")));
        let (status, closing) = send(proxy, ROOT, method, &(notes("closing") + suffix), note("a")).await;
        assert_eq!((status, &closing["details"]["causes"][0]["reason"]), (403, &json!("NamespaceTerminating")));
    }
    setup.host_api.create(namespaces, json!({"metadata": {"name": "open"}})).await;
    assert_eq!(send(proxy, ROOT, "POST", &notes("open"), note("a")).await.0, 201);
    assert_eq!(setup.admin.call("DELETE", &format!("{namespaces}/open"), Value::Null).await.0, 405);

    let owner =
        setup.host_api.create("/api/v1/namespaces/default/configmaps", json!({"metadata": {"name": "m"}})).await;
    let owned = |name: &str| {
        let mut note = note(name);
        let reference = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "m", "uid": owner["metadata"]["uid"]});
        note["metadata"]["ownerReferences"] = json!([reference]);
        note
    };
    assert_eq!(send(proxy, ROOT, "POST", NOTES, owned("owned")).await.0, 201);
    for (name, policy) in [("orphaning", "Orphan"), ("waiting", "Foreground")] {
        assert_eq!(send(proxy, ROOT, "POST", NOTES, note(name)).await.0, 201);
        send(proxy, ROOT, "DELETE", &format!("{NOTES}/{name}"), json!({"propagationPolicy": policy})).await;
    }
    setup.collected().await;

    // A member that starts without the setting deletes nothing either.
    setup.has_host.store(false, Ordering::SeqCst);
    setup.extension.member_mut(0).stop().await;
    setup.extension.member_mut(0).start().await;
    let admin = Api::new(setup.extension.member(0), setup.address);
    setup.collected().await;
    eventually("the server listens", async || tokio::net::TcpStream::connect(setup.address.socket_addr()).await).await;
    until("the member is ready", 200, &admin, &[], "/readyz").await;
    admin.create(NOTES, owned("later")).await;
    // Nor does it empty a namespace of the host. The secret shows that the collector has been there.
    let secrets = format!("{namespaces}/shared/secrets");
    admin.create(&notes("shared"), note("a")).await;
    admin.create(&secrets, json!({"metadata": {"name": "s"}})).await;
    assert_eq!(admin.call("DELETE", &format!("{namespaces}/shared"), Value::Null).await.0, 200);
    until("the secret is deleted", 404, &admin, &[], &format!("{secrets}/s")).await;
    setup.collected().await;
    assert_eq!(get(&admin, &[], &format!("{}/a", notes("shared"))).await.0, 200);
    for name in ["owned", "orphaning", "waiting", "later"] {
        assert_eq!(get(&admin, &[], &format!("{NOTES}/{name}")).await.0, 200, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_host_only_cached_verdicts_and_own_users_work() {
    let mut setup = Setup::start(Duration::from_hours(1)).await;
    setup.allow("ann", on_notes(&["*"])).await;
    assert_eq!(get(&setup.proxy, ANN, NOTES).await.0, 200);
    setup.host.member_mut(0).stop().await;
    assert_eq!([get(&setup.proxy, ANN, NOTES).await.0, get(&setup.admin, &[], NOTES).await.0], [200, 200]);
    let unknown_user = Api::with_token(setup.extension.member(0), setup.address, "unknown");
    let steps = ["authorize the request", "check the namespace", "verify the token"];
    let responses = futures_util::future::join_all([
        send(&setup.proxy, ANN, "DELETE", NOTES, Value::Null),
        send(&setup.admin, &[], "POST", NOTES, note("a")),
        send(&unknown_user, &[], "GET", NOTES, Value::Null),
    ]);
    for (step, (status, failure)) in steps.into_iter().zip(responses.await) {
        let message = failure["message"].as_str().unwrap_or_default();
        let is_clear = message.starts_with(&format!("cannot {step}: the host cluster is unreachable"));
        assert!(status == 503 && is_clear, "{step}: {status} {message}");
    }
    assert_eq!(get(&setup.admin, &[], "/readyz/apiserver.host").await.0, 200);
}

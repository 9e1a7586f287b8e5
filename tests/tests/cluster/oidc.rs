//! Single sign-on with an OpenID Connect (OIDC) issuer.

mod mistakes;
mod proxy;
pub mod server;

use std::process::Stdio;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use cluster_tests::{
    Answer, DEADLINE, Daemon, Fixtures, Payload, Target, TestCluster, address_free, eventually, finished, microctl,
    microctl_command,
};
use http::{Method, Request};
use http_body_util::BodyExt;
use microcluster::testing::Cluster;
use microcluster::{Access, Caller, Endpoint, Issuers, Json, Resources, Server, Web, action};
use microcluster_client::{Address, Client, LogLevels, ServerTrust, SqlPermissions, SqlRequest, Timestamp};
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};

use proxy::Proxy;
use server::IssuerServer;

/// Two issuers, and a folder with their file.
struct Site {
    corp: IssuerServer,
    partner: IssuerServer,
    folder: TempDir,
}

impl Site {
    async fn new() -> Site {
        let (corp, partner) = tokio::join!(IssuerServer::start(), IssuerServer::start());
        let folder = tempfile::tempdir().unwrap();
        let text = format!(
            "- {{name: corp, url: '{}', audience: cluster, name-claim: email, groups: {{platform team: admins}}, \
             users: {{alice@example.com: []}}, scopes: offline_access}}\r\n\
             - {{name: partner, url: '{}', audience: cluster, name-claim: email, require: {{}}}}\r\n",
            corp.issuer().url,
            partner.issuer().url
        );
        std::fs::write(folder.path().join("issuers.yaml"), text).unwrap();
        Site { corp, partner, folder }
    }

    fn daemon(&self, name: &str, api_server: Address) -> Daemon {
        let (mut daemon, file) = (Daemon::new(name), self.folder.path().join("issuers.yaml"));
        daemon.arguments(["--issuers", file.to_str().unwrap(), "--apiserver", &api_server.to_string()]);
        daemon
    }

    fn microctl(&self, arguments: &[&str]) -> tokio::process::Command {
        let mut command = microctl_command();
        command.env("XDG_CONFIG_HOME", self.folder.path()).args(arguments);
        command
    }
}

async fn send(daemon: &Daemon, request: &str, token: &str) -> Answer {
    let target = Target::tls(daemon.address(), None, &daemon.trust());
    target.send_with(request, Payload::none(), &[("authorization", &format!("Bearer {token}"))]).await
}

#[tokio::test]
async fn a_token_gives_the_rights_of_its_groups_until_it_ends() {
    let (site, api_server) = (Site::new().await, address_free());
    let cluster = TestCluster::of(vec![site.daemon("c1", api_server), site.daemon("c2", address_free())]).await;
    let daemon = &cluster.members[0];
    daemon.client().set_log_levels(&LogLevels::new("debug")).await.unwrap();
    let (admin, guest) = (site.corp.issuer().token(json!({})), site.partner.issuer().token(json!({})));
    let user = send(daemon, "GET /core/1.0/whoami", &admin).await.metadata();
    assert_eq!(user["name"], "corp:alice@example.com");
    assert_eq!(user["groups"], json!(["admins", "corp:admins", "corp:platform team"]));
    assert_eq!(send(daemon, "GET /core/1.0/daemon/config?target=c2", &admin).await.metadata()["name"], "c2");
    assert!(send(daemon, "GET /core/1.0/users", &guest).await.error(403).contains("is in no group"));

    let partner = Client::any([daemon.address()], &daemon.trust()).unwrap().bearer(guest.clone());
    let status = async |sql: &str| partner.sql(&SqlRequest::new(sql)).await.err().and_then(|error| error.code());
    assert_eq!(status("SELECT 1").await, Some(403));
    let orders = SqlPermissions::default().schema(["orders".parse().unwrap()]);
    daemon.client().grant_sql("partner:admins", &orders).await.unwrap();
    assert_eq!(status("CREATE TABLE orders (item)").await, None);
    assert_eq!(status("SELECT * FROM apiserver_objects").await, Some(403));

    let api = Target::tls(api_server, None, &daemon.trust());
    let kubectl = async |request: &str, payload, token: &str| {
        let headers = [("authorization", &*format!("Bearer {token}")), ("content-type", "application/json")];
        api.send_with(request, payload, &headers).await
    };
    assert_eq!(kubectl("GET /api/v1/namespaces", Payload::none(), &guest).await.status, 403);
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": "partners"},
        "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "Group", "name": "partner:admins"}],
    });
    let path = "POST /apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
    assert_eq!(kubectl(path, Payload::json(&binding), &admin).await.status, 201);
    assert_eq!(kubectl("GET /api/v1/namespaces", Payload::none(), &guest).await.status, 200);

    let now = Timestamp::now().unix_seconds();
    let (corp, (_, claims)) =
        (site.corp.issuer().url.clone(), admin.rsplit_once('.').unwrap().0.split_once('.').unwrap());
    let expired = site.corp.issuer().token(json!({"exp": now - 61}));
    let other_audience = site.corp.issuer().token(json!({"aud": "other"}));
    let of_other_issuer = site.partner.issuer().token(json!({"iss": corp}));
    let of_untrusted = site.partner.issuer().token(json!({"iss": "https://stranger.example"}));
    let logout =
        site.corp.issuer().token(json!({"events": {"http://schemas.openid.net/event/backchannel-logout": {}}}));
    let too_large = site.corp.issuer().token(json!({"padding": "x".repeat(30_000)}));
    let stranger = site.corp.issuer().token(json!({"email": "eve@example.com", "groups": ["admins"]}));
    for (token, reason) in [
        (&stranger, "not a user of the cluster"),
        (&logout, "logout or security event token"),
        (&too_large, "larger than 32 KiB"),
        (&expired, "has expired"),
        (&other_audience, "audience is not"),
        (&of_other_issuer, "not signed by a current key"),
        (&of_untrusted, "does not trust the token's issuer"),
        (&format!("{}.{claims}.", URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#)), "must be signed"),
    ] {
        let error = send(daemon, "GET /core/1.0/users", token).await.error(401);
        assert!(error.contains(reason), "{error}");
    }
    assert_eq!(kubectl("GET /api/v1/namespaces", Payload::none(), &expired).await.json()["code"], 401);

    let crowded = site.corp.issuer().token(json!({"groups": null, "_claim_names": {"groups": "src1"}}));
    let hint = "has omitted this user's groups";
    assert!(send(daemon, "GET /core/1.0/whoami", &crowded).await.metadata()["warning"].to_string().contains(hint));
    assert!(send(daemon, "GET /core/1.0/users", &crowded).await.error(403).contains(hint));
    let rejected = kubectl("GET /api/v1/namespaces", Payload::none(), &crowded).await;
    assert!(rejected.headers["warning"].to_str().unwrap().contains(hint));
    assert!(user["warning"].is_null());
    let groups = (0..620).map(|number| format!("{number:036}")).chain(["platform team".to_owned()]);
    let large = site.corp.issuer().token(json!({"groups": groups.collect::<Vec<_>>()}));
    assert_eq!(send(daemon, "GET /core/1.0/daemon/config?target=c2", &large).await.metadata()["name"], "c2");

    let session = send(daemon, "POST /core/1.0/users/session", &admin).await;
    let cookie = session.headers["set-cookie"].to_str().unwrap().split(';').next().unwrap();
    let browser = Target::tls(daemon.address(), None, &daemon.trust());
    assert_eq!(browser.send_with("GET /core/1.0/users", Payload::none(), &[("cookie", cookie)]).await.status, 200);
    let other_page = [("cookie", cookie), ("origin", "https://other.example")];
    assert_eq!(browser.send_with("GET /core/1.0/users", Payload::none(), &other_page).await.status, 401);

    let ending = site.corp.issuer().token(json!({"exp": Timestamp::now().unix_seconds() - 56}));
    let client = Client::any([daemon.address()], &daemon.trust()).unwrap().bearer(ending);
    let events = client.query_raw(Method::GET, "/core/1.0/events", "").await.unwrap();
    assert_eq!(events.status(), 200);
    drop(tokio::time::timeout(DEADLINE, events.into_body().collect()).await.expect("the stream ends with its token"));

    let log = daemon.log();
    assert!(log.contains("the token has expired"), "the log has refusals");
    assert!(["alice", "platform", claims].iter().all(|secret| !log.contains(secret)));
}

#[tokio::test]
async fn a_product_knows_the_user_also_on_another_member() {
    async fn who(caller: Caller) -> Json<Option<[String; 2]>> {
        let Caller::User(user) = caller else { return Json(None) };
        Json(Some([user.full_name().to_owned(), user.name.into()]))
    }
    let site = Site::new().await;
    let file = site.folder.path().join("issuers.yaml");
    let cluster = Cluster::start(2, move |builder| {
        let who = action(who).access(Access::group("corp:platform team")).proxy_target();
        let resources = Resources::at("1.0").endpoint(Endpoint::new("who").get(who));
        builder.issuers(Issuers::read(&file).unwrap()).server("who", Server::core_api().resources(resources))
    });
    let cluster = cluster.await;
    let trust = ServerTrust::pinned_pem(&std::fs::read_to_string(cluster.member(0).dir().join("cluster.crt")).unwrap());
    let client = Client::any([cluster.member(0).address()], &trust.unwrap())
        .unwrap()
        .on_member(cluster.member(1).name().clone());
    let ask = async |token: String| client.bearer(token).query::<[String; 2]>(Method::GET, "/1.0/who", ()).await;
    let of_corp = |email: &str| site.corp.issuer().token(json!({"email": email}));
    let (one, other) = (ask(of_corp("zoë@example.com")).await.unwrap(), ask(of_corp("zoé@example.com")).await.unwrap());
    assert_eq!(one[0], "corp:zoë@example.com");
    assert!(one[1].starts_with("corp-zo--example-com-") && one[1] != other[1], "{one:?} {other:?}");
    let guest = site.partner.issuer().token(json!({}));
    assert_eq!(ask(guest).await.unwrap_err().code(), Some(403));
}

#[tokio::test]
async fn keys_change_and_an_issuer_that_is_down_stops_no_other_user() {
    let site = Site::new().await;
    let mut cluster = TestCluster::of(vec![site.daemon("c1", address_free())]).await;
    let daemon = &mut cluster.members[0];
    let status = async |daemon: &Daemon, token: &str| send(daemon, "GET /core/1.0/whoami", token).await.status;
    let token_of_next_key = || {
        let mut corp = site.corp.issuer();
        corp.key = corp.key.wrapping_add(1);
        corp.token(json!({}))
    };
    let first = token_of_next_key();
    assert_eq!(status(daemon, &first).await, 200);
    let second = token_of_next_key();
    assert_eq!([status(daemon, &second).await, status(daemon, &first).await], [200, 401]);

    site.corp.issuer().is_down = true;
    daemon.kill();
    daemon.start_again().await;
    let guest = site.partner.issuer().token(json!({}));
    assert_eq!([status(daemon, &second).await, status(daemon, &guest).await], [200, 200]);
    let third = token_of_next_key();
    assert_eq!(status(daemon, &third).await, 503);
    let problems = microctl(daemon, &["status"]).await.stdout;
    assert!(problems.contains("New sign-ins with the issuer corp are failing") && !problems.contains("partner"));
    assert!(daemon.client().metrics().await.unwrap().contains("microcluster_issuer_failed{issuer=\"corp\"} 1"));
    site.corp.issuer().is_down = false;
    assert_eq!(status(daemon, &third).await, 200);

    site.corp.issuer().other_keys = 100;
    let fourth = token_of_next_key();
    assert_eq!(status(daemon, &fourth).await, 200, "the last of many keys");
    site.corp.issuer().has_no_keys = true;
    assert_eq!([status(daemon, &token_of_next_key()).await, status(daemon, &fourth).await], [401, 401]);
    assert!(microctl(daemon, &["status"]).await.stdout.contains("New sign-ins with the issuer corp are failing"));
}

#[tokio::test]
async fn microctl_signs_in_and_renews_its_token() {
    let site = Site::new().await;
    let cluster = TestCluster::of(vec![site.daemon("c1", address_free())]).await;
    let daemon = &cluster.members[0];
    let (address, fingerprint) = (daemon.address().to_string(), daemon.shown_certificate().await.unwrap().to_string());
    let add = ["remote", "add", "prod", &address, "--fingerprint", &fingerprint, "--redirect-port", "0", "--issuer"];
    assert!(finished(&mut site.microctl(&add)).await.stderr.contains("corp or partner"));

    site.corp.issuer().token_seconds = 1;
    let mut adding = site.microctl(&add).arg("corp").stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(adding.stderr.take().unwrap()).lines();
    lines.next_line().await.unwrap();
    let (link, web) = (lines.next_line().await.unwrap().unwrap(), Web::new(None).unwrap());
    let browse = async |link: &str| web.send(Request::get(link).body(Bytes::new()).unwrap(), 1000).await.unwrap();
    assert!(link.contains("offline_access") && link.contains("&prompt=consent"), "{link}");
    let redirect = browse(link.trim()).await;
    let back = redirect.headers()["location"].to_str().unwrap();
    assert_eq!(browse(&format!("{back}0")).await.status(), 400, "another state");
    assert_eq!(browse(back).await.status(), 200);
    assert!(lines.next_line().await.unwrap().unwrap().starts_with("signed in as corp:alice@example.com, in admins"));
    assert!(adding.wait().await.unwrap().success());

    let list = async || finished(&mut site.microctl(&["--remote", "prod", "users", "list"])).await;
    eventually("two renewals", async || {
        list().await.done();
        (site.corp.issuer().granted >= 3).then_some(()).ok_or("fewer")
    })
    .await;
    site.corp.issuer().has_left = true;
    eventually("the access ends", async || {
        let error = list().await.stderr;
        if error.contains("invalid_grant); run `microctl remote login prod`") { Ok(()) } else { Err(error) }
    })
    .await;
    site.corp.issuer().token_seconds = 300;
    finished(&mut site.microctl(&["remote", "login", "prod", "--device-code"])).await.done();
    list().await.done();

    let config = microctl(daemon, &["kubeconfig", "--issuer", "corp"]).await.done();
    assert!(config.contains("--oidc-client-id=cluster") && !config.contains("token:"), "{config}");
    assert!(config.contains("prompt=consent"), "{config}");
}

#[tokio::test]
async fn microctl_signs_in_with_google_through_a_proxy() {
    let site = Site::new().await;
    let url = std::mem::replace(&mut site.corp.issuer().url, format!("https://{}", proxy::HOST));
    let proxy = Proxy::start(url.replace("http://", "")).await;
    let ca_file = site.folder.path().join("ca.pem");
    std::fs::write(&ca_file, &proxy.certificate).unwrap();
    let settings = json!([{
        "name": "corp", "url": site.corp.issuer().url, "ca-file": ca_file, "name-claim": "email",
        "audience": "cluster", "public-client-secret": "secret of cluster",
        "device-client": {"id": "tv", "public-secret": "secret of tv"}, "groups": {"admins": "admins"},
    }]);
    std::fs::write(site.folder.path().join("issuers.yaml"), settings.to_string()).unwrap();
    let (mut daemon, environment) =
        (site.daemon("c1", address_free()), [("HTTPS_PROXY", &*proxy.url), ("NO_PROXY", "")]);
    for (name, value) in environment {
        daemon.environment(name, value);
    }
    let cluster = TestCluster::of(vec![daemon]).await;
    let daemon = &cluster.members[0];
    let config = microctl(daemon, &["kubeconfig", "--issuer"]).await.done();
    assert!(config.contains("--oidc-client-secret=secret of cluster"), "{config}");

    let run = async |arguments: &[&str]| finished(site.microctl(arguments).envs(environment)).await;
    let (address, fingerprint) = (daemon.address().to_string(), daemon.shown_certificate().await.unwrap().to_string());
    let add = ["remote", "add", "prod", &address, "--fingerprint", &fingerprint, "--issuer", "--device-code"];
    {
        let mut google = site.corp.issuer();
        (google.is_google, google.failures, google.token_seconds) = (true, 1, 0);
    }
    let added = run(&[&add[..], &["--issuer-ca", ca_file.to_str().unwrap()]].concat()).await;
    assert!(added.stderr.contains("502") && added.stderr.contains("signed in as corp:alice"), "{}", added.stderr);

    // Each command finds an expired token, and the issuer accepts only the newest refresh token.
    let list = ["--remote", "prod", "users", "list"];
    site.corp.issuer().omits_id_token = true;
    let error = run(&list).await.stderr;
    assert!(error.contains("does not renew ID tokens); run `microctl remote login prod`"), "{error}");
    {
        let mut google = site.corp.issuer();
        (google.omits_id_token, google.needs_scope) = (false, true);
    }
    run(&list).await.done();
}

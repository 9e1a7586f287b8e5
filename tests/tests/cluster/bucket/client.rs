//! The S3 client: checksums, retries, credentials, proxies, and secrets in its errors.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cluster_tests::s3_server::{ACCESS_KEY, SECRET_KEY};
use cluster_tests::{Daemon, Finished, TestCluster, eventually, finished, microctl, microctl_command};
use microcluster::axum::http::{HeaderMap, StatusCode, Uri};
use microcluster::axum::{Router, serve};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::{ADDRESS, KEY, Site, begin, status};

#[tokio::test]
async fn transient_faults_are_retried_and_a_replaced_object_is_rejected() {
    let (site, cluster) = tokio::join!(Site::new(), TestCluster::start(1));
    let (daemon, key) = (cluster.any(), site.path("key"));
    let (back_up, check) =
        (["backup", ADDRESS, "--backup-key", &key], ["backup", "check", ADDRESS, "--backup-key", &key]);
    site.s3.store().writes_left = Some(0);
    let said = site.microctl(daemon, &back_up).await.failed();
    assert!(said.contains("QuotaExceeded") && said.contains("check the quota") && !said.contains(ACCESS_KEY), "{said}");
    site.s3.store().writes_left = None;
    site.s3.store().corrupts_next_upload = true;
    site.microctl(daemon, &back_up).await.done();
    site.s3.store().read_errors =
        [(503, "SlowDown"), (400, "RequestTimeout"), (408, ""), (500, "InternalError")].into();
    site.run(&check).await.done();
    assert!(site.s3.store().read_errors.is_empty());
    site.s3.store().read_errors = [(409, "OperationAborted"), (520, "")].into();
    site.run(&check).await.done();
    site.s3.store().is_minimal = true;
    site.run(&check).await.done();

    // The same bytes under a later name: first encrypted, then as plaintext.
    let pass_off_as_newer = |prefix: &str| {
        let original = site.s3.keys(prefix).remove(0);
        let content = site.s3.store().objects[&original].clone();
        site.s3.store().objects.insert(original.replacen("/manual/2", "/manual/3", 1), content);
    };
    pass_off_as_newer("production/");
    assert!(site.run(&check).await.failed().contains("has been renamed or replaced"));
    site.microctl(daemon, &["backup", "s3://backups/plain", "--backup-key", "none"]).await.done();
    pass_off_as_newer("plain/");
    assert!(site.run(&["backup", "check", "s3://backups/plain"]).await.failed().contains("does not match its name"));
}

#[tokio::test]
async fn a_bucket_that_forbids_deletion_and_hides_missing_keys_is_no_failure() {
    back_up_to_a_locked_bucket(403, "AccessDenied").await;
}

#[tokio::test]
async fn a_bucket_lock_that_responds_with_409_is_no_failure() {
    back_up_to_a_locked_bucket(409, "ObjectLockedByBucketPolicy").await;
}

async fn back_up_to_a_locked_bucket(http_status: u16, code: &'static str) {
    let site = Site::new().await;
    site.s3.store().lock = Some((http_status, code));
    site.s3.store().hides_missing_keys = true;
    let mut cluster = TestCluster::of(vec![site.daemon("c1", &["--backup-every", "1s", "--backup-keep", "1"])]).await;
    let daemon = &mut cluster.members[0];
    begin(daemon).await;
    // The next leader cannot overwrite the owner record either.
    daemon.kill();
    daemon.start_again().await;
    let denied = eventually("retention is denied", async || status(daemon).await.deletion_error.ok_or("not yet")).await;
    assert!(denied.contains(code), "{denied}");
    daemon.sql("INSERT INTO notes (text) VALUES ('locked')").await;
    microctl(daemon, &["backup", "flush"]).await.done();
    assert_eq!(site.restorable_notes(&[]).await, ["locked"]);
    let status = status(daemon).await;
    assert_eq!((status.error, status.loss, status.foreign_writer), (None, None, None));
}

/// STS, the instance metadata service and a container's agent on loopback. Returns their URL, and counts the requests.
async fn credential_services(tasks: &mut JoinSet<()>, requests: Arc<AtomicUsize>) -> String {
    let respond = move |uri: Uri, headers: HeaderMap| async move {
        let is_even = requests.fetch_add(1, Ordering::Relaxed).is_multiple_of(2);
        let expiry = "2999-01-01T00:00:00Z";
        let json = |token: &str| {
            format!(
                r#"{{"AccessKeyId":"{ACCESS_KEY}","SecretAccessKey":"s","Token":"{token}","Expiration":"{expiry}"}}"#
            )
        };
        let query = uri.query().unwrap_or_default();
        match uri.path() {
            "/latest/api/token" => Ok("session".to_owned()),
            "/latest/meta-data/iam/security-credentials/" => Ok("role".to_owned()),
            "/latest/meta-data/iam/security-credentials/role" => Ok(json("of-instance")),
            "/container" if headers["authorization"] == KEY => Ok(json("of-container")),
            _ if query.contains("RoleArn=backups-busy") && is_even => {
                Err((StatusCode::BAD_REQUEST, "<Code>Throttling</Code>".to_owned()))
            }
            _ if query.contains("RoleArn=backups") && query.contains(KEY) => Ok(format!(
                "<R><AssumeRoleWithWebIdentityResult><Credentials><SessionToken>of-sts</SessionToken><SecretAccessKey>s\
                 </SecretAccessKey><AccessKeyId>{ACCESS_KEY}</AccessKeyId><Expiration>{expiry}</Expiration>\
                 </Credentials></AssumeRoleWithWebIdentityResult></R>"
            )),
            _ => Err((StatusCode::FORBIDDEN, format!("<Code>AccessDenied</Code><Message>{query}</Message>"))),
        }
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tasks.spawn(async { serve(listener, Router::new().fallback(respond)).await.unwrap() });
    url
}

/// Lists the empty prefix with only these variables, and returns the error.
async fn list(variables: &[(&str, &str)]) -> String {
    let mut command = microctl_command();
    command.env_clear().envs(variables.iter().copied()).args(["backup", "list", ADDRESS]);
    Finished::failed(finished(&mut command).await)
}

#[tokio::test]
async fn role_credentials_come_only_from_the_configured_service() {
    let (site, mut tasks, requests) = (Site::new().await, JoinSet::new(), Arc::new(AtomicUsize::new(0)));
    let (service, token) = (credential_services(&mut tasks, requests.clone()).await, site.path("token"));
    fs::write(&token, KEY).unwrap();
    let servers = [
        ("AWS_ENDPOINT_URL_S3", site.s3.url.as_str()),
        ("AWS_ENDPOINT_URL_STS", &service),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &service),
    ];
    assert!(list(&servers).await.contains("no credentials for S3"));
    assert_eq!(requests.load(Ordering::Relaxed), 0, "the metadata service is off by default");

    let (web_identity, agent) = (("AWS_WEB_IDENTITY_TOKEN_FILE", token.as_str()), format!("{service}/container"));
    let container =
        [("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*agent), ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &token)];
    for (source, expected) in [
        (&[("AWS_EC2_METADATA_DISABLED", "false")][..], "of-instance"),
        (&[web_identity, ("AWS_ROLE_ARN", "backups")], "of-sts"),
        (&container, "of-container"),
    ] {
        let said = list(&[&servers, source].concat()).await;
        assert!(said.contains("has no backup"), "{said}");
        assert_eq!(site.s3.store().session_token.as_deref(), Some(expected));
    }
    requests.store(0, Ordering::Relaxed);
    let said = list(&[&servers[..], &[web_identity, ("AWS_ROLE_ARN", "backups-busy")]].concat()).await;
    assert!(said.contains("has no backup") && requests.load(Ordering::Relaxed) == 2, "{said}");
    let said = list(&[&servers[..], &[web_identity, ("AWS_ROLE_ARN", "other")]].concat()).await;
    assert!(said.contains("AccessDenied") && !said.contains(KEY), "{said}");
}

#[tokio::test]
async fn requests_go_through_the_proxy() {
    let site = Site::new().await;
    let keys = [("AWS_ACCESS_KEY_ID", ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)];
    // The server also accepts the absolute URIs that a proxy receives.
    let forwarded = [("AWS_ENDPOINT_URL", "http://s3.invalid"), ("HTTP_PROXY", &site.s3.url)];
    let said = list(&[keys, forwarded].concat()).await;
    assert!(said.contains("has no backup"), "{said}");

    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://user:password@{}", proxy.local_addr().unwrap());
    let variables = [keys, [("AWS_ENDPOINT_URL", "https://s3.invalid"), ("HTTPS_PROXY", &url)]].concat();
    let reject = async move {
        let ((mut connection, _), mut head) = (proxy.accept().await.unwrap(), Vec::new());
        while !head.ends_with(b"\r\n\r\n") {
            head.push(connection.read_u8().await.unwrap());
        }
        connection.write_all(b"HTTP/1.1 403 Forbidden\r\n\r\n").await.unwrap();
        String::from_utf8(head).unwrap()
    };
    let (said, request) = tokio::join!(list(&variables), reject);
    assert!(request.starts_with("CONNECT s3.invalid:443 ") && request.contains("dXNlcjpwYXNzd29yZA=="), "{request}");
    assert!(said.contains("proxy http://127.0.0.1") && !said.contains("password"), "{said}");
}

#[tokio::test]
async fn a_key_in_the_wrong_place_is_not_printed_and_a_misspelt_variable_is() {
    let site = Site::new().await;
    let mut daemon: Daemon = site.daemon("c1", &[]);
    daemon.environment("MICROCLUSTERD_BACKUP_KEY", KEY);
    let log = daemon.fail_to_start().await;
    let mut misspelt = Daemon::new("c2");
    misspelt.environment("MICROCLUSTERD_BACKUP_KEY_FILE", KEY);
    misspelt.environment("MICROCLUSTER_BACKUP_TO", ADDRESS);
    let log = log + &misspelt.fail_to_start().await;
    let expected = ["cannot read the backup key", "MICROCLUSTERD_BACKUP_KEY_FILE", "MICROCLUSTER_BACKUP_TO"];
    assert!(expected.iter().all(|text| log.contains(text)), "{log}");
    let help = daemon.command().arg("--help").stdout(std::process::Stdio::piped()).output().unwrap().stdout;
    let help = String::from_utf8(help).unwrap();
    assert!(help.contains("MICROCLUSTERD_BACKUP_KEY"), "{help}");
    let flag = site.run(&["backup", "check", ADDRESS, "--backup-key", KEY]).await.failed();
    let file = list(&[("AWS_ENDPOINT_URL", &site.s3.url), ("AWS_SHARED_CREDENTIALS_FILE", KEY)]).await;
    let endpoint = list(&[("AWS_ENDPOINT_URL", &site.s3.url.replace("//", &format!("//id:{KEY}@")))]).await;
    for output in [log, help, flag, file, endpoint] {
        assert!(!output.contains(KEY), "{output}");
    }
}

//! State with a manifest, which records the responses of the released binaries.

use std::collections::BTreeMap;
use std::env;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::slice::SliceIndex;

use bytes::Bytes;
use cluster_tests::{Daemon, Fixtures, binary};
use http::{Method, Request};
use http_body_util::BodyExt;
use microcluster_client::{Address, Client};
use serde::Deserialize;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Mutex, MutexGuard};

/// Set for a test that runs in a network of its own.
const IN_NETWORK: &str = "MICROCLUSTER_TEST_IN_NETWORK";

/// The states share their fixed addresses, so the tests take turns where they cannot get a network namespace.
static ADDRESSES: Mutex<()> = Mutex::const_new(());

/// The daemons of a released state, which have not been started.
pub struct Released {
    /// In the order of the manifest: c1, c2 and c3 come first.
    pub daemons: Vec<Daemon>,
    directory: PathBuf,
    manifest: Manifest,
    _addresses: MutexGuard<'static, ()>,
}

#[derive(Deserialize)]
struct Manifest {
    daemons: Vec<DaemonEntry>,
    answers: Vec<RecordedOutput>,
    /// Objects of the API server, by path.
    objects: BTreeMap<String, Value>,
    /// Responses of products over plain HTTP.
    http: Vec<RecordedResponse>,
    user: User,
    account: Option<ServiceAccount>,
}

#[derive(Deserialize)]
struct ServiceAccount {
    token: String,
    /// An object that the account may read.
    path: String,
}

#[derive(Deserialize)]
struct DaemonEntry {
    name: String,
    program: String,
    /// The product's command line, which also has the commands of `microctl`.
    ctl: String,
    flags: Vec<String>,
}

#[derive(Deserialize)]
struct RecordedOutput {
    daemon: String,
    arguments: Vec<String>,
    output: String,
}

#[derive(Deserialize)]
struct RecordedResponse {
    url: String,
    answer: Value,
}

/// A user whose groups may read the kind `hosts`.
#[derive(Deserialize)]
struct User {
    token: String,
    /// An address of the API server.
    address: Address,
}

#[tokio::test]
async fn state_of_0_1_1_opens_completely() {
    if !ran_in_own_network("manifest::state_of_0_1_1_opens_completely") {
        open_state("8040838").await;
    }
}

/// This state also has Kubernetes' built-in kinds, and a service account with a token.
#[tokio::test]
async fn state_of_0_1_2_opens_completely() {
    if !ran_in_own_network("manifest::state_of_0_1_2_opens_completely") {
        open_state("38a733a").await;
    }
}

/// This state has no examples. Its log has transactions, and writes that were repeated with an idempotency key.
#[tokio::test]
async fn state_of_0_1_3_opens_completely() {
    if !ran_in_own_network("manifest::state_of_0_1_3_opens_completely") {
        open_state("ac453d1").await;
    }
}

/// Like the state of 0.1.3, with a write of a user who has SQL permissions.
#[tokio::test]
async fn state_of_0_1_4_opens_completely() {
    if !ran_in_own_network("manifest::state_of_0_1_4_opens_completely") {
        open_state("1267e06").await;
    }
}

/// This state also has a user's SQL permissions, and a log whose writes ran before they were logged.
#[tokio::test]
async fn state_of_0_1_6_opens_completely() {
    if !ran_in_own_network("manifest::state_of_0_1_6_opens_completely") {
        open_state("776816e").await;
    }
}

/// This state has the cluster level 18, and all four examples.
#[tokio::test]
async fn state_of_0_1_12_opens_completely() {
    if !ran_in_own_network("manifest::state_of_0_1_12_opens_completely") {
        open_state("735678b").await;
    }
}

/// This state has the cluster level 19.
#[tokio::test]
async fn state_of_0_1_13_opens_completely() {
    if !ran_in_own_network("manifest::state_of_0_1_13_opens_completely") {
        open_state("f2af619").await;
    }
}

/// This state has the cluster level 20, and page checksums.
#[tokio::test]
async fn state_of_0_1_14_opens_completely() {
    if !ran_in_own_network("manifest::state_of_0_1_14_opens_completely") {
        open_state("aa50baa").await;
    }
}

/// This state has the cluster level 21, and checksums of its migrations.
#[tokio::test]
async fn state_of_0_1_15_opens_completely() {
    if !ran_in_own_network("manifest::state_of_0_1_15_opens_completely") {
        open_state("4a6f103").await;
    }
}

/// This state has the cluster level 22.
#[tokio::test]
async fn state_of_0_1_16_opens_completely() {
    if !ran_in_own_network("manifest::state_of_0_1_16_opens_completely") {
        open_state("36f5300").await;
    }
}

/// This state has the cluster level 23.
#[tokio::test]
async fn state_of_0_1_17_opens_completely() {
    if !ran_in_own_network("manifest::state_of_0_1_17_opens_completely") {
        open_state("ea7dd92").await;
    }
}

/// This state has the cluster level 24.
#[tokio::test]
async fn state_of_0_1_18_opens_completely() {
    if !ran_in_own_network("manifest::state_of_0_1_18_opens_completely") {
        open_state("254b514").await;
    }
}

/// This state has the cluster level 25.
#[tokio::test]
async fn state_of_0_2_0_opens_completely() {
    if !ran_in_own_network("manifest::state_of_0_2_0_opens_completely") {
        open_state("847edbf").await;
    }
}

/// The state has three members, and may have one member of each of the examples `kv`, `inventory`, `minik8s` and
/// `hypercloud`. All were killed with SIGKILL.
async fn open_state(commit: &str) {
    let mut released = Released::unpack(commit).await;
    released.start(..).await;
    released.check_responses().await;

    released.run("c2", &["sql", "INSERT INTO log (what) VALUES ('written since')"]);
    released.run("c2", &["restore", released.directory.join("backup").to_str().unwrap(), "--yes"]);
    // The backup has the schema of its release, so the cluster updates it again.
    released.run("c3", &["waitready"]);
    let log = released.run("c3", &["sql", "SELECT what FROM log", "-f", "csv"]);
    assert!(log.contains("4 came") && !log.contains("written since"), "{log}");
    released.run("c2", &["waitready"]);
    released.check_account().await;
}

impl Released {
    pub async fn unpack(commit: &str) -> Released {
        let addresses = ADDRESSES.lock().await;
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("released").join(commit);
        let manifest: Manifest = serde_json::from_slice(&fs::read(directory.join("manifest.json")).unwrap()).unwrap();
        let unpacked = tempfile::tempdir().unwrap();
        let archive = File::open(directory.join("state.tar.gz")).unwrap();
        tar::Archive::new(flate2::read::GzDecoder::new(archive)).unpack(unpacked.path()).unwrap();
        let daemon = |entry: &DaemonEntry| {
            let mut daemon = Daemon::new(&entry.name);
            daemon.take_over(&unpacked.path().join("state").join(&entry.name));
            daemon.run_program(binary(&entry.program));
            daemon.arguments(entry.flags.iter().map(String::as_str));
            daemon
        };
        Released { daemons: manifest.daemons.iter().map(daemon).collect(), directory, manifest, _addresses: addresses }
    }

    /// Starts some of the daemons together, and waits until they are ready.
    pub async fn start(&mut self, which: impl SliceIndex<[Daemon], Output = [Daemon]>) {
        let daemons = &mut self.daemons[which];
        daemons.iter_mut().for_each(Daemon::spawn);
        for daemon in daemons {
            daemon.wait_ready().await;
        }
    }

    /// Runs the CLI of a daemon, and returns its output.
    pub fn run(&self, name: &str, arguments: &[&str]) -> String {
        let index = self.manifest.daemons.iter().position(|entry| entry.name == name).unwrap();
        let (ctl, directory) = (&self.manifest.daemons[index].ctl, self.daemons[index].dir());
        let output = Command::new(binary(ctl)).arg("--state-dir").arg(directory).args(arguments).output().unwrap();
        assert!(output.status.success(), "{name}: {ctl} {arguments:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Checks that the daemons respond as the released ones did.
    pub async fn check_responses(&self) {
        let manifest = &self.manifest;
        for response in &manifest.answers {
            let arguments: Vec<_> = response.arguments.iter().map(String::as_str).collect();
            let output = self.run(&response.daemon, &arguments);
            assert!(output.contains(&response.output), "{}: {arguments:?} prints {output}", response.daemon);
        }
        let admin = self.client(self.run("c1", &["users", "token", "check", "--group", "admins"]).trim());
        let user = self.client(&manifest.user.token);
        assert!(manifest.objects.len() > 20);
        for (path, object) in &manifest.objects {
            let client = if path.contains("/hosts/") { &user } else { &admin };
            assert_eq!(read_object(client, path).await, *object, "{path}");
        }
        self.check_account().await;
        for response in &manifest.http {
            assert_eq!(get(&response.url).await, response.answer, "{}", response.url);
        }
    }

    async fn check_account(&self) {
        if let Some(ServiceAccount { token, path }) = &self.manifest.account {
            assert_eq!(read_object(&self.client(token), path).await, self.manifest.objects[path]);
        }
    }

    /// A client of the API server.
    fn client(&self, token: &str) -> Client {
        Client::any([self.manifest.user.address], &self.daemons[0].trust()).unwrap().bearer(token)
    }
}

async fn read_object(client: &Client, path: &str) -> Value {
    let request = Request::builder().method(Method::GET).uri(path).body(Bytes::new()).unwrap();
    let response = client.forward(request).await.unwrap();
    let status = response.status();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    assert_eq!(status, 200, "{path}: {body:?}");
    serde_json::from_slice(&body).unwrap()
}

/// Runs a test of this program again in a network of its own, because its daemons have fixed addresses on loopback.
/// Returns `false` if it runs there already, or if the machine does not allow that.
pub fn ran_in_own_network(test: &str) -> bool {
    let within = |command: &str| {
        let mut unshare = Command::new("unshare");
        unshare.args(["--user", "--map-root-user", "--net", "sh", "-c"]);
        unshare.arg(format!("ip link set lo up && {command}")).arg(env::current_exe().unwrap());
        unshare
    };
    if env::var_os(IN_NETWORK).is_some() || !within("true").output().is_ok_and(|output| output.status.success()) {
        return false;
    }
    let mut again = within(r#"exec "$0" "$@""#);
    let output = again
        .args(["--exact", &format!("released::{test}"), "--nocapture", "--include-ignored"])
        .env(IN_NETWORK, "1")
        .output()
        .unwrap();
    println!("{}", String::from_utf8_lossy(&output.stdout));
    eprintln!("{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && String::from_utf8_lossy(&output.stdout).contains("1 passed"));
    true
}

/// The JSON at an address without TLS.
async fn get(url: &str) -> Value {
    let (host, path) = url.strip_prefix("http://").unwrap().split_once('/').unwrap();
    let mut stream = TcpStream::connect(host).await.unwrap();
    let request = format!("GET /{path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    assert!(head.starts_with("HTTP/1.1 200"), "{response}");
    serde_json::from_str(body).unwrap_or_else(|error| panic!("{error}: {response}"))
}

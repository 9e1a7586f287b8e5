//! The lifecycle of certificates, driven by `microctl` and verified by `curl` and `openssl`.

mod built_in_ca;
mod ca_names;
mod chain_expiry;
mod explanations;
mod files;
mod full_ca;
mod joined_files;
mod matrix;
mod remotes;
mod servers;

use std::assert_matches;
use std::path::Path;
use std::process::Stdio;

use cluster_tests::{Finished, finished, microctl_command};
use microcluster::testing::{Member, address_free};
use microcluster::{Access, AdditionalServer, Endpoint, Json, Resources, Server, action};
use microcluster_client::{Address, KeyPair};
use tokio::process::Command;

fn server(address: Address) -> AdditionalServer {
    let hello = action(async || Json("hello")).access(Access::Open).allowed_before_init();
    Server::listen(address.to_string()).resources(Resources::at("").endpoint(Endpoint::new("hello").get(hello)))
}

/// Free addresses whose IP addresses all differ.
fn distinct_addresses<const N: usize>() -> [Address; N] {
    let mut seen = std::collections::BTreeSet::new();
    let distinct = std::iter::repeat_with(address_free).take(1000).filter(|address| seen.insert(address.ip()));
    distinct.take(N).collect::<Vec<_>>().try_into().expect("several loopback addresses")
}

/// Runs `microctl` with arguments that are separated by spaces.
async fn microctl(member: &Member, arguments: &str) -> Finished {
    finished(microctl_command().arg("--state-dir").arg(member.dir()).args(arguments.split(' '))).await
}

/// Runs a command line without quotes in a directory.
async fn run_in(dir: &Path, line: &str) -> Finished {
    let (program, arguments) = line.split_once(' ').unwrap();
    finished(Command::new(program).args(arguments.split(' ')).current_dir(dir).stdin(Stdio::null()).kill_on_drop(true))
        .await
}

fn file(member: &Member, name: &str) -> String {
    std::fs::read_to_string(member.dir().join(name)).unwrap()
}

/// Installs a key pair with `certificates set`.
async fn set(member: &Member, name: &str, pair: &KeyPair) {
    let (dir, mut arguments) = (tempfile::tempdir().unwrap(), format!("certificates set {name}"));
    for (flag, pem) in [("cert", pair.cert.as_str()), ("key", pair.key.expose()), ("ca", pair.ca.as_str())] {
        if !pem.is_empty() {
            std::fs::write(dir.path().join(flag), pem).unwrap();
            arguments += &format!(" --{flag} {}", dir.path().join(flag).display());
        }
    }
    microctl(member, &arguments).await.done();
}

/// Whether `curl` accepts the server at `HOST:PORT` if it trusts only these certificates. Any other failure panics.
async fn curl_accepts(address: impl std::fmt::Display, trusted: &str) -> bool {
    const NOT_VERIFIED: i32 = 60;
    let curl =
        trusting(trusted, &format!("curl -q -sS --noproxy * --cacert trusted.pem https://{address}/hello")).await;
    assert_matches!(curl.code, Some(0 | NOT_VERIFIED), "{curl:?}");
    curl.code == Some(0)
}

/// The same for OpenSSL's default rules, which need a complete chain. `options` say which name to verify.
async fn openssl_accepts(address: Address, options: &str, trusted: &str) -> bool {
    let line = format!("openssl s_client -connect {address} -CAfile trusted.pem -verify_return_error {options}");
    let openssl = trusting(trusted, &line).await;
    assert!(openssl.code == Some(0) || openssl.stderr.contains("verify error"), "{openssl:?}");
    openssl.code == Some(0)
}

async fn trusting(trusted: &str, line: &str) -> Finished {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("trusted.pem"), trusted).unwrap();
    run_in(dir.path(), line).await
}

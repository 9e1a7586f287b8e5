//! The flags of `microclusterd` for the Kubernetes API.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::RangedU64ValueParser;
use clap::{Args, ValueEnum};
use microcluster::{Builder, TlsVersion};
use microcluster_apiserver::{ApiServer, AuditPolicy, HostCluster, HostClusterError, Limits};
use microcluster_client::{Address, text};

use super::positive;
use super::switch::Switch;

/// The value of `--host-cluster` that selects the pod's service account.
const IN_CLUSTER: &str = "in-cluster";

#[derive(Debug, Args)]
#[command(next_help_heading = "Kubernetes API")]
pub(super) struct ApiServerOptions {
    /// Serve the Kubernetes API on this address, as IP:PORT; enable it on all members
    ///
    /// Enabling it is a rolling upgrade: a member with this flag serves no requests until all members have the flag.
    #[arg(long, value_name = "ADDRESS", env = "MICROCLUSTERD_APISERVER")]
    apiserver: Option<Address>,
    /// Additional resource kinds for the Kubernetes API; use the same value on all members
    #[arg(long, value_name = "SET", env = "MICROCLUSTERD_KINDS", requires = "apiserver", hide_short_help = true)]
    kinds: Option<KindSet>,
    /// Keep deleted pods until their node has stopped them, and claims while they are in use; set it on all members
    #[arg(long, env = "MICROCLUSTERD_GRACEFUL_DELETION", requires = "kinds")]
    #[arg(value_parser = Switch { rejects_unknown: true }, hide_short_help = true)]
    graceful_deletion: bool,
    /// Kubernetes audit policy file, which selects the Kubernetes API requests that --audit-log records
    #[arg(long, value_name = "FILE", env = "MICROCLUSTERD_AUDIT_POLICY", requires = "apiserver")]
    #[arg(value_parser = audit_policy, hide_short_help = true)]
    audit_policy: Option<AuditPolicy>,
    /// Run as an aggregated API server behind the Kubernetes cluster in this kubeconfig file, or behind the pod's own
    /// cluster with `in-cluster`; set it on all members
    ///
    /// The host then authenticates and authorizes its users, and owns namespaces and garbage collection. Its admission
    /// policies, webhooks and quotas do not apply. `microctl apiservice` prints the objects that register the server.
    #[arg(long, value_name = "KUBECONFIG", env = "MICROCLUSTERD_HOST_CLUSTER", requires = "apiserver")]
    #[arg(value_parser = host_cluster, hide_short_help = true)]
    host_cluster: Option<HostCluster>,
    /// Accept client certificates from the CAs in this PEM file; the CN is the user, and each O is a group
    #[arg(long, value_name = "FILE", env = "MICROCLUSTERD_APISERVER_CLIENT_CA", requires = "apiserver")]
    #[arg(hide_short_help = true)]
    apiserver_client_ca: Option<PathBuf>,
    /// Present this PEM certificate to clients that ask for one of its DNS names (SNI); can be repeated
    #[arg(long, value_name = "CERT,KEY", env = "MICROCLUSTERD_APISERVER_SNI_CERTIFICATE", requires = "apiserver")]
    #[arg(value_parser = key_pair, value_delimiter = ';', hide_short_help = true)]
    apiserver_sni_certificate: Vec<(PathBuf, PathBuf)>,
    /// Oldest TLS version that clients of the API may use: 1.2 or 1.3 [default: 1.3]
    #[arg(long, value_name = "VERSION", env = "MICROCLUSTERD_APISERVER_MIN_TLS_VERSION", requires = "apiserver")]
    #[arg(value_parser = tls_version, hide_short_help = true)]
    apiserver_min_tls_version: Option<TlsVersion>,
    /// Maximum number of concurrent requests on one HTTP/2 connection [default: 256]
    #[arg(long, value_name = "COUNT", env = "MICROCLUSTERD_APISERVER_HTTP2_STREAMS", requires = "apiserver")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..), hide_short_help = true)]
    apiserver_http2_streams: Option<u32>,
    /// Accept tokens of service accounts and of the host only for these audiences; use the same value on all members
    #[arg(long, value_name = "NAME,…", env = "MICROCLUSTERD_APISERVER_AUDIENCES", requires = "apiserver")]
    #[arg(value_delimiter = ',', hide_short_help = true)]
    apiserver_audiences: Vec<String>,
    /// Let web pages from these origins use the API (CORS): `https://HOST`, `https://*.DOMAIN` or `*`
    #[arg(long, value_name = "ORIGIN,…", env = "MICROCLUSTERD_APISERVER_CORS_ORIGINS", requires = "apiserver")]
    #[arg(value_delimiter = ',', hide_short_help = true)]
    apiserver_cors_origins: Vec<String>,
    /// Do not serve these built-in API groups or resources, such as `secrets` or `coordination.k8s.io`; use the same
    /// value on all members
    #[arg(long, value_name = "NAME,…", env = "MICROCLUSTERD_APISERVER_DISABLE", requires = "apiserver")]
    #[arg(value_delimiter = ',', hide_short_help = true)]
    apiserver_disable: Vec<String>,
    /// Address at which clients reach the API, for `/api` and `microctl kubeconfig` [default: the listen address]
    #[arg(long, value_name = "HOST:PORT", env = "MICROCLUSTERD_APISERVER_ADVERTISE", requires = "apiserver")]
    #[arg(hide_short_help = true)]
    apiserver_advertise: Option<String>,
    /// Maximum number of concurrent reads, excluding watches; further ones are rejected with 429 [default: 400]
    #[arg(long, value_name = "COUNT", env = "MICROCLUSTERD_APISERVER_READS", requires = "apiserver")]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(1..), hide_short_help = true)]
    apiserver_reads: Option<usize>,
    /// Maximum number of concurrent writes; further ones are rejected with 429 [default: 200]
    #[arg(long, value_name = "COUNT", env = "MICROCLUSTERD_APISERVER_WRITES", requires = "apiserver")]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(1..), hide_short_help = true)]
    apiserver_writes: Option<usize>,
    /// Maximum size of a request body, from 1 KiB to 8 MiB [default: 3145728]
    #[arg(long, value_name = "BYTES", env = "MICROCLUSTERD_APISERVER_BODY_BYTES", requires = "apiserver")]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(1 << 10..=8 << 20), hide_short_help = true)]
    apiserver_body_bytes: Option<usize>,
    /// Maximum duration of a request other than a watch [default: 1m]
    #[arg(long, value_name = "DURATION", env = "MICROCLUSTERD_APISERVER_REQUEST_TIMEOUT", requires = "apiserver")]
    #[arg(value_parser = positive, hide_short_help = true)]
    apiserver_request_timeout: Option<Duration>,
    /// Close a watch that sets no timeout after one to two times this duration [default: 30m]
    #[arg(long, value_name = "DURATION", env = "MICROCLUSTERD_APISERVER_WATCH_TIMEOUT", requires = "apiserver")]
    #[arg(value_parser = positive, hide_short_help = true)]
    apiserver_watch_timeout: Option<Duration>,
    /// How long changes are retained for resuming watches and lists; use the same value on all members [default: 5m]
    #[arg(long, value_name = "DURATION", env = "MICROCLUSTERD_APISERVER_HISTORY", requires = "apiserver")]
    #[arg(value_parser = positive, hide_short_help = true)]
    apiserver_history: Option<Duration>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum KindSet {
    /// Pods, Deployments, Services and the other built-in kinds; they are stored, but no Pod runs
    Kubernetes,
}

impl ApiServerOptions {
    /// Adds the API server to the daemon, if it is enabled.
    pub fn configure(mut self, builder: Builder) -> Builder {
        // The cluster may have the tables from a time with the option.
        let Some(address) = self.apiserver else { return builder.without_module(ApiServer::MODULE) };
        let (mut api, kinds) = match self.kinds {
            Some(KindSet::Kubernetes) => (ApiServer::new().kubernetes_kinds(), "kubernetes"),
            None => (ApiServer::new(), "none"),
        };
        let builder = builder
            .uniform_setting("--kinds", kinds)
            .uniform_setting("--graceful-deletion", if self.graceful_deletion { "set" } else { "none" })
            .uniform_setting("--host-cluster", if self.host_cluster.is_some() { "set" } else { "none" })
            .uniform_setting("--apiserver-disable", sorted(&mut self.apiserver_disable))
            .uniform_setting("--apiserver-audiences", sorted(&mut self.apiserver_audiences));
        api = api.listen(address.to_string()).limits(self.limits()).audit_policy(self.audit_policy.unwrap_or_default());
        if self.graceful_deletion {
            api = api.graceful_deletion();
        }
        api = self.host_cluster.into_iter().fold(api, ApiServer::aggregated);
        api = self.apiserver_client_ca.into_iter().fold(api, ApiServer::client_ca);
        api = self.apiserver_sni_certificate.into_iter().fold(api, |api, (cert, key)| api.sni_certificate(cert, key));
        api = self.apiserver_min_tls_version.into_iter().fold(api, ApiServer::min_tls_version);
        api = self.apiserver_http2_streams.into_iter().fold(api, ApiServer::http2_streams_max);
        api = self.apiserver_audiences.into_iter().fold(api, ApiServer::audience);
        api = self.apiserver_cors_origins.into_iter().fold(api, ApiServer::cors_origin);
        api = self.apiserver_disable.into_iter().fold(api, ApiServer::disable);
        builder.module(self.apiserver_advertise.into_iter().fold(api, ApiServer::advertise))
    }

    fn limits(&self) -> Limits {
        let mut limits = Limits::default();
        limits.history.age = self.apiserver_history.unwrap_or(limits.history.age);
        Limits {
            reads: self.apiserver_reads.unwrap_or(limits.reads),
            writes: self.apiserver_writes.unwrap_or(limits.writes),
            request_time: self.apiserver_request_timeout.unwrap_or(limits.request_time),
            body_bytes: self.apiserver_body_bytes.unwrap_or(limits.body_bytes),
            watch_time: self.apiserver_watch_timeout.unwrap_or(limits.watch_time),
            history: limits.history,
        }
    }
}

/// A list in the form in which members compare it.
fn sorted(names: &mut [String]) -> String {
    names.sort();
    if names.is_empty() { "none".into() } else { names.join(",") }
}

/// Also accepts the names that Kubernetes uses.
fn tls_version(value: &str) -> Result<TlsVersion, &'static str> {
    match value {
        "1.2" | "VersionTLS12" => Ok(TlsVersion::Tls12),
        "1.3" | "VersionTLS13" => Ok(TlsVersion::Tls13),
        _ => Err("expected 1.2 or 1.3"),
    }
}

/// Reads the policy at a path.
fn audit_policy(path: &str) -> anyhow::Result<AuditPolicy> {
    Ok(AuditPolicy::parse(&text::read_file(path)?)?)
}

fn host_cluster(value: &str) -> Result<HostCluster, HostClusterError> {
    if value == IN_CLUSTER { HostCluster::in_cluster() } else { HostCluster::kubeconfig(value) }
}

fn key_pair(value: &str) -> Result<(PathBuf, PathBuf), &'static str> {
    let files = value.split_once(',').filter(|(certificate, key)| !certificate.is_empty() && !key.is_empty());
    files.map(|(certificate, key)| (certificate.into(), key.into())).ok_or("expected two files: CERT,KEY")
}

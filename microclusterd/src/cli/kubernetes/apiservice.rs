//! `microctl apiservice`: prints the objects that register an aggregated API server with its host cluster.

use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use microcluster::axum::http::Method;
use microcluster_client::Address;
use serde_json::{Map, Value, json};

use super::api_server_endpoint::Endpoint;
use crate::cli::Context;
use crate::cli::security::certificates::built_in_ca::is_ca_enabled;
use crate::cli::terminal::output::{note, print};
use crate::cli::terminal::secret_file::read_pem;

const RBAC: &str = "rbac.authorization.k8s.io";
/// The host orders its own groups first, with priorities above 10,000, and CRDs with this one.
const GROUP_PRIORITY: u32 = 1000;

/// The `apiservice` command, for applications with an aggregated Kubernetes API server.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Name of the Service through which the host reaches the members
    #[arg(value_name = "SERVICE", value_parser = label)]
    service: String,
    /// Namespace of the Service and of the service account
    #[arg(long, short, value_name = "NAME", default_value = "default", value_parser = label)]
    namespace: String,
    /// Labels of the members' pods
    #[arg(long, value_name = "KEY=VALUE,…", value_delimiter = ',', value_parser = pair)]
    #[arg(default_value = "app.kubernetes.io/name=microcluster")]
    selector: Vec<(String, String)>,
    /// DNS name of the members' load balancer, if they run outside the host cluster
    #[arg(long, value_name = "HOST", conflicts_with = "selector")]
    external_name: Option<String>,
    /// Port of the pods or of the load balancer [default: the port that this member's API server listens on]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Service account with which the members authenticate to the host [default: the name of the Service]
    #[arg(long, value_name = "NAME", value_parser = label)]
    service_account: Option<String>,
    /// User with which the members authenticate to the host, in place of a service account
    #[arg(long, value_name = "NAME", conflicts_with = "service_account")]
    user: Option<String>,
    /// PEM file with the CA of the API server's certificate [default: the CA that the cluster knows, or else the
    /// certificate itself]
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
}

impl Arguments {
    /// Prints the service account, its role bindings, the Service and an APIService for each custom group and version.
    ///
    /// # Errors
    /// Fails if the member's API server is not aggregated, or if its certificate lacks the name of the Service.
    pub async fn run(self, context: &Context) -> anyhow::Result<()> {
        self.boxed(context).await
    }

    fn boxed(self, context: &Context) -> crate::cli::Running<'_> {
        Box::pin(self.execute(context))
    }

    async fn execute(self, context: &Context) -> anyhow::Result<()> {
        let client = context.client()?;
        let Some(endpoint) = Endpoint::of(&client).await?.filter(|endpoint| endpoint.is_aggregated) else {
            bail!(
                "this member has no aggregated API server: start all members with --apiserver ADDRESS and \
                 --host-cluster KUBECONFIG"
            );
        };
        let name = format!("{}.{}.svc", self.service, self.namespace);
        let remedy = match (endpoint.is_generated(), is_ca_enabled(&client).await) {
            (true, true) => format!("run `microctl certificates ca --add-names {name}`"),
            (true, false) => format!("run `microctl certificates ca enable --add-names {name}`"),
            (false, _) => "install one with that name with `microctl certificates set`".to_owned(),
        };
        let certificate = endpoint.certificate_for(&name).with_context(|| {
            format!(
                "the host verifies the name {name}, but the API server's certificate is for {}; {remedy}, or start \
                 all members with --apiserver-sni-certificate",
                endpoint.certificate.names.join(", ")
            )
        })?;
        let authority = self.ca.as_deref().map(read_pem).transpose()?.unwrap_or_else(|| certificate.trust.clone());
        ensure!(
            authority.contains("-----BEGIN CERTIFICATE-----") && !authority.contains("PRIVATE KEY"),
            "--ca must be a PEM file with only certificates"
        );
        let port = match self.port {
            Some(port) => port,
            None => client.query::<Address>(Method::GET, "/apiserver/1.0/address", ()).await?.port(),
        };
        if endpoint.delegated_groups.is_empty() {
            note("the server has no custom kinds yet, so there is no APIService; create a CRD and run this again");
        }
        let mut objects = self.permissions();
        objects.push(self.service_object(port));
        for (group, versions) in &endpoint.delegated_groups {
            // The host prefers the version with the highest priority.
            let ranked = versions.iter().zip((1..=versions.len()).rev());
            objects.extend(ranked.map(|(version, rank)| self.api_service((group, version), rank, port, &authority)));
        }
        let documents: Vec<String> = objects.iter().map(microcluster::yaml::to_string).collect::<Result<_, _>>()?;
        print(&documents.join("---\n"))
    }

    /// The account, and what lets it read the host's authentication settings, create reviews and get namespaces.
    fn permissions(&self) -> Vec<Value> {
        let (namespace, account) = (&self.namespace, self.service_account.as_ref().unwrap_or(&self.service));
        let (subject, mut objects) = match &self.user {
            Some(user) => (json!({"apiGroup": RBAC, "kind": "User", "name": user}), Vec::new()),
            None => {
                let metadata = json!({"name": account, "namespace": namespace});
                let subject = json!({"kind": "ServiceAccount", "name": account, "namespace": namespace});
                (subject, vec![json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata})])
            }
        };
        let name = |purpose: &str| format!("{namespace}:{}:{purpose}", self.service);
        let binding = |purpose: &str, kind: &str, role: &str| {
            json!({
                "apiVersion": format!("{RBAC}/v1"), "kind": format!("{kind}Binding"),
                "metadata": {"name": name(purpose)},
                "roleRef": {"apiGroup": RBAC, "kind": kind, "name": role},
                "subjects": [subject],
            })
        };
        let mut reader = binding("authentication-reader", "Role", "extension-apiserver-authentication-reader");
        reader["metadata"]["namespace"] = "kube-system".into();
        objects.extend([
            reader,
            binding("auth-delegator", "ClusterRole", "system:auth-delegator"),
            json!({
                "apiVersion": format!("{RBAC}/v1"), "kind": "ClusterRole",
                "metadata": {"name": name("namespace-reader")},
                "rules": [{"apiGroups": [""], "resources": ["namespaces"], "verbs": ["get"]}],
            }),
            binding("namespace-reader", "ClusterRole", &name("namespace-reader")),
        ]);
        objects
    }

    fn service_object(&self, port: u16) -> Value {
        let mut spec = json!({"ports": [{"name": "https", "port": port}]});
        match &self.external_name {
            Some(host) => (spec["type"], spec["externalName"]) = ("ExternalName".into(), host.as_str().into()),
            None => {
                let labels = self.selector.iter().map(|(key, value)| (key.clone(), Value::from(value.as_str())));
                spec["selector"] = labels.collect::<Map<_, _>>().into();
            }
        }
        let metadata = json!({"name": self.service, "namespace": self.namespace});
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})
    }

    fn api_service(&self, (group, version): (&str, &str), priority: usize, port: u16, authority: &str) -> Value {
        json!({
            "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
            "metadata": {"name": format!("{version}.{group}")},
            "spec": {
                "group": group, "version": version,
                "groupPriorityMinimum": GROUP_PRIORITY, "versionPriority": priority,
                "service": {"name": self.service, "namespace": self.namespace, "port": port},
                "caBundle": STANDARD.encode(authority),
            },
        })
    }
}

fn label(text: &str) -> Result<String, &'static str> {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let is_valid = (1..=63).contains(&text.len()) && text.chars().all(is_allowed) && text.trim_matches('-') == text;
    is_valid.then(|| text.to_owned()).ok_or("use at most 63 lowercase letters, digits and inner hyphens")
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').filter(|(key, _)| !key.is_empty());
    pair.map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or("expected KEY=VALUE")
}

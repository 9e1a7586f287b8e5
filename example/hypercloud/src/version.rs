//! `/version`: the version and health of the cluster members and of the configured modules.

use std::time::Duration;

use futures_util::future::join_all;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use microcluster::State;
use microcluster::axum::Json;
use microcluster_apiserver::Kube as _;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;

use crate::response::Result;

/// The ConfigMap in the namespace `default` that names the modules.
const CONFIG: &str = "version-config";
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const MODULES_MAX: usize = 100;

/// A member or a module.
#[derive(Debug, Serialize)]
pub(crate) struct Version {
    name: String,
    status: &'static str,
    version: String,
}

/// The content of the ConfigMap, in YAML.
#[derive(Deserialize)]
struct Config {
    modules: Vec<Module>,
}

#[derive(Deserialize)]
struct Module {
    name: String,
    #[serde(default)]
    version: String,
    /// `HOST:PORT`; none for a module that is not installed.
    address: Option<String>,
}

/// GET `/version`
pub(crate) async fn versions_list(state: State) -> Result<Json<Vec<Version>>> {
    let config = Api::<ConfigMap>::namespaced(state.kube(), "default").get_opt(CONFIG).await?;
    let texts = config.and_then(|config| config.data).unwrap_or_default();
    let (mut modules, mut wrong) = (Vec::new(), Vec::new());
    for (key, text) in texts {
        match serde_saphyr::from_str::<Config>(&text) {
            Ok(config) => modules.extend(config.modules),
            Err(error) => wrong.push(Version::abnormal(CONFIG, format!("{key} cannot be read: {error}"))),
        }
    }
    modules.truncate(MODULES_MAX);
    let (mut versions, modules) = tokio::join!(members(&state), join_all(modules.into_iter().map(Module::ask)));
    versions.extend(modules);
    versions.extend(wrong);
    Ok(Json(versions))
}

async fn members(state: &State) -> Vec<Version> {
    let daemon_version = state.name().map(|name| Version::normal(name.as_str(), state.version()));
    let Ok(connect) = state.connect() else { return daemon_version.into_iter().collect() };
    let responses = connect.fan_out(RESPONSE_TIMEOUT, async |member| member.client.status().await).await;
    let others = responses.into_iter().map(|(name, answer)| match answer {
        Ok(status) => Version::normal(name.as_str(), &status.version),
        Err(_) => Version::abnormal(name.as_str(), String::new()),
    });
    let mut members: Vec<_> = daemon_version.into_iter().chain(others).collect();
    members.sort_by(|one, other| one.name.cmp(&other.name));
    members
}

impl Module {
    async fn ask(self) -> Version {
        let Some(address) = self.address else {
            return Version { name: self.name, status: "Not Installed", version: "Not Installed".into() };
        };
        match tokio::time::timeout(RESPONSE_TIMEOUT, TcpStream::connect(&address)).await {
            Ok(Ok(_)) => Version::normal(&self.name, &self.version),
            _ => Version::abnormal(&self.name, self.version),
        }
    }
}

impl Version {
    fn normal(name: &str, version: &str) -> Version {
        Version { name: name.into(), status: "Normal", version: version.into() }
    }

    fn abnormal(name: &str, version: String) -> Version {
        Version { name: name.into(), status: "Abnormal", version }
    }
}

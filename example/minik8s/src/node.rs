//! The node agent: sends heartbeats to the API server, and runs the pods and jobs assigned to the node.

mod api;
mod jobs;
mod load;
mod pods;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use microcluster::axum::http::Method;
use microcluster::client::Address;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

use crate::kinds::Metadata;
use jobs::Jobs;
use load::Load;
use pods::Pods;

pub(crate) use api::{Api, ApiError, Form};

/// The time between two reports.
const INTERVAL: Duration = Duration::from_secs(1);
/// The directories for the files of pods and jobs.
const PODS: &str = "minik8s-pods";
const JOBS: &str = "minik8s-jobs";

/// The settings of a node.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Its name.
    pub name: String,
    /// Its IP address, shared by its pods.
    pub ip: String,
    /// Its labels, for pod node selectors.
    pub labels: BTreeMap<String, String>,
    /// The cluster members. The node fails over to the next one when a member does not respond.
    pub servers: Vec<Address>,
    /// The directory for the files of pods and jobs.
    pub dir: PathBuf,
    /// The path of `minik8s-node`, which supervises the processes.
    pub program: PathBuf,
}

/// Runs a node until it receives a termination signal, and then stops its pods and jobs.
///
/// # Errors
/// Fails if the directory is unusable, or the load of the machine cannot be read.
pub async fn run(settings: Settings) -> io::Result<()> {
    // The processes of an earlier run have ended with it.
    for old in [PODS, JOBS].map(|name| settings.dir.join(name)).iter().filter(|old| old.exists()) {
        fs::remove_dir_all(old)?;
    }
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let load = Load::new().map_err(io::Error::other)?;
    let mut pods = Pods::new(&settings);
    tokio::select! {
        () = follow(&settings, &mut pods, load) => {}
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    pods.stop().await;
    Ok(())
}

/// Reports to the API server and watches it indefinitely. Pods continue while no member responds.
async fn follow(settings: &Settings, pods: &mut Pods, mut load: Load) {
    let api = Arc::new(Api::new(settings.servers.clone()));
    let mut jobs = Jobs::new(settings, api.clone());
    let (mut interval, mut last_report) = (tokio::time::interval(INTERVAL), String::new());
    loop {
        interval.tick().await;
        load.refresh();
        let done = async {
            report(&api, settings, &load, pods.count()).await?;
            pods.follow(&api, &load).await?;
            jobs.follow().await
        };
        let error = done.await.err().map(|error| error.to_string()).unwrap_or_default();
        if !error.is_empty() && error != last_report {
            eprintln!("{error}");
        }
        last_report = error;
    }
}

/// Says that the node is ready. The first report makes the node.
async fn report(api: &Api, settings: &Settings, load: &Load, pods: usize) -> Result<(), ApiError> {
    let Settings { name, ip, labels, .. } = settings;
    let status = json!({
        "hostname": name, "ip": ip, "condition": "Ready", "numPods": pods,
        "cpuPercent": load.cpu(), "memPercent": load.memory(),
    });
    let path = format!("/api/v1/nodes/{}/status", encoded(name));
    match api.send(Method::PUT, &path, status.clone()).await {
        Err(ApiError::Refused { code: 404, .. }) => {
            let metadata = Metadata { name: name.clone(), labels: labels.clone(), ..Metadata::default() };
            api.send(Method::POST, "/api/v1/nodes", json!({"metadata": metadata, "ip": ip})).await?;
            api.send(Method::PUT, &path, status).await.map(drop)
        }
        sent => sent.map(drop),
    }
}

/// Where an object in a namespace is.
fn path_of(version: &str, plural: &str, metadata: &Metadata) -> String {
    let [namespace, name] = [&metadata.namespace, &metadata.name].map(|text| encoded(text));
    format!("{version}/namespaces/{namespace}/{plural}/{name}")
}

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

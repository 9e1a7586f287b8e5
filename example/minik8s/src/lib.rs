//! The API server of a small orchestrator, as a daemon module.

mod controllers;
pub mod demo;
mod files;
mod form;
mod handlers;
pub mod kinds;
pub mod node;
mod objects;
mod process;
mod response;
mod routes;

use std::sync::Arc;
use std::time::Duration;

use microcluster::{Access, Module, Server};

pub use process::keep;

/// The schema migrations, oldest first. New releases append to the list.
const SCHEMA: [&str; 2] = [
    "CREATE TABLE minik8s_files (name TEXT PRIMARY KEY, content BLOB NOT NULL, used INTEGER NOT NULL) STRICT",
    "CREATE TABLE minik8s_cluster_ips (last INTEGER NOT NULL) STRICT;
     INSERT INTO minik8s_cluster_ips VALUES (0)",
];
const FILES_INTERVAL: Duration = Duration::from_mins(1);

/// The orchestrator module. The daemon must also have an [`ApiServer`](microcluster_apiserver::ApiServer).
#[derive(Clone, Debug)]
pub struct Minik8s {
    /// The address for plain HTTP clients.
    pub listen: String,
    /// The DNS names of that address. It rejects other names, and the pages of other sites.
    pub hosts: Vec<String>,
    /// The other settings.
    pub settings: Settings,
}

/// The orchestrator's settings.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Whether `data` is a JSON-encoded string, as clients of the original minik8s expect.
    pub data_as_text: bool,
    /// A node is marked `Unknown` after this long without a heartbeat.
    pub node_timeout: Duration,
}

impl From<Minik8s> for Module {
    fn from(Minik8s { listen, hosts, settings }: Minik8s) -> Module {
        let plain = Server::listen(listen).without_tls().reject_foreign_origins();
        let plain = hosts.into_iter().fold(plain, microcluster::AdditionalServer::allowed_host);
        let module = Module::new("minik8s")
            .schema(SCHEMA)
            .part(Arc::new(kinds::kinds()))
            .shared(Arc::new(settings))
            .server("minik8s", plain.resources(routes::routes(Access::Open)).resources(routes::elsewhere()))
            .server("minik8s.tls", Server::core_api().serve_unix().resources(routes::routes(Access::User)))
            .job("minik8s.files", FILES_INTERVAL, files::expire);
        controllers::add(module)
    }
}
